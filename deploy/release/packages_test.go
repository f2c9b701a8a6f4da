package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// rootVariable names the directory with the Debian system that .ci/packages prepares.
const rootVariable = "BTRLOG_DEBIAN_ROOT"

// boot starts a Debian system with its own network. Its files are an overlay on the prepared
// system, and /mnt/shared and /srv are directories of the lab. Mounts and links vanish with it.
func boot(lab shell, name string) (machine shell, pid string) {
	t := lab.t
	t.Helper()
	// With --keep-unit, a container takes over the control group of its caller. Each needs its own.
	groups := lab.run(`awk '$3 == "cgroup2" || $4 ~ /name=systemd/ { print $2 }' /proc/mounts`)
	var join string
	for hierarchy := range strings.FieldsSeq(groups) {
		group := fmt.Sprintf("%s/btrlog-test-%d-%s", hierarchy, os.Getpid(), name)
		check(t, os.Mkdir(group, 0o755))
		t.Cleanup(func() { lab.await("find " + group + " -depth -type d -delete") })
		join += "echo $$ >" + group + "/cgroup.procs\n"
	}
	nspawn := lab.serve("machine "+name, join+fmt.Sprintf(`m=%s; mkdir -p $m/{upper,scratch,system}
		exec unshare --mount sh -ec "
			mount -t tmpfs tmpfs /run
			mount -t overlay overlay -o lowerdir=$%s,upperdir=$m/upper,workdir=$m/scratch $m/system
			exec systemd-nspawn --register=no --keep-unit --boot --quiet --directory $m/system --machine $m \
				--private-network --link-journal=no --console=passive \
				--bind $PWD/shared:/mnt/shared --bind-ro $PWD/releases:/srv"`, name, rootVariable), syscall.SIGTERM)
	first := fmt.Sprintf("pgrep --parent %d --exact systemd", nspawn.Process.Pid)
	lab.await(first)
	pid = lab.run(first)
	machine = shell{t: t, prefix: []string{
		"nsenter", "--target", pid, "--all", "env", "-i", "PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive",
	}, setup: "export HOME=~root; cd"}
	machine.await("systemctl is-active multi-user.target")
	t.Cleanup(func() {
		if t.Failed() {
			journal, _ := machine.try("journalctl -u 'btrlog*' -n 20") // only for the message
			t.Logf("the journal of %s:\n%s", name, journal)
		}
	})
	return machine, pid
}

// bootCluster boots the operator's machine and the three machines of docs/install.md.
func bootCluster(lab shell) (operator shell, nodes []shell) {
	operator, hub := boot(lab, "operator")
	operator.run(`ip link add lan type bridge; ip address add 10.0.0.100/24 dev lan; ip link set lan up
		mkdir -p .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cp .ssh/id_ed25519.pub /mnt/shared/key
		echo 'StrictHostKeyChecking accept-new' >.ssh/config`)
	for i := 1; i <= 3; i++ {
		name := fmt.Sprint("n", i)
		node, pid := boot(lab, name)
		lab.run(fmt.Sprintf("nsenter --target %s --net ip link add %s up master lan type veth peer eth0 netns %s",
			hub, name, pid))
		node.run(fmt.Sprintf(`ip address add 10.0.0.%d/24 dev eth0; ip link set eth0 up
			mkdir -p .ssh; cp /mnt/shared/key .ssh/authorized_keys`, i))
		nodes = append(nodes, node)
	}
	return operator, nodes
}

const (
	mainPID = "systemctl show --property MainPID --value btrlog"
	// isCurrent succeeds if the node runs the installed binary.
	isCurrent = "cmp /usr/bin/btrlog /proc/$(" + mainPID + ")/exe"
)

// allowStore lets a node use a directory in place of the bucket. That is safe only because the
// test's machines share one kernel. For the same reason, each needs a host ID of its own.
const allowStore = `install -d -o btrlog -g btrlog /mnt/shared/btrlog
	mkdir -p /etc/systemd/system/btrlog.service.d
	printf '[Service]\nReadWritePaths=/mnt/shared/btrlog\n' >/etc/systemd/system/btrlog.service.d/store.conf
	echo Environment=BTRLOG_NODE_ACCEPT_UNSAFE=tmpfs >>/etc/systemd/system/btrlog.service.d/store.conf
	echo Environment=BTRLOG_NODE_HOST_ID=$(ip -o -4 address show eth0 | grep -oP 'inet \K[.0-9]+') \
		>>/etc/systemd/system/btrlog.service.d/store.conf
	systemctl daemon-reload`

// TestPackages follows docs/install.md on four machines.
func TestPackages(t *testing.T) {
	if os.Getenv(rootVariable) == "" {
		t.Fatal("this test needs root and a Debian system to boot: run .ci/checks run packages")
	}
	lab := shell{t: t, dir: t.TempDir()}
	lab.run("mkdir -m 755 shared releases")
	// If both the operator and a release have changed the settings, dpkg asks what to do.
	checkout(t, "").run(fmt.Sprintf(`%s; mv dist %s/old
		echo '# new' >>deploy/package/btrlog.conf; commit 2026-01-02T00:00:00Z
		%[1]s; mv dist %[2]s/new`, makeRelease, filepath.Join(lab.dir, "releases")))
	operator, nodes := bootCluster(lab)
	step := func(heading string) string { return block(t, "docs/install.md", heading, "sh") }
	operator.setup += "\ncd /srv/old\n" + step("1. Describe the cluster") +
		"ARCH=$(dpkg --print-architecture) STORE=file:///mnt/shared/btrlog"

	operator.run(step("2. Install the package"))
	nodes[0].prints("systemctl is-active btrlog || systemctl is-enabled btrlog || true", "inactive\ndisabled")
	// A node without settings says what it lacks.
	operator.refuses("systemctl start btrlog", "failed")
	operator.await("journalctl -u btrlog | grep -e '--store is missing' && systemctl stop btrlog")
	for _, n := range nodes {
		n.run(allowStore)
	}
	operator.run("AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret\n" +
		step("3. Give the machines access to the store"))
	operator.run(step("Check the store"))
	operator.run(step("4. Create the credentials") + step("5. Start the nodes"))
	if out := operator.run(step("6. Try it")); !strings.HasSuffix(out, "\nfirst record") {
		t.Fatalf("the last step prints:\n%s", out)
	}
	operator.run(step("Check a node"))
	variables, _, _ := strings.Cut(step("6. Try it"), "\n")
	operator.setup += "\ncd /srv/new\n" + variables
	checkUnit(nodes[0])
	checkGatewayUnit(operator, nodes[1])

	advance, stop := load(operator)
	advance()
	var pids []string
	for _, n := range nodes {
		pids = append(pids, n.run(mainPID))
	}
	certificate := nodes[0].run("cat /etc/btrlog/node/tls.crt")
	operator.run(step("Renewing the certificates") + step("5. Start the nodes"))
	if nodes[0].run("btrlog config show >&2; cat /etc/btrlog/node/tls.crt") == certificate {
		t.Fatal("the node still has the old certificate")
	}
	operator.run(step("2. Install the package"))
	nodes[0].run("needrestart -l -r a")
	advance()
	for i, n := range nodes {
		n.prints(mainPID, pids[i])
		n.refuses(isCurrent, "differ")
		n.run("systemctl is-enabled btrlog; grep -q ^node.id /etc/btrlog/btrlog.conf")
	}
	// Without the package's exception, needrestart would have restarted the node.
	nodes[0].run("rm /etc/needrestart/conf.d/btrlog.conf; needrestart -l -r l 2>&1 | grep 'restart.* btrlog.service'")
	operator.run(step("Upgrading"))
	advance()
	for _, n := range nodes {
		n.run(isCurrent)
	}
	checkWatchdog(nodes[1])
	advance()
	checkMirrorUnit(operator, nodes[2])
	checkRemoval(nodes[2], "apt-get purge -y btrlog")
	advance()
	checkRPM(nodes[2])
	advance()
	stop()
}

// checkUnit checks how systemd runs the node.
func checkUnit(n shell) {
	n.prints("systemd-analyze verify --man=no btrlog.service 2>&1", "")
	report := n.run("systemd-analyze security --offline=true /usr/lib/systemd/system/btrlog.service")
	score := regexp.MustCompile(`exposure level for btrlog.service: ([\d.]+)`).FindStringSubmatch(report)
	if score == nil || must(strconv.ParseFloat(score[1], 64)) > 1.5 {
		n.t.Fatalf("the exposure must be at most 1.5:\n%s", report)
	}
	n.t.Log(score[0])
	process := "cd /proc/$(" + mainPID + "); "
	n.prints(process+`stat -c %U .; awk '/^(CapBnd|NoNewPrivs|Seccomp):/ { print $2 }' status`,
		"btrlog\n0000000000000000\n1\n2")
	n.run(process + "grep -qz ^AWS_SECRET_ACCESS_KEY=secret$ environ")
	n.prints("stat -c '%a %U:%G' /etc/btrlog/node.env /etc/btrlog/node/tls.key /var/lib/btrlog",
		"600 root:root\n640 root:btrlog\n700 btrlog:btrlog")
	n.run("zgrep -q '^.TH BTRLOG' /usr/share/man/man1/btrlog.1.gz")
	n.prints(". /usr/share/bash-completion/completions/btrlog; complete -p btrlog | grep -o __start_btrlog",
		"__start_btrlog")
	n.prints("dpkg --verify btrlog | awk '{ print $NF }'", "/etc/btrlog/btrlog.conf")
}

// checkWatchdog checks that the node feeds the watchdog, and that systemd replaces a frozen node.
func checkWatchdog(n shell) {
	n.run(`printf '[Service]\nWatchdogSec=8\nTimeoutAbortSec=1\n' >/etc/systemd/system/btrlog.service.d/watchdog.conf
		systemctl daemon-reload; systemctl restart btrlog`)
	const fed = "systemctl show --property WatchdogTimestampMonotonic --value btrlog"
	n.await(fmt.Sprintf(`[ "$(%s)" -gt %s ]`, fed, n.run(fed)))
	pid := n.run(mainPID)
	n.run("rm /etc/systemd/system/btrlog.service.d/watchdog.conf; kill -STOP " + pid)
	n.await("journalctl -u btrlog | grep 'Watchdog timeout'")
	n.run("systemctl daemon-reload")
	n.await(fmt.Sprintf(`systemctl is-active btrlog && [ "$(%s)" != %s ]`, mainPID, pid))
}

// checkRemoval checks that a removal stops the services and keeps the node's data.
func checkRemoval(n shell, remove string) {
	pid := n.run(mainPID)
	n.run("cp /etc/btrlog/btrlog.conf .; " + remove)
	n.prints("ls -d /proc/"+pid+" /usr/bin/btrlog /etc/systemd/system/*.wants/btrlog*.service || true", "")
	n.refuses("systemctl is-active btrlog-mirror", "inactive")
	n.run(`id btrlog; test -s /etc/btrlog/node/tls.key; [ "$(du -sm /var/lib/btrlog | cut -f1)" -gt 1 ]`)
}

// checkRPM installs, upgrades and removes the .rpm on a machine that had the .deb before.
func checkRPM(n shell) {
	n.setup += "\nrpm() { command rpm --force-debian \"$@\"; }"
	n.run("command rpm --checksig /srv/*/*.rpm")
	n.prints("command rpm -qp --configfiles /srv/old/*.rpm",
		"/etc/btrlog/btrlog.conf\n/etc/needrestart/conf.d/btrlog.conf")
	n.prints("rpm --install /srv/old/*.rpm >&2; command rpm --verify btrlog; systemctl is-active btrlog || true",
		"inactive")
	n.run("cp btrlog.conf /etc/btrlog; systemctl enable --now btrlog")
	pid := n.run(mainPID)
	n.run("rpm --upgrade /srv/new/*.rpm; cmp btrlog.conf /etc/btrlog/btrlog.conf; systemctl is-enabled btrlog")
	n.prints(mainPID, pid)
	n.refuses(isCurrent, "differ")
	n.run("systemctl restart btrlog; " + isCurrent)
	checkRemoval(n, "rpm --erase btrlog")
}

//go:build btrlog_root

package main_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// These tests create the real conditions, so they need root. '.ci/checks run doctor' runs them.

// shell runs a script and returns its output.
func shell(t *testing.T, format string, args ...any) string {
	t.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// mounted mounts a file system for the duration of the test.
func mounted(t *testing.T, arguments string) string {
	t.Helper()
	dir := t.TempDir()
	shell(t, "mount %s %s", arguments, dir)
	t.Cleanup(func() { shell(t, "umount %s", dir) })
	return dir
}

func TestRootFileSystems(t *testing.T) {
	examine := func(dir string) *diagnosis { return doctorUnder(t, nil, "--dir", dir) }
	d := examine(mounted(t, "-t tmpfs -o size=8m none"))
	d.has(doctor.Problem, "file_system", "", "tmpfs")
	d.has(doctor.Warning, "disk_space", "", "8 MiB")
	// On a slow machine, even a write to memory can take as long as one to the fastest disks.
	for _, f := range d.Findings {
		if f.Check == "flush_speed" && (f.Measured["min_ns"] < 10_000) != (f.Severity == doctor.Warning) {
			t.Errorf("%+v", f)
		}
	}
	d = examine(mounted(t, "-t tmpfs -o size=512k none"))
	d.has(doctor.Problem, "disk_space", "", "full")
	d.has(doctor.Unchecked, "disk_latency", "", "last free blocks")
	examine(mounted(t, "-t tmpfs -o ro none")).has(doctor.Problem, "disk_latency", "", "read-only")
	examine(mounted(t, "-t ramfs none")).has(doctor.Warning, "direct_io", "", "refuses O_DIRECT")
	for option, severity := range map[string]doctor.Severity{"rw": doctor.Warning, "volatile": doctor.Problem} {
		layers := mounted(t, "-t tmpfs none")
		shell(t, "cd %s; mkdir l u w", layers)
		dir := mounted(t, fmt.Sprintf("-t overlay -o %s,lowerdir=%[2]s/l,upperdir=%[2]s/u,workdir=%[2]s/w none",
			option, layers))
		examine(dir).has(severity, "file_system", "", "overlay")
	}
}

// Files that root creates in a store would lock out the nodes, which run as another user.
func TestRootLeavesForeignStoreAlone(t *testing.T) {
	store, dir := storeURL(t), t.TempDir()
	p, _ := nodeProcess(t, "n1", dir, store)
	p.end(syscall.SIGTERM)
	path := strings.TrimPrefix(store, "file://")
	shell(t, "chown -R 65534 %s", path)
	doctorUnder(t, nil, "--store", store).has(doctor.Unchecked, "store_conditions", "", "another user")
	if mine := shell(t, "find %s -user 0", path); mine != "" {
		t.Errorf("the doctor created %s", mine)
	}
}

// A file with the attribute C has no checksums, and new files inherit it from their directory.
func TestRootNodeAndStoreKeepTheChecksumsOfBtrfs(t *testing.T) {
	image := t.TempDir() + "/image"
	shell(t, "truncate -s 1G %s; mkfs.btrfs -q %[1]s", image)
	top := mounted(t, "-o loop "+image)
	shell(t, "chattr +C %s; mkdir %[1]s/store", top)
	p, _ := nodeProcess(t, "n1", top+"/n1", "file://"+top+"/store")
	p.end(syscall.SIGTERM)
	// Btrfs keeps a file of up to 2 KiB among its metadata, which always has checksums.
	// The cushion and the ballast only take space.
	files := shell(t, "cd %s; find . -type f ! -name CUSHION ! -name ballast '(' -size +2k -o -name '*.json' ')' | "+
		"xargs lsattr", top)
	hasAll(t, files, "n1/node.json", "00000001.lst", "./store/")
	for line := range strings.Lines(files) {
		if flags, _, _ := strings.Cut(line, " "); strings.Contains(flags, "C") {
			t.Errorf("no checksums: %s", line)
		}
	}
}

// Containers of one machine differ in such a boot id, and would count as separate machines.
func TestRootNodeAsksForItsHostInAContainer(t *testing.T) {
	const random, disks = "/proc/sys/kernel/random", "tmpfs,nobarrier,nfs"
	for name, script := range map[string]string{
		"replaced": "cat uuid >$0/id; mount --bind $0/id boot_id",
		"changing": "mount --bind uuid boot_id",
		"hidden":   "mount --bind /dev/null boot_id",
		// As in gVisor, the id is on procfs, and the kernel's other files are missing.
		"imitated": "touch $0/boot_id; mount --bind boot_id $0/boot_id; mount --rbind $0 " + random,
	} {
		t.Run(name, func(t *testing.T) {
			container := []string{"unshare", "--mount", "sh", "-ec", "(cd " + random + "; " + script + `); exec "$@"`,
				t.TempDir()}
			dir, store := t.TempDir()+"/n1", storeURL(t)
			res := mustStart(t, wrapped(t, container, "node", "--id", "n1", "--dir", dir, "--store", store,
				"--listen", "127.0.0.1:0", "--accept-unsafe", disks))
			if line, err := res.firstLine(); err == nil {
				t.Fatalf("a new node starts: %s", line)
			}
			bad(t, res.wait(), 2, "cannot tell which machine", "--host-id")
			if _, err := os.Stat(dir); err == nil {
				t.Error("the refusal has left the directory behind")
			}

			n := &process.Node{ID: "n1", Dir: dir, Store: store, Listen: closedPort(t), Wrapper: container,
				Flags: []string{"--segment-file", "20MiB", "--buffered", "--accept-unsafe", disks, "--host-id", "h1"}}
			mustServe(t, n)
			good(t, "", "log", "create", "old", "--n", "1", "--nodes", n.Address)
			good(t, "", "cluster", "status", "--check", "--nodes", n.Address)

			restartWith(t, n, "--accept-unsafe", disks)
			wantFinding(t, n.Address, "cannot tell which machine", "the same for all nodes there")
			good(t, "", "log", "create", "new", "--n", "1", "--nodes", n.Address)
		})
	}
}

func TestRootBlockDevice(t *testing.T) {
	device := shell(t, "cd %s; truncate -s 64M image; mkfs.ext4 -q image; losetup -f --show image", t.TempDir())
	cache := "/sys/block/" + strings.TrimPrefix(device, "/dev/") + "/queue/write_cache"
	t.Cleanup(func() { shell(t, "echo 'write back' > %s; losetup -d %s", cache, device) })
	dir := mounted(t, "-o nobarrier,discard "+device)
	shell(t, "echo 'write through' > %s", cache)
	d := doctorUnder(t, nil, "--dir", dir)
	d.has(doctor.Problem, "file_system", "", "nobarrier")
	d.has(doctor.Problem, "write_cache", "", "sends no flushes")
	d.has(doctor.Warning, "discard", "", "")

	// The suggested commands work.
	for _, f := range d.Findings {
		if f.Check == "file_system" || f.Check == "write_cache" || f.Check == "discard" {
			fix, _, _ := strings.Cut(f.Fix, ", and ")
			fix, _, _ = strings.Cut(fix, " && systemctl")
			shell(t, "%s", fix)
		}
	}
	d = doctorUnder(t, nil, "--dir", dir)
	d.has(doctor.OK, "file_system", "", "ext4")
	d.has(doctor.OK, "discard", "", "")
	d.has(doctor.OK, "direct_io", "", "")
	d.has(doctor.Unchecked, "write_cache", "", "only as durable as the file")

	// A frozen file system blocks writes as a hung disk does. The result must still come.
	shell(t, "fsfreeze -f %s", dir)
	p := mustStart(t, command(t.Context(), "doctor", "--dir", dir, "--timeout", "500ms"))
	line, err := p.firstLine()
	shell(t, "fsfreeze -u %s", dir)
	noError(t, err)
	hasAll(t, line, "1 problem")
	hasAll(t, p.wait().out, "problem disk_latency", "within 500ms")
}

// TestRootNarrowPath puts a narrow link between two routers, so that neither end can see it:
//
//	client ─1500─ near ─1300─ far ─1500─ node
func TestRootNarrowPath(t *testing.T) {
	ns := fmt.Sprintf("btrlog-doctor-%d-", os.Getpid())
	in := func(name string) []string { return []string{"ip", "netns", "exec", ns + name} }
	on := func(name, script string) { shell(t, "ip netns exec %s sh -ec '%s'", ns+name, script) }
	names := []string{"client", "near", "far", "node"}
	for i, name := range names {
		shell(t, "ip netns add %s", ns+name)
		t.Cleanup(func() { shell(t, "ip netns delete %s", ns+name) })
		on(name, "ip link set lo up; echo 1 > /proc/sys/net/ipv4/ip_forward")
		if i > 0 {
			shell(t, "ip -n %s link add right type veth peer name left netns %s", ns+names[i-1], ns+name)
			on(names[i-1], fmt.Sprintf("ip addr add 10.77.%d.1/24 dev right; ip link set right up; "+
				"ip route add default via 10.77.%[1]d.2", i))
			on(name, fmt.Sprintf("ip addr add 10.77.%d.2/24 dev left; ip link set left up", i))
		}
	}
	on("far", "ip route add 10.77.1.0/24 via 10.77.2.1")
	on("node", "ip route add default via 10.77.3.1")
	store := storeURL(t)
	for id, at := range map[string][2]string{"n1": {"node", "10.77.3.2:0"}, "n2": {"client", "10.77.1.1:0"}} {
		mustServe(t, &process.Node{ID: id, Dir: t.TempDir(), Store: store, Listen: at[1], Wrapper: in(at[0]),
			Flags: []string{"--insecure", "--segment-file", "32MiB"}})
	}
	examine := func(timeout string) *diagnosis {
		for _, end := range []string{"client", "node"} {
			on(end, "ip route flush cache")
		}
		return doctorUnder(t, in("client"), "--store", store, "--timeout", timeout)
	}
	d := examine("20s")
	d.has(doctor.OK, "mtu", "n1", "up to 1500 bytes")
	d.has(doctor.Warning, "auth", "n1", "--insecure")

	// TCP must get through, as it does where routers clamp its segment size.
	on("client", "ip route change default via 10.77.1.2 advmss 1200")
	on("node", "ip route change default via 10.77.3.1 advmss 1200")
	on("near", "ip link set right mtu 1300")
	on("far", "ip link set left mtu 1300")
	examine("20s").has(doctor.Warning, "mtu", "n1", "up to 1300 bytes from n2")

	const drop = `nft add table ip t; nft add chain ip t c "{ type filter hook %s priority 0; }"; ` +
		`nft add rule ip t c %s drop`
	for _, router := range []string{"near", "far"} {
		on(router, fmt.Sprintf(drop, "output", "ip protocol icmp"))
	}
	d = examine("20s")
	d.has(doctor.Problem, "mtu", "n1", "up to 1300 bytes from this host")
	d.has(doctor.Problem, "mtu", "n2", "up to 1300 bytes from n1")

	on("client", "ip link set dev right mtu 1300")
	on("node", "ip link set dev left mtu 1300")
	examine("20s").has(doctor.OK, "mtu", "n1", "up to 1300 bytes")

	on("node", fmt.Sprintf(drop, "input", "ip protocol udp"))
	d = examine("20s")
	d.has(doctor.Warning, "udp", "n1", "answers this host by TCP, but not on UDP")
	d.has(doctor.Unchecked, "mtu", "n1", "")
}

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// need is something that a stage requires of the machine, beyond Go, git, make and a C compiler.
// Tools whose version is pinned are no needs: the stage's script installs them.
type need struct {
	name string
	// probe is a shell command that succeeds if the machine has it.
	probe string
	// debian names the packages that provide it. It is empty if it cannot be installed.
	debian string
}

// program is the need for a command from a Debian package.
func program(name, debian string) need {
	return need{name: name, probe: "command -v " + name, debian: debian}
}

var (
	root       = need{name: "root", probe: `[ "$(id -u)" = 0 ]`}
	sudo       = need{name: "root or sudo", probe: `[ "$(id -u)" = 0 ] || sudo -n true`}
	fuse       = need{name: "/dev/fuse", probe: "[ -c /dev/fuse ]"}
	tun        = need{name: "/dev/net/tun", probe: "[ -c /dev/net/tun ]"}
	loop       = need{name: "loop devices", probe: "[ -c /dev/loop-control ]"}
	btrfs      = need{name: "btrfs in the kernel", probe: "grep -qw btrfs /proc/filesystems || modprobe btrfs"}
	namespaces = need{name: "mount and network namespaces", probe: "unshare -mn true"}
	userMounts = need{name: "root or user namespaces", probe: "unshare --map-root-user --mount true"}
	apt        = need{name: "apt-get", probe: "command -v apt-get"}
	node       = need{name: "Node.js with npm", probe: "command -v node && command -v npm"}
	micromamba = program("micromamba", "")
	cgroupV1   = need{name: "cgroup v1", probe: "[ -d /sys/fs/cgroup/memory ]"}
	tlc        = need{name: "TLC (see test/spec)", probe: `[ -n "${TLC:-}" ] || [ -f test/spec/tla2tools.jar ]`}
	kubernetes = need{name: "micromamba or kube-apiserver",
		probe: "command -v micromamba || command -v kube-apiserver"}
	history = need{name: `the commits of the releases ("git fetch --unshallow" gets them)`,
		probe: `. .ci/history; for c in $(awk '!/^#/ { print $2 }' .ci/releases); do have_commit $c || exit; done`}

	ip         = program("ip", "iproute2")
	nft        = program("nft", "nftables")
	maven      = program("mvn", "maven")
	fusermount = program("fusermount3", "fuse3")
	etcd       = program("etcd", "etcd-server")
	postgres   = need{name: "PostgreSQL", debian: "postgresql",
		probe: `[ -n "${PG_BIN:-}${BTRLOG_PG_BIN:-}" ] || command -v initdb || ls /usr/lib/postgresql/??/bin/initdb`}
	python = need{name: "Python with venv and pip", debian: "python3-venv python3-pip",
		probe: "python3 -c 'import ensurepip, pip'"}
	chromium = need{name: "Chromium", debian: "chromium fonts-inter", probe: `command -v "${CHROMIUM:-chromium}"`}
	wine     = need{name: "Wine", debian: "wine64", probe: "command -v wine64 /usr/lib/wine/wine64 wine"}
	sqlite   = need{name: "SQLite's headers", debian: "libsqlite3-dev", probe: "[ -f /usr/include/sqlite3ext.h ]"}
	rocksDB  = need{name: "RocksDB's headers", debian: "librocksdb-dev", probe: "[ -f /usr/include/rocksdb/db.h ]"}
)

// lackError says that the machine lacks something that cannot be installed on it.
type lackError struct{ names []string }

func (e *lackError) Error() string {
	return "this machine lacks " + strings.Join(e.names, ", ")
}

// machine finds out what the machine has, and installs the rest.
type machine struct {
	// installer is the program that installs Debian's packages. Without arguments, it only reports
	// whether it may.
	installer string
	// installing lets one stage install at a time, because the package manager allows no more.
	installing sync.Mutex
}

const (
	probeLimit   = 2 * time.Minute
	installLimit = 20 * time.Minute
)

// provide installs the needs that are missing. It returns a lackError if one cannot be installed,
// and then installs nothing. Any other error means that an installation failed.
func (m *machine) provide(ctx context.Context, needs []need) error {
	var lacking, packages []string
	for _, n := range needs {
		switch {
		case succeeds(ctx, n.probe):
		case n.debian == "":
			lacking = append(lacking, n.name)
		case !succeeds(ctx, m.installer):
			lacking = append(lacking, fmt.Sprintf("%s (in Debian: %s)", n.name, n.debian))
		default:
			packages = append(packages, strings.Fields(n.debian)...)
		}
	}
	if len(lacking) > 0 {
		return &lackError{names: lacking}
	}
	if len(packages) == 0 {
		return nil
	}

	m.installing.Lock()
	defer m.installing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, installLimit)
	defer cancel()
	install := exec.CommandContext(ctx, m.installer, packages...)
	install.Stdout = os.Stderr
	install.Stderr = os.Stderr
	if err := install.Run(); err != nil {
		return fmt.Errorf("cannot install %s: %w", strings.Join(packages, " "), err)
	}
	return nil
}

// succeeds runs a probe. Debian keeps some tools in /usr/sbin, which a user's PATH lacks.
func succeeds(ctx context.Context, probe string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	return exec.CommandContext(ctx, "bash", "-c", "PATH=$PATH:/usr/sbin; "+probe).Run() == nil
}

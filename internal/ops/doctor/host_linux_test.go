package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
)

// '.ci/checks run doctor' mounts real file systems. This test covers those that it cannot mount.
func TestMounts(t *testing.T) {
	const mountinfo = `9 1 0:56 / /run rw - tmpfs none rw
1 0 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
2 1 0:50 / /mnt/a\040b rw - nfs4 server:/export rw,vers=4.2
3 1 0:51 / /data rw - tmpfs none rw
4 3 0:52 / /data rw - btrfs /dev/sdb rw,discard=async
5 1 0:53 / /tank rw - zfs tank/logs rw,xattr
6 1 0:54 / /ssh rw - fuse.sshfs host:/ rw
7 1 8:1 / /srv/logs rw - xfs /dev/sda1 rw
8 1 0:55 / /srv rw - tmpfs none rw
10 1 0:57 / /bare rw - btrfs /dev/sdc rw,nodatasum,nodatacow
`
	for _, c := range []struct {
		dir         string
		severity    Severity
		check, text string
	}{
		{"/mnt/a b/n1", Warning, "file_system", "nfs4, mounted at /mnt/a b"},
		{"/data", OK, "file_system", "btrfs"},
		{"/data/n1", OK, "discard", "/data"},
		{"/bare", Warning, "file_system", "remount,datasum /bare"},
		{"/database", OK, "file_system", "ext4"},
		{"/tank/n1", Unchecked, "file_system", "zfs set sync=standard tank/logs"},
		{"/ssh", Warning, "file_system", "a server decides"},
		{"/run/n1", Problem, "file_system", "mounted at /run"},    // listed before its parent
		{"/srv/logs", Problem, "file_system", "mounted at /srv;"}, // the later mount hides the disk
	} {
		m, _ := mountOf(mountinfo, c.dir)
		expect(t, m.judge(c.dir), c.severity, c.check, c.text)
	}
}

func TestWriteTimes(t *testing.T) {
	judge := func(d time.Duration, platter bool) []Finding {
		return writes{times: []time.Duration{d, d, time.Second}}.judge("/d", platter)
	}
	expect(t, judge(100*time.Microsecond, false), OK, "disk_latency", "100µs in the median and 1s at worst")
	expect(t, judge(100*time.Microsecond, false), OK, "flush_speed", "100µs")
	expect(t, judge(100*time.Microsecond, true), Warning, "flush_speed", "rotating")
	expect(t, judge(3*time.Microsecond, false), Warning, "flush_speed", "memory")
	expect(t, judge(8*time.Millisecond, true), Warning, "disk_latency", "every commit")
}

func TestDirectoryThatIsAFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	expect(t, Host{Dir: file, Limit: time.Minute}.Examine(t.Context()), Problem, "directory", "not a directory")
}

// The checks of an earlier examination may still run, because its limit was too short for them.
func TestDiskWaitsForAnEarlierExamination(t *testing.T) {
	dir := t.TempDir()
	earlier := make(chan struct{})
	examining.Store(dir, earlier)
	const limit = 50 * time.Millisecond
	began := time.Now()
	expect(t, Host{Dir: dir, Limit: limit}.disk(t.Context()), Problem, "disk_latency", "did not finish")
	if took := time.Since(began); took < limit {
		t.Errorf("the disk was blamed after %v, before the limit of %v", took, limit)
	}
	done := make(chan []Finding)
	go func() { done <- Host{Dir: dir, Limit: time.Minute}.disk(t.Context()) }()
	examining.Delete(dir)
	close(earlier)
	if findings := <-done; !slices.ContainsFunc(findings, func(f Finding) bool { return f.Check == "flush_speed" }) {
		t.Errorf("no write was timed: %+v", findings)
	}
}

func TestSocketBuffers(t *testing.T) {
	expect(t, []Finding{Host{}.sockets(8192)}, OK, "socket_buffers", "of 8 KiB")
	// The kernel grants no buffer of this size.
	expect(t, []Finding{Host{}.sockets(1 << 30)}, Warning, "socket_buffers", "net.core.wmem_max=1073741824")
}

func TestClock(t *testing.T) {
	expect(t, []Finding{judgeClock(&syscall.Timex{Status: 0x41})}, Warning, "clock", "timedatectl")
	expect(t, []Finding{judgeClock(&syscall.Timex{Status: 1, Maxerror: 1500})}, OK, "clock", "1.5ms")
	expect(t, []Finding{Host{InNode: true}.clock(true)}, Unchecked, "clock", "filter")
}

func TestCredentials(t *testing.T) {
	now := time.Now()
	from := now.Add(-100 * time.Hour)
	findings := Credentials([]auth.Expiry{
		{What: "ca", From: from, Until: now.Add(time.Hour)},
		{What: "certificate", From: from, Until: now.Add(-time.Second)},
		{What: "token", From: from, Until: now.Add(100 * time.Hour)},
	}, "/c", "renew it", now)
	expect(t, findings, Warning, "credentials", "cert rotate")
	expect(t, findings, Problem, "credentials", "renew it")
	expect(t, findings, OK, "credentials", "token")
}

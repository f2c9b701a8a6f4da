package mount_test

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

// copyMemory lets the kernel touch a mapping. A fault in Go code would be fatal, and a slow one
// would stop the garbage collector, and with it the object store that this process serves.
func copyMemory(dst, src []byte) error {
	n := min(len(dst), len(src))
	fd, err := unix.MemfdCreate("copy", unix.MFD_CLOEXEC)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	_, _ = unix.Write(fd, src[:n]) // The read notices a failure.
	if got, _ := unix.Pread(fd, dst[:n], 0); got != n {
		return syscall.EIO
	}
	return nil
}

// withMapping maps a file, and calls f unless the offset is beyond its end.
func withMapping(fd int, offset int64, protection int, f func(whole []byte) error) error {
	var s unix.Stat_t
	if err := unix.Fstat(fd, &s); err != nil || offset >= s.Size {
		return err
	}
	whole, err := unix.Mmap(fd, 0, int(s.Size), protection, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(whole) }()
	return f(whole)
}

func msync(whole []byte) error { return unix.Msync(whole, unix.MS_SYNC) }

func writeMapped(fd int, offset int64, data []byte, then func([]byte) error) error {
	return withMapping(fd, offset, unix.PROT_READ|unix.PROT_WRITE, func(whole []byte) error {
		if err := copyMemory(whole[offset:], data); err != nil {
			return err
		}
		return then(whole)
	})
}

func readMapped(fd int, offset int64, dst []byte) error {
	return withMapping(fd, offset, unix.PROT_READ, func(whole []byte) error { return copyMemory(dst, whole[offset:]) })
}

func TestSyncsCoverMappedWrites(t *testing.T) {
	c, m := mounted(t, "--checkpoints")
	check(t, put(m.Path("f"), make([]byte, 300_000)))
	for i, how := range []string{"msync", "fsync", "fdatasync"} {
		fd := int(open(t, m.Path("f"), 0).Fd())
		other := int(open(t, m.Path("f"), 0).Fd())
		want := noise(uint64(i), 300_000)
		check(t, writeMapped(fd, 0, want, func(whole []byte) error {
			defer m.Kill() // while the pages are still mapped
			switch how {
			case "msync":
				return msync(whole)
			case "fsync":
				return unix.Fsync(other)
			}
			return unix.Fdatasync(other)
		}))
		m = c.Mount("log", m.Dir, "--force")
		wantContent(t, m.Path("f"), want)
	}
}

func TestMappingsAndCallsSeeEachOther(t *testing.T) {
	_, m := mounted(t)
	check(t, put(m.Path("f"), []byte("........")))
	f := open(t, m.Path("f"), 0)
	check(t, writeMapped(int(f.Fd()), 0, []byte("map"), func(whole []byte) error {
		wantContent(t, m.Path("f"), []byte("map....."))
		whole[3] = '+'
		_, err := f.WriteAt([]byte("call"), 4)
		if string(whole) != "map+call" || !m.Status().Mappings {
			t.Errorf("the mapping has %q", whole)
		}
		return err
	}))
}

func TestFencedHostConfirmsNoMappedWrite(t *testing.T) {
	c, old := mounted(t)
	check(t, put(old.Path("f"), []byte("before")))
	var next *testbed.Mount
	err := writeMapped(int(open(t, old.Path("f"), 0).Fd()), 0, []byte("before"), func(whole []byte) error {
		next = c.Mount("log", testbed.Mountpoint(t), "--force")
		return errors.Join(copyMemory(whole, []byte("fenced")), msync(whole))
	})
	wantError(t, "msync", err, syscall.EIO, syscall.ENOTCONN, syscall.ECONNABORTED)
	wantContent(t, next.Path("f"), []byte("before"))
}

func TestHangupChangesNothing(t *testing.T) {
	_, m := mounted(t, "--exec", "trap 'exit 7' TERM; echo ready; while :; do sleep 0.1; done")
	await(t, "the command", func() bool { return strings.Contains(m.Output(), "ready") })
	for range 2 {
		m.Signal(syscall.SIGHUP)
		check(t, put(m.Path("f"), []byte("f")))
		m.MustRestart()
	}
	m.Signal(syscall.SIGTERM)
	wantExit(t, m.Process, 7, "msg=unmounted")
}

func TestSyncWritesWaitForTheQuorum(t *testing.T) {
	c, m := mounted(t, "--sync-writes")
	f := open(t, m.Path("f"), 0)
	for _, n := range c.Nodes[1:] {
		n.Signal(syscall.SIGSTOP)
		awaitState(t, n.Pid, "T")
	}
	write := background(func() error { _, err := f.WriteString("x"); return err })
	mkdir := background(func() error { return os.Mkdir(m.Path("d"), 0o700) })
	await(t, "the lease to end", func() bool { return strings.Contains(m.Output(), "lease has ended") })
	if len(write)+len(mkdir) > 0 {
		t.Error("a change returned with one node")
	}
	c.SignalNodes(syscall.SIGCONT)
	check(t, errors.Join(result(t, write), result(t, mkdir)))
}

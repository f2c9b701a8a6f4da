package mount_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

// A working directory stays below a later mount. A database would take local files for durable.
func TestMountOverWorkingDirectory(t *testing.T) {
	t.Parallel()
	c, dir := testbed.NewCluster(t, testbed.TempDir(t)), testbed.Mountpoint(t)
	cmd := c.Command("mount", "log", ".", "--exec", "echo commit >wal && sync wal")
	cmd.Dir = dir
	p := testbed.Start(t, cmd)
	p.Wait()
	wantError(t, "the file below the mount", syscall.Access(dir+"/wal", 0), syscall.ENOENT)
	wantExit(t, p, 1, "is the working directory")
}

// On most systems, /var/run/db/wal is such a path.
func TestMissingMountpointBehindALink(t *testing.T) {
	t.Parallel()
	c, home := testbed.NewCluster(t, testbed.TempDir(t)), testbed.TempDir(t)
	check(t, errors.Join(os.Mkdir(home+"/real", 0o755), os.Symlink("real", home+"/link")))
	dir := home + "/link/db/wal"
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // It should be unmounted already.
	c.Mount("log", dir).Stop()
	_, err := os.ReadDir(dir)
	check(t, err)
}

// The files may be those of a database that has started without the mount.
func TestMountpointWithFiles(t *testing.T) {
	t.Parallel()
	c, dir := testbed.NewCluster(t, testbed.TempDir(t)), testbed.Mountpoint(t)
	check(t, put(dir+"/wal", nil))
	wantExit(t, testbed.Start(t, c.Command("mount", "log", dir)), 1, "only if the log is new")
}

// 'umount -f' ends the connection even if open files keep the directory mounted.
func TestAbortedConnection(t *testing.T) {
	c, m := mounted(t)
	_, err := open(t, m.Path("f"), 0).Write([]byte("unsynced"))
	check(t, err)
	wantError(t, "a forced unmount", syscall.Unmount(m.Dir, syscall.MNT_FORCE), syscall.EBUSY)
	wantExit(t, m.Process, 1, "stays blocked")
	wantContent(t, c.Mount("log", m.Dir).Path("f"), []byte("unsynced"))
}

func TestRestartWithAnotherKeyRing(t *testing.T) {
	t.Parallel()
	c, home := testbed.NewCluster(t, testbed.TempDir(t)), testbed.TempDir(t)
	for _, name := range []string{"/keys", "/other"} {
		testbed.Start(t, c.Command("key", "new", home+name)).Succeed()
	}
	m := c.Mount("log", testbed.Mountpoint(t), "--key-file", home+"/keys")
	check(t, os.Rename(home+"/other", home+"/keys"))
	if err := m.Restart(); !strings.Contains(fmt.Sprint(err), btrlog.ErrKey.Error()) {
		t.Errorf("the restart was not refused because of the key: %v", err)
	}
	check(t, put(m.Path("f"), []byte("f")))
}

// The exit code must tell a supervisor that another attempt does not help.
func TestForeignRecordInTheLog(t *testing.T) {
	c, m := mounted(t)
	check(t, put(m.Path("f"), []byte("before")))
	m.Stop()
	_, err := c.Client().OpenWriter(t.Context(), "log", btrlog.WriterOptions{})
	if !errors.Is(err, btrlog.ErrWrongKind) {
		t.Fatalf("want ErrWrongKind for a stray writer, got %v", err)
	}
	check(t, c.Client().SetMark(t.Context(), "log", 0, btrlog.Mark{})) // as in a log of an earlier release
	w, err := c.Client().OpenWriter(t.Context(), "log", btrlog.WriterOptions{})
	check(t, err)
	lsn, err := w.Append(t.Context(), []byte("hello"))
	check(t, errors.Join(err, w.Sync(t.Context(), lsn)))
	p := testbed.Start(t, c.Command("mount", "log", m.Dir, "--force"))
	wantExit(t, p, 5, "another program")
	wantExit(t, p, 5, fmt.Sprint("LSN ", lsn))

	m = c.Mount("log", m.Dir, "--force", "--skip-foreign")
	wantContent(t, m.Path("f"), []byte("before"))
	check(t, errors.Join(put(m.Path("f"), []byte("B")), os.Rename(m.Path("f"), m.Path("g"))))
	m.Stop()
	m = c.Mount("log", m.Dir) // The log remembers the decision.
	wantContent(t, m.Path("g"), []byte("Before"))
	wantContent(t, m.Path(".history/f"), []byte("Before"))
	m.Stop()

	// A record of an unknown kind is not foreign if a mount has written after it.
	check(t, c.Client().SetMark(t.Context(), "log", 0, btrlog.Mark{})) // the mount has marked it again
	w, err = c.Client().OpenWriter(t.Context(), "log", btrlog.WriterOptions{})
	check(t, err)
	const unknownKind, unmountKind = 13, 12
	for _, kind := range []byte{unknownKind, unmountKind} {
		lsn, err = w.Append(t.Context(), []byte{kind})
		check(t, errors.Join(err, w.Sync(t.Context(), lsn)))
	}
	wantExit(t, testbed.Start(t, c.Command("mount", "log", m.Dir, "--force", "--skip-foreign")), 5, "newer release")
}

func TestClosedDirectoryClosesItsHistory(t *testing.T) {
	c, m := mounted(t)
	check(t, errors.Join(os.Mkdir(m.Path("wal"), 0o755), put(m.Path("wal/f"), []byte("secret"))))
	check(t, errors.Join(os.Chown(m.Path("wal/f"), testbed.Nobody, testbed.Nobody), os.Remove(m.Path("wal/f"))))
	cat := func() *testbed.Process {
		return testbed.Start(t, asNobody(exec.Command("cat", m.Path(".history/wal/f"))))
	}
	wantExit(t, cat(), 0, "secret")
	check(t, os.Chmod(m.Path("wal"), 0o700))
	wantExit(t, cat(), 1, "ermission denied")
	m.Stop()
	m = c.Mount("log", m.Dir)
	wantExit(t, cat(), 1, "ermission denied")
}

// All nodes answer, so only the daemon can tell the operator why the database stands still.
func TestUsedUpQuotaIsReported(t *testing.T) {
	t.Parallel()
	dir := testbed.Mountpoint(t)
	command, node := secureCluster(t, "10KiB")
	createAsTenant(t, command, node)
	m := testbed.StartMount(t, dir, command("mount", "acme.db", dir, "--nodes", node, "--credentials=token"))
	background(func() error { return put(m.Path("f"), noise(1, 900<<10)) }) // It may wait until the test ends.
	await(t, "the lease to end", func() bool { return !m.Status().Serving })
	wantExit(t, testbed.Start(t, command("mount", "--status", dir)), 0, "quota")
	await(t, "a warning", func() bool { return strings.Contains(m.Output(), "quota") })
}

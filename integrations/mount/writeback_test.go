package mount_test

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// outageScene is a mount with one shared file, whose nodes can be cut off.
type outageScene struct {
	*testing.T
	cluster *testbed.Cluster
	mount   *testbed.Mount
	path    string
	waiting func() int
}

func newOutageScene(t *testing.T, mode mount.PageCache) *outageScene {
	t.Parallel()
	s := &outageScene{T: t, cluster: testbed.NewCluster(t, testbed.TempDir(t))}
	s.mount = s.cluster.Mount("log", testbed.Mountpoint(t), "--page-cache", string(mode))
	s.path = sharedName(s.mount.Dir, 0, 0)
	s.waiting = waitingRequests(t, s.mount.Dir)
	check(t, put(s.path, make([]byte, usualCells*cellBytes)))
	return s
}

// holder returns a worker that has the file open and mapped.
func (s *outageScene) holder() *member {
	m := mustStartMember(s.T, s.mount.Dir)
	check(s, m.run(call{Verb: verbReopen}))
	return m
}

func (s *outageScene) endLease() {
	s.cluster.SignalNodes(syscall.SIGSTOP)
	s.Cleanup(s.resume)
	await(s, "the end of the lease", func() bool { return !s.mount.Status().Serving })
}

func (s *outageScene) resume() { s.cluster.SignalNodes(syscall.SIGCONT) }

// killHolder kills a worker whose exit writes pages back.
func (s *outageScene) killHolder(m *member) {
	m.Signal(syscall.SIGKILL)
	await(s, "the write-back", func() bool { return s.waiting() > 0 || m.Exited() })
}

// killIn kills a worker while the daemon holds a request of its system call, and awaits its exit.
func (s *outageScene) killIn(m *member, c call, systemCall int) {
	check(s, m.calls.Encode(c))
	m.awaitBlocked(s.T, systemCall)
	s.mount.Status() // The daemon reads requests in order. The kernel would withdraw an unread one.
	m.Signal(syscall.SIGKILL)
	await(s, "the exit of a killed worker", m.Exited)
}

// nextContent returns the file as the next mount shows it after a crash.
func (s *outageScene) nextContent() []byte {
	s.mount.Kill()
	s.cluster.Mount("log", s.mount.Dir, "--force")
	content, err := os.ReadFile(s.path)
	check(s, err)
	return content
}

func (s *outageScene) wantShownToSurvive() {
	shown, err := os.ReadFile(s.path)
	check(s, errors.Join(err, open(s.T, s.path, 0).Sync()))
	if !bytes.Equal(s.nextContent(), shown) {
		s.Error("the next mount lacks what was read and then synced")
	}
}

// The exit of one process writes back the pages that another has changed.
func TestAKillDropsNoWriteOfAnotherProcess(t *testing.T) {
	eachMode(t, func(t *testing.T, mode mount.PageCache) {
		s := newOutageScene(t, mode)
		victim, survivor := s.holder(), s.holder()
		store := call{Verb: verbWriteMapped, Cells: span{Count: 40}, Change: 1}
		check(t, survivor.run(store))

		s.endLease()
		s.killHolder(victim)
		// A kill ends this wait. By then, the daemon has looked at the write-back too.
		s.killIn(mustStartMember(t, s.mount.Dir), call{Verb: verbSyncNames}, unix.SYS_FSYNC)
		s.resume()
		await(t, "the victim's exit", victim.Exited)

		check(t, survivor.run(call{Verb: verbFsync}))
		if !bytes.HasPrefix(s.nextContent(), store.content()) {
			t.Error("the next mount lacks a write that was synced")
		}
	})
}

func TestAForcedUnmountFreesAProcessFromItsWriteBack(t *testing.T) {
	s := newOutageScene(t, mount.CacheNothing)
	victim := s.holder()
	check(t, victim.run(call{Verb: verbWriteMapped, Cells: span{Count: 1}, Change: 1}))
	s.endLease()
	s.killHolder(victim)

	_ = unix.Unmount(s.mount.Dir, unix.MNT_FORCE) // The mount may still be busy, but its connection ends.
	await(t, "the victim's exit", victim.Exited)
}

// The kernel has put the write into its pages before it asks the daemon.
func TestAKilledWriteShowsOnlyIfTheLogHasIt(t *testing.T) {
	s := newOutageScene(t, mount.CacheReads)
	victim := s.holder()
	write := call{Verb: verbWrite, Cells: span{Count: 8}, Change: 1}
	check(t, victim.run(write)) // The first write is preceded by other requests.
	check(t, victim.run(call{Verb: verbRead, Cells: write.Cells}))

	s.endLease()
	write.Change++
	s.killIn(victim, write, unix.SYS_PWRITEV2)
	s.resume()

	s.wantShownToSurvive()
}

// The daemon never sees this write. The next process to open the file may be recovering a database.
func TestAWithdrawnWriteIsGoneAtTheNextOpen(t *testing.T) {
	s := newOutageScene(t, mount.CacheReads)
	victim := s.holder()
	write := call{Verb: verbWrite, Cells: span{Count: 8}, Change: 1}
	check(t, victim.run(write))
	check(t, victim.run(call{Verb: verbRead, Cells: write.Cells}))

	check(t, process.Freeze(s.mount.Pid))
	write.Change++
	check(t, victim.calls.Encode(write))
	victim.awaitBlocked(t, unix.SYS_PWRITEV2)
	victim.Signal(syscall.SIGKILL)
	await(t, "the victim's exit", victim.Exited)
	s.mount.Resume()
	await(t, "the release of its files", func() bool { return s.waiting() == 0 })

	s.wantShownToSurvive()
}

func TestAWriteThatDoesNotFitShowsOnlyIfTheLogHasIt(t *testing.T) {
	c, m := mounted(t, "--page-cache=reads", "--max-size=1MiB")
	check(t, put(m.Path("f"), noise(1, 1<<20)))
	f := open(t, m.Path("f"), 0)
	_, err := f.WriteAt(noise(2, 16<<10), 1<<20-8<<10)
	wantError(t, "a write beyond the maximum size", err, syscall.ENOSPC)

	shown, err := os.ReadFile(m.Path("f"))
	check(t, errors.Join(err, f.Sync()))
	m.Kill()
	wantContent(t, c.Mount("log", m.Dir, "--force").Path("f"), shown)
}

// The mapping loads the page while the write waits in the daemon, behind a bulk load.
func TestAStoreToAMappingUndoesNoWriteToItsPage(t *testing.T) {
	s := newOutageScene(t, mount.CacheNothing)
	writer, storer, loader := s.holder(), s.holder(), s.holder()
	write := call{Verb: verbWrite, Cells: span{First: 1, Count: 200}, Change: 1}
	store := call{Verb: verbWriteMapped, Cells: span{Count: 1}, Change: 2}

	s.cluster.SignalNodes(syscall.SIGSTOP)
	t.Cleanup(s.resume)
	loaded := background(func() error { return loader.run(call{Verb: verbLoad}) })
	// On a very busy machine, the lease ends first. The calls then meet only by chance.
	awaitUnderLease := func(what string, done func(mount.Status) bool) {
		await(t, what, func() bool {
			status := s.mount.Status()
			return done(status) || !status.Serving
		})
	}
	awaitUnderLease("a full window", func(status mount.Status) bool { return status.AppendedBytes > 7500<<10 })
	written := background(func() error { return writer.run(write) })
	await(t, "the write to wait", func() bool { return s.waiting() > 1 || len(written) > 0 })
	stored := background(func() error { return storer.run(store) })
	awaitUnderLease("the store", func(mount.Status) bool { return len(stored) > 0 })
	s.resume()
	check(t, errors.Join(result(t, loaded), result(t, written), result(t, stored)))

	check(t, storer.run(call{Verb: verbFsync}))
	if !bytes.HasPrefix(s.nextContent(), append(store.content(), write.content()...)) {
		t.Error("the next mount lacks the write or the store")
	}
}

func TestAFailedWriteBackFailsEveryLaterRead(t *testing.T) {
	_, m := mounted(t, "--page-cache=writes", "--max-size=1MiB")
	f := open(t, m.Path("f"), 0)
	_, err := f.WriteAt([]byte("too far"), 2<<20)
	check(t, err)

	check(t, withMapping(int(f.Fd()), 0, unix.PROT_READ, func(whole []byte) error {
		touch := func() error { return copyMemory(make([]byte, 7), whole[2<<20:]) }
		check(t, touch())
		wantError(t, "the sync", f.Sync(), syscall.ENOSPC, syscall.EIO)

		_, err = f.ReadAt(make([]byte, 7), 2<<20)
		wantError(t, "a read of the cached page", err, syscall.EIO)
		await(t, "the mapping to fail", func() bool { return touch() != nil })
		return nil
	}))
	_, err = os.ReadFile(m.Path("f"))
	wantError(t, "a read after a new open", err, syscall.EIO)
}

func TestAFullMountTellsTheCauseOfAFailedWriteBack(t *testing.T) {
	c, m := mounted(t, "--page-cache=writes", "--max-size=1MiB")
	f := open(t, m.Path("f"), 0)
	_, err := f.Write(noise(1, 8<<20)) // The kernel writes it back in several requests.
	check(t, err)
	wantError(t, "the first sync", f.Sync(), syscall.ENOSPC)

	for range 2 {
		_, text := c.Run("mount", "--status", m.Dir)
		if m.Status().FailedFile != "f" || !strings.Contains(text, "f has lost a write") {
			t.Errorf("the status does not name the file:\n%s", text)
		}
		m.MustRestart()
	}
	m.Signal(syscall.SIGTERM)
	wantExit(t, m.Process, 1, "writes to f are lost")
}

func TestARemovedFileIsNoLoss(t *testing.T) {
	_, m := mounted(t, "--page-cache=writes")
	waiting := waitingRequests(t, m.Dir)
	remove := func() {
		check(t, put(m.Path("removed"), []byte("removed")))
		await(t, "the release of the file", func() bool { return waiting() == 0 })
		check(t, os.Remove(m.Path("removed")))
	}
	f := open(t, m.Path("f"), 0)
	remove()
	check(t, unix.Syncfs(int(f.Fd())))

	remove()
	m.Signal(syscall.SIGTERM)
	wantExit(t, m.Process, 1, "busy")
	if strings.Contains(m.Output(), "lost") {
		t.Errorf("the daemon reports a loss:\n%s", m.Output())
	}
}

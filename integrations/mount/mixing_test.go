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
	"github.com/btrlog/btrlog/lab/rig/process"
)

const mixingRefusal = "both by write calls and through a mapping"

// The daemon is frozen while Linux may forget the page, so it has no part in that.
func TestAKilledWriteCallLosesNoSyncedStore(t *testing.T) {
	s := newOutageScene(t, mount.CacheReads)
	victim, storer := s.holder(), s.holder()
	write := call{Verb: verbWrite, Cells: span{First: 1, Count: 1}, Change: 1}
	store := call{Verb: verbWriteMapped, Cells: span{Count: 1}, Change: 2}
	check(t, victim.run(write)) // The first write is preceded by other requests.
	check(t, storer.run(call{Verb: verbReadMapped, Cells: store.Cells}))
	check(t, victim.run(write))

	check(t, process.Freeze(s.mount.Pid))
	check(t, victim.calls.Encode(write))
	victim.awaitBlocked(t, unix.SYS_PWRITEV2)
	victim.Signal(syscall.SIGKILL)
	await(t, "the victim's exit", victim.Exited)
	s.mount.Resume()

	check(t, storer.run(store))
	s.wantRefusalOr(store.content(), 0)
}

// The daemon is frozen while Linux may zero the append.
func TestAWriteBackZeroesNoSyncedAppend(t *testing.T) {
	s := newOutageScene(t, mount.CacheReads)
	check(t, os.Truncate(s.path, cellBytes))
	file := open(t, s.path, 0)
	appender, storer := s.holder(), s.holder()
	write := call{Verb: verbWrite, Cells: span{Count: 1}, Change: 1}
	check(t, appender.run(write)) // The first write is preceded by other requests.
	check(t, storer.run(call{Verb: verbWriteMapped, Cells: span{Count: 1}, Change: 2}))
	check(t, appender.run(write))

	check(t, process.Freeze(s.mount.Pid))
	write.Cells.First++
	written := background(func() error { return appender.run(write) })
	appender.awaitBlocked(t, unix.SYS_PWRITEV2)
	flushed := background(func() error { return unix.SyncFileRange(int(file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) })
	// A repaired kernel lets the write-back wait for the append.
	await(t, "the write-back", func() bool {
		return len(flushed) > 0 || isBlockedIn(os.Getpid(), unix.SYS_SYNC_FILE_RANGE)
	})
	s.mount.Resume()
	if result(t, written) != nil || result(t, flushed) != nil {
		t.Log("a call has failed already")
	}
	s.wantRefusalOr(write.content(), cellBytes)
}

// wantRefusalOr checks that a sync of the file fails, or that the next mount has some bytes.
func (s *outageScene) wantRefusalOr(want []byte, offset int) {
	if err := open(s.T, s.path, 0).Sync(); err != nil {
		await(s, "the reason", func() bool { return strings.Contains(s.mount.Output(), mixingRefusal) })
	} else if !bytes.HasPrefix(s.nextContent()[offset:], want) {
		s.Error("the next mount lacks what was synced")
	}
}

// unmixed changes one file only by write calls, and the other only through mappings.
func unmixed(c call) call {
	isCall := c.Verb == verbWrite || c.Verb == verbWriteSynced || c.Verb == verbAppend
	switch {
	case isCall:
		c.File = 0
	case c.Verb == verbWriteMapped:
		c.File = 1
	}
	return c
}

func TestAFileTakesCallsOrStoresWhileReadsAreCached(t *testing.T) {
	eachMode(t, func(t *testing.T, mode mount.PageCache) {
		s := newOutageScene(t, mode)
		worker := s.holder()
		write := call{Verb: verbWrite, Cells: span{Count: 1}, Change: 1}
		store := call{Verb: verbWriteMapped, Cells: span{Count: 1}, Change: 2}
		sync := call{Verb: verbFsync}
		newPage := call{Verb: verbWrite, Cells: span{First: usualCells, Count: 1}, Change: 3}
		for _, c := range []call{write, sync, store, sync, newPage, sync} {
			check(t, worker.run(c))
		}

		err := errors.Join(worker.run(write), worker.run(sync))
		if mode != mount.CacheReads {
			check(t, err)
			return
		}
		if err == nil {
			t.Error("a write call has followed a store")
		}
		s.wantRefusalOr(nil, 0)
		if !bytes.HasPrefix(s.nextContent(), store.content()) {
			t.Error("the next mount lacks the store that was synced")
		}
	})
}

// SQLite treats its shared memory like this, also if the kernel still has the file's pages.
func TestAllocatingAPageIsNoWriteCall(t *testing.T) {
	_, m := mounted(t, "--page-cache=reads")
	check(t, put(m.Path("shm"), noise(1, 3*os.Getpagesize())))
	f := open(t, m.Path("shm"), 0)
	check(t, f.Truncate(3))
	for page := range int64(3) {
		_, err := f.WriteAt([]byte{0}, (page+1)*int64(os.Getpagesize())-1)
		check(t, errors.Join(err, writeMapped(int(f.Fd()), 0, []byte("index"), msync)))
	}
	check(t, f.Sync())
}

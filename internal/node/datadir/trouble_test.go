//go:build unix

package datadir

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// hangRecord makes the next write of node.json in dir wait for ever, by putting a pipe in the place
// of its temporary file. The returned function lets that write fail, and removes the pipe.
func hangRecord(t *testing.T, dir string) (release func()) {
	path := filepath.Join(dir, IdentityName+".tmp")
	check(t, syscall.Mkfifo(path, 0o600))
	return func() {
		reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		check(t, err)
		check(t, os.Remove(path))
		t.Cleanup(func() { check(t, reader.Close()) })
	}
}

// A disk that hangs misses rounds. Whether or not the write that hung lands later, its stores must
// count as whole at the next start (DK4).
func TestHungDiskMissesNoRound(t *testing.T) {
	for _, lands := range []bool{false, true} {
		a, b, _ := newDirs(t)
		s, err := Open([]string{a, b}, "n", patient)
		check(t, err)
		boot(t, s, 2)

		release := hangRecord(t, b)
		s.options.HungAfter = 2 * time.Second
		check(t, s.Save(s.Identity()))
		hungRound := s.rec
		s.options = patient
		for range 3 {
			check(t, s.Save(s.Identity()))
		}
		if st := s.States()[1]; st.Condition != InUse || st.HungForMS == 0 {
			t.Fatalf("the disk must be in use and hung, but is %+v", st)
		}
		release()
		wait.For(t, "the write that hung ends", func() bool { return s.disks[1].HungFor() == 0 })
		if lands {
			s.rec = hungRound
			check(t, s.writeTo(s.disks[1]))
		}
		check(t, s.Close())
		run(t, "a b", 2, a, b)
	}
}

// The rounds go on when the disk is back, so that an older copy of it is still found out.
func TestCopyFromDuringAHangIsOutdated(t *testing.T) {
	a, b, c := newDirs(t)
	s, err := Open([]string{a, b}, "n", patient)
	check(t, err)
	boot(t, s, 2)
	check(t, os.CopyFS(c, os.DirFS(b)))

	release := hangRecord(t, b)
	s.options.HungAfter = 2 * time.Second
	check(t, s.Save(s.Identity()))
	s.options = patient
	release()
	wait.For(t, "the write that hung ends", func() bool { return s.disks[1].HungFor() == 0 })
	for range 2 { // one renewal
		check(t, s.Save(s.Identity()))
	}
	check(t, s.Close())

	check(t, os.RemoveAll(b))
	check(t, os.Rename(c, b))
	run(t, "a b!", 2, a, b)
}

package datadir

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/lst/vfs"
)

// A disk that hangs or is full is in trouble, but is not lost (DK4). Both faults pass, and both
// strike many nodes at once. If each node gave up its disk, no copy would count any more.

const (
	// probeName is the file that a probe creates and removes. The probe of a start has its own,
	// because it runs before the directory is locked.
	probeName      = "probe.tmp"
	startProbeName = "start-probe.tmp"
	probeBytes     = 4 << 10

	// ballastName is a file whose only purpose is to be removed when the disk is full. Its space
	// then takes the next node.json, without which the node cannot start.
	ballastName  = "ballast"
	ballastBytes = 64 << 10

	// startPatience multiplies Options.HungAfter for the first contact with a disk. A disk that
	// fails it is given up, which costs far more than a wrong verdict does later.
	startPatience = 2
)

// Options says how a Set tests its disks.
type Options struct {
	// FS is the file system of the stores, on which the probes run too. Nil means the real one.
	FS vfs.FS
	// HungAfter is how long one operation may take before its disk counts as hung. It must be
	// positive.
	HungAfter time.Duration
}

// IsNoSpace reports whether err comes from a file system that is full.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IsTrouble reports whether err comes from a disk that is full or hangs, so that a later try may
// succeed.
func IsTrouble(err error) bool { return IsNoSpace(err) || errors.Is(err, timelimit.ErrHung) }

// HungFor returns how long the disk has left a probe or a write of node.json unanswered, or zero.
func (d *Disk) HungFor() time.Duration { return d.calls.HungFor() }

// Full reports whether the latest probe found no space on the disk.
func (d *Disk) Full() bool { return d.full.Load() }

func (d *Disk) inTrouble() bool { return d.Full() || d.HungFor() > 0 }

// Disks returns all given directories, the lost ones too. The caller must not change the list.
func (s *Set) Disks() []*Disk { return s.disks }

// call runs an operation on a disk. It returns timelimit.ErrHung if the disk hangs. With a single
// directory it waits instead, because the node can do nothing without that one.
func (s *Set) call(d *Disk, f func() error) error {
	if len(s.disks) == 1 {
		return f()
	}
	err := d.calls.Do(s.options.HungAfter, f)
	if errors.Is(err, timelimit.ErrHung) {
		return fmt.Errorf("node: the disk of %s: %w", d.given, err)
	}
	return err
}

// Probe finds out whether a disk hangs, is full or is lost, which no shard notices while it is
// idle. The results show in States.
func (s *Set) Probe(d *Disk) {
	err := s.call(d, func() error {
		if err := d.checkStillThere(); err != nil {
			return err
		}
		return tryWrite(s.options.FS, filepath.Join(d.given, probeName))
	})
	if errors.Is(err, timelimit.ErrHung) {
		return
	}
	d.full.Store(IsNoSpace(err))
	if err != nil {
		s.Lose(d, err)
	}
}

// tryWrite creates a small file, syncs it and removes it.
func tryWrite(fsys vfs.FS, path string) error {
	if err := fsys.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(path, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(noise(probeBytes), 0)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close(), fsys.Remove(path))
}

// noise returns bytes that take their full space even in a file system that compresses.
func noise(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.Read(b) // it never fails
	return b
}

// greet makes the first contact with a disk, and notes where it is mounted and whether it is full.
// It returns an errUnusable if the disk hangs. Other faults show when the directory is opened.
func (s *Set) greet(d *Disk) error {
	if len(s.disks) == 1 {
		d.Mount = mountOf(d.Path)
		return nil
	}
	var mount string
	var full bool
	limit := startPatience * s.options.HungAfter
	err := d.calls.Do(limit, func() error {
		mount = mountOf(d.Path)
		_, _ = readRecord(d.given)
		full = IsNoSpace(tryWrite(s.options.FS, filepath.Join(d.given, startProbeName)))
		return nil
	})
	if err != nil {
		return errUnusable{fmt.Errorf("node: the disk of %s has not answered for %v: %w", d.given, limit, err)}
	}
	d.Mount = mount
	d.full.Store(full)
	return nil
}

// Abandoned returns the directories that hung when the set was opened, and may hold shards. The
// node gives up those shards' stores as soon as it calls Arrange.
func (s *Set) Abandoned() (paths []string) {
	for _, d := range s.disks {
		if errors.Is(d.Lost(), timelimit.ErrHung) && len(s.absent) > 0 {
			paths = append(paths, d.given)
		}
	}
	return paths
}

// CheckSpace returns an error if no disk could take node.json, because all are full and have no
// ballast left. A disk that hangs does not count.
func (s *Set) CheckSpace() error {
	var failures []error
	for _, d := range s.working() {
		err := s.call(d, func() error {
			if info, err := os.Stat(filepath.Join(d.given, ballastName)); err == nil && info.Size() >= probeBytes {
				return nil
			}
			return tryWrite(vfs.OS, filepath.Join(d.given, startProbeName))
		})
		if !IsTrouble(err) {
			return nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", d.given, err))
	}
	return errors.Join(failures...)
}

// writeRecord replaces node.json, and uses the ballast's space if there is no other.
func (d *Disk) writeRecord(body []byte) error {
	ballast := filepath.Join(d.given, ballastName)
	err := d.writeFile(IdentityName, body)
	if IsNoSpace(err) && os.Remove(ballast) == nil {
		err = d.writeFile(IdentityName, body)
	}
	if err != nil {
		return err
	}
	// The old node.json has just freed its space, so the ballast returns even on a full disk. It
	// keeps whatever it can get, and the next write tries again.
	if info, err := os.Stat(ballast); err != nil || info.Size() < ballastBytes {
		fillBallast(ballast)
	}
	return nil
}

func fillBallast(path string) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return
	}
	defer func() { _ = f.Close() }() // the content does not matter
	// Small writes, because a large one may fail whole although a part would fit.
	piece := noise(1 << 10)
	for info, err := f.Stat(); err == nil && info.Size() < ballastBytes; info, err = f.Stat() {
		if _, err := f.Write(piece); err != nil {
			return
		}
	}
}

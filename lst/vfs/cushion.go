package vfs

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// cushionSlice is the unit in which a cushion grows and shrinks. ZFS rewrites 128 KiB at once.
	cushionSlice = 256 << 10
	// refillEvery limits the attempts to refill a cushion on a disk that stays full.
	refillEvery = time.Second
	// retryEvery is the pause between the attempts of a write that waits for freed space.
	retryEvery = 50 * time.Millisecond
)

// Cushion is a file that holds space for writes to other files. A file system that copies on write
// needs new space even to overwrite, so it may refuse a write to a range that was reserved. Such a
// write then frees a part of the cushion, and is repeated.
//
// A nil Cushion is valid, and is never short.
type Cushion struct {
	path string
	size int64
	kind cushionKind

	short atomic.Bool

	mu       sync.Mutex
	refillAt time.Time // the earliest time for the next attempt
}

// cushionKind says how a file system treats a cushion.
type cushionKind struct {
	// take occupies one slice. Each slice must be free once the file is cut below it.
	take func(f *os.File, off int64) error
	// freesWithin is how long space may stay occupied after such a cut.
	freesWithin time.Duration
	// reservesOnce is the result of ReservesOnce.
	reservesOnce bool
}

// WithCushion returns a file system on which writes to the files that Open opens may use a cushion
// of about the given size, which it keeps in the named file. The cushion is nil if fsys is not
// [OS], or if the file system there overwrites in place.
func WithCushion(fsys FS, name string, size int64) (FS, *Cushion) {
	o, isOS := fsys.(osFS)
	if !isOS {
		return fsys, nil
	}
	kind, needed := cushionKindFor(filepath.Dir(name))
	if !needed {
		_ = os.Remove(name) // only a directory that was moved has one, which merely takes space
		return fsys, nil
	}
	o.cushion = &Cushion{path: name, size: max(size-size%cushionSlice, cushionSlice), kind: kind}
	o.cushion.short.Store(true)
	o.cushion.Refill()
	return o, o.cushion
}

// Short reports whether the cushion lacks some of its space. The disk is then full, and the owner
// should make only the writes that it cannot do without.
func (c *Cushion) Short() bool { return c != nil && c.short.Load() }

// ReservesOnce reports whether space from File.Allocate serves only the first write to each block.
// Filling such a file with zeros would use up its reservation.
func (c *Cushion) ReservesOnce() bool { return c != nil && c.kind.reservesOnce }

// Spend calls create, which needs about the given space. If the disk is full, it frees that much of
// the cushion, and calls create again.
func (c *Cushion) Spend(bytes int64, create func() error) error {
	return c.repeat(create(), int(bytes), create)
}

// Refill tries to give a short cushion its space back. It does nothing if it has just tried.
func (c *Cushion) Refill() {
	if !c.Short() {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.refillAt) {
		return
	}
	c.short.Store(c.edit(c.grow) != nil) // a disk that fails otherwise shows that at the next commit
	c.refillAt = time.Now().Add(refillEvery)
}

func (c *Cushion) grow(f *os.File, length int64) error {
	for off := length - length%cushionSlice; off < c.size; off += cushionSlice {
		if err := c.kind.take(f, off); err != nil {
			return err
		}
	}
	return nil
}

// edit changes the cushion's file, and passes its length.
func (c *Cushion) edit(change func(f *os.File, length int64) error) error {
	f, err := os.OpenFile(c.path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		err = change(f, info.Size())
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// repeat makes a write of the given size again, which has failed with err. It frees more space
// each time, because another program may take that first. It fails when the cushion is used up.
func (c *Cushion) repeat(err error, bytes int, write func() error) error {
	if c == nil || !isNoSpace(err) {
		return err
	}
	c.mu.Lock() // also keeps Refill from taking the space back
	defer c.mu.Unlock()
	c.short.Store(true)
	defer func() { c.refillAt = time.Now().Add(refillEvery) }()

	for free := int64(bytes); isNoSpace(err) && c.release(free); free = 2 * max(free, cushionSlice) {
		deadline := time.Now().Add(c.kind.freesWithin)
		for err = write(); isNoSpace(err) && time.Now().Before(deadline); err = write() {
			time.Sleep(retryEvery)
		}
	}
	return err
}

// release frees at least the given number of bytes, or all that is left. It reports whether that
// was anything.
func (c *Cushion) release(bytes int64) (freed bool) {
	_ = c.edit(func(f *os.File, length int64) error { // the write's own error is the one to report
		rest := max(length-bytes, 0)
		err := f.Truncate(rest - rest%cushionSlice)
		freed = err == nil && length > 0
		return err
	})
	return freed
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// writeNoise occupies a slice with bytes that no file system can compress.
func writeNoise(f *os.File, off int64) error {
	noise := make([]byte, cushionSlice)
	_, _ = rand.Read(noise) // it never fails
	_, err := f.WriteAt(noise, off)
	return err
}

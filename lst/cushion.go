package lst

import (
	"fmt"
	"path/filepath"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A file system that copies on write may refuse a write to a segment that it has preallocated. The
// store then lives on a cushion (vfs.Cushion), which must last for the trims that free space. So it
// refuses ordinary records until the cushion is whole again.

const (
	cushionName = "CUSHION"
	// mostCushionBytes covers the writes in flight when the disk fills up, and many small ones.
	mostCushionBytes = 32 << 20
)

// keepCushion gives the store a cushion, if its files need one.
func (s *Store) keepCushion() {
	s.options.FS, s.cushion = vfs.WithCushion(s.options.FS, filepath.Join(s.dir, cushionName), s.cushionBytes())
}

func (s *Store) cushionBytes() int64 { return min(s.options.SegmentBytes/2, mostCushionBytes) }

// sparesCushion refuses a class of writes that must not use up the cushion.
func (s *Store) sparesCushion(class roomClass) error {
	if class != roomRecords {
		return nil
	}
	if s.options.Inline { // there is no background
		s.cushion.Refill()
	}
	if !s.cushion.Short() {
		return nil
	}
	s.wakeBackground() // it refills the cushion
	return fmt.Errorf("%w: the file system of %s is full, and needs space even to overwrite", ErrNoSpace, s.dir)
}

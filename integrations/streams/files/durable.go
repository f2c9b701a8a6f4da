package files

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// pieceBytes is how much is written before the disk may begin with it.
const pieceBytes = 2 << 20

// writeSynced creates a file and syncs it. The disk takes the first pieces of the body while the
// later ones are still being copied.
func writeSynced(path string, body []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, modeFor(path, 0o600))
	if err != nil {
		return err
	}
	dirty := make(chan struct{}, 1)
	synced := make(chan error)
	go func() {
		var failure error // the kernel reports a failed write to one sync only
		for range dirty {
			failure = cmp.Or(failure, f.Sync())
		}
		synced <- cmp.Or(failure, f.Sync())
	}()
	for piece := range slices.Chunk(body, pieceBytes) {
		if _, err = f.Write(piece); err != nil || len(piece) < pieceBytes {
			break
		}
		select {
		case dirty <- struct{}{}:
		default:
		}
	}
	close(dirty)
	return errors.Join(err, <-synced, f.Close())
}

// modeFor returns the mode of a new file or directory. It is private, unless the user has shared
// the parent with its group by the setgid bit, which new directories inherit.
func modeFor(path string, private fs.FileMode) fs.FileMode {
	if parent, err := os.Stat(filepath.Dir(path)); err == nil && parent.Mode()&fs.ModeSetgid != 0 {
		return private | private>>3
	}
	return private
}

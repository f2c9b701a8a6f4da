package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// makePrivate closes the disk's stores to other users. It closes the directory too, unless that
// serves more than this node, as /tmp or the root of a shared volume does.
func (d *Disk) makePrivate() error {
	entries, err := os.ReadDir(d.given)
	isShared := d.info.Mode()&fs.ModeSticky != 0
	for _, e := range entries {
		switch name := e.Name(); {
		case strings.HasPrefix(name, shardPrefix), strings.HasPrefix(name, keptPrefix):
			err = errors.Join(err, closeToOthers(filepath.Join(d.given, name)))
		case e.IsDir() && name != scratchName && name != contestedName && name != "lost+found":
			isShared = true
		}
	}
	if !isShared {
		err = errors.Join(err, closeToOthers(d.given))
	}
	if err != nil {
		return fmt.Errorf("node: cannot close data directory %s to other users: %w", d.given, err)
	}
	return nil
}

// contestedName is the directory of package contested, which is private from its creation.
const contestedName = "contested"

// closeToOthers leaves the mode alone if only another user may change it. The top of a volume in
// Kubernetes belongs to root, for example.
func closeToOthers(path string) error {
	const others = 0o077
	info, err := os.Stat(path)
	if err == nil && info.Mode()&others != 0 {
		err = os.Chmod(path, info.Mode()&^others)
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

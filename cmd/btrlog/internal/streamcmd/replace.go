//go:build !nostreams

package streamcmd

import (
	"cmp"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// replaceFile is atomic and durable. It leaves a link in place. The file gets the owner and the
// mode of the file like, if that exists.
func replaceFile(path, like string, content []byte) error {
	target, _ := filepath.EvalSymlinks(path) // it fails for a new file
	path = cmp.Or(target, path)
	model, err := os.Stat(like)
	mode := fs.FileMode(0o600) // until it has the model's group
	if errors.Is(err, fs.ErrNotExist) {
		mode = 0o644
	} else if err != nil {
		return err
	}

	temporary := path + "." + rand.Text()
	if err := createFile(temporary, mode, string(content)); err != nil {
		return err
	}
	defer func() { _ = os.Remove(temporary) }() // it is gone after the rename
	if model != nil {
		if err := copyAccess(temporary, model); err != nil {
			return err
		}
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(os.Rename(temporary, path), dir.Sync(), dir.Close())
}

// copyAccess does what this process may. A group that is not the model's gets only what all get.
func copyAccess(path string, model fs.FileInfo) error {
	owner := model.Sys().(*syscall.Stat_t)
	mode := model.Mode().Perm()
	if os.Chown(path, int(owner.Uid), int(owner.Gid)) != nil && os.Chown(path, -1, int(owner.Gid)) != nil {
		mode = mode&^0o070 | (mode&0o007)<<3
	}
	return os.Chmod(path, mode)
}

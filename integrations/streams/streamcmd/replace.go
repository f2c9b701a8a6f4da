//go:build !nostreams

package streamcmd

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/btrlog/btrlog/internal/base/wholefile"
)

// replaceFile is atomic and durable. It leaves a link in place. The file gets the owner and the
// mode of the file like, if that exists.
func replaceFile(path, like string, content []byte) error {
	target, _ := filepath.EvalSymlinks(path) // it fails for a new file
	path = cmp.Or(target, path)
	model, err := os.Stat(like)
	if errors.Is(err, fs.ErrNotExist) {
		return wholefile.WriteShared(path, content)
	}
	if err != nil {
		return err
	}

	return wholefile.Write(path, func(draft *os.File) error {
		_, err := draft.Write(content)
		return errors.Join(err, copyAccess(draft.Name(), model))
	})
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

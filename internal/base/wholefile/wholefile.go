// Package wholefile makes a file appear whole and durable, or not at all.
package wholefile

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
)

// DraftPattern matches the names of files that are still being written. A crash leaves them behind.
const DraftPattern = draftPrefix + "*"

const draftPrefix = ".unfinished-"

// Write creates or replaces a file. It gives fill a draft in the same directory, which only its
// owner may read until fill changes that. If fill fails, the old file stays.
func Write(path string, fill func(draft *os.File) error) error {
	return write(path, 0o600, fill)
}

// WriteShared is like Write for a file that all may read, as far as the umask allows.
func WriteShared(path string, content []byte) error {
	return write(path, 0o644, func(draft *os.File) error {
		_, err := draft.Write(content)
		return err
	})
}

func write(path string, mode os.FileMode, fill func(*os.File) error) error {
	dir := filepath.Dir(path)
	draft, err := os.OpenFile(filepath.Join(dir, draftPrefix+rand.Text()), os.O_RDWR|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(draft.Name()) }() // it is gone after the rename

	// The content is durable before it gets the name, or a power cut could leave an empty file.
	err = fill(draft)
	if err == nil {
		err = draft.Sync()
	}
	if err := errors.Join(err, draft.Close()); err != nil {
		return err
	}

	if err := os.Rename(draft.Name(), path); err != nil {
		return err
	}
	return SyncDir(dir)
}

// SyncDir makes the names in a directory durable, such as that of a new subdirectory.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog/lst/vfs"
)

// inside names the directory in which the store is built if the target exists. lst refuses to open
// a directory that has an entry of this name, so no server starts with a part of the files.
const inside = "INCOMPLETE"

// target is the directory that gets the store. One that exists is never replaced, because it may
// be a link or a mount point, and has the owner and the mode that its operator chose.
type target struct {
	dir    string
	exists bool
	// leftovers are the files that an interrupted migration has put there.
	leftovers []string
}

// inspect changes nothing, and refuses a directory that holds anything of value.
func inspect(dir string) (target, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if to, err := os.Readlink(dir); err == nil {
			return target{}, fmt.Errorf("the target is a link to %s, which does not exist; mount or create that", to)
		}
		return target{dir: dir}, nil
	} else if err != nil {
		return target{}, err
	}

	t := target{dir: dir, exists: true}
	unfinished, err := os.Lstat(t.draft())
	interrupted := err == nil && unfinished.IsDir() // a file of this name marks a backup
	for _, e := range entries {
		switch name := e.Name(); {
		case name == "lost+found" || interrupted && name == inside:
		case interrupted && belongsToStore(name):
			t.leftovers = append(t.leftovers, filepath.Join(dir, name))
		default:
			return target{}, fmt.Errorf(
				"the target has files, such as %s; choose another directory, or empty it if it is not in use", name)
		}
	}
	return t, nil
}

// draft returns the directory in which the store is built.
func (t target) draft() string {
	if t.exists {
		return filepath.Join(t.dir, inside)
	}
	return t.dir + incomplete
}

// prepare removes what an earlier migration has left, and creates the draft. Only its owner may
// enter it, because raft-boltdb lets nobody else read its file.
func (t target) prepare() error {
	if err := t.cleanUp(); err != nil {
		return fmt.Errorf("clean up after an earlier migration: %w", err)
	}
	parent := filepath.Dir(t.draft())
	if err := vfs.OS.MkdirAll(parent); err != nil {
		return err
	}
	if err := os.Mkdir(t.draft(), 0o700); err != nil {
		return err
	}
	return vfs.OS.SyncDir(parent)
}

// cleanUp removes the draft last, because only that marks the leftovers as incomplete.
func (t target) cleanUp() error {
	for _, file := range t.leftovers {
		if err := os.Remove(file); err != nil {
			return err
		}
	}
	if t.exists {
		if err := errors.Join(vfs.OS.SyncDir(t.dir), removeStore(t.draft())); err != nil {
			return err
		}
	}
	return removeStore(t.dir + incomplete)
}

// publish makes the draft the store, in a way that a crash cannot leave half done unnoticed.
func (t target) publish() error {
	if !t.exists {
		if err := os.Rename(t.draft(), t.dir); err != nil {
			return err
		}
		return vfs.OS.SyncDir(filepath.Dir(t.dir))
	}

	files, err := os.ReadDir(t.draft())
	if err != nil {
		return err
	}
	for _, f := range files {
		from := filepath.Join(t.draft(), f.Name())
		if err := os.Chmod(from, 0o600); err != nil { // others may be able to enter the target
			return err
		}
		if err := os.Rename(from, filepath.Join(t.dir, f.Name())); err != nil {
			return err
		}
	}
	if err := vfs.OS.SyncDir(t.dir); err != nil {
		return err
	}
	if err := os.Remove(t.draft()); err != nil {
		return err
	}
	return vfs.OS.SyncDir(t.dir)
}

func belongsToStore(name string) bool { return name == "LOCK" || strings.HasSuffix(name, ".lst") }

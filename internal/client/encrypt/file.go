package encrypt

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"
)

// maxFileBytes is large enough for about ten thousand keys. It limits how much is read if the path
// names the wrong file.
const maxFileBytes = 1 << 20

// Load reads a key file. If the file is a regular file rather than a pipe, Reload can read it again
// later.
func Load(path string) (*Ring, error) {
	k, info, err := readKeys(path)
	if err != nil {
		return nil, err
	}
	r := NewRing(k)
	if info.Mode().IsRegular() {
		r.path, err = filepath.Abs(path)
	}
	return r, err
}

func readKeys(path string) (*Keys, fs.FileInfo, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, fmt.Errorf("key file: %w", err)
	}
	defer f.Close()
	info, statErr := f.Stat()
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err := errors.Join(statErr, err); err != nil {
		return nil, nil, fmt.Errorf("key file: %w", err)
	}
	k, err := ParseKeys(text)
	switch {
	case len(text) > maxFileBytes:
		err = fmt.Errorf("it has more than %d bytes", maxFileBytes)
	case err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o007 != 0 && runtime.GOOS != "windows":
		err = fmt.Errorf("all users have access to it (mode %04o); run chmod 600 on it", info.Mode().Perm())
	}
	if err != nil {
		return nil, nil, fmt.Errorf("key file %s: %w", path, err)
	}
	return k, info, nil
}

// HasFile reports whether Reload can change the ring.
func (r *Ring) HasFile() bool { return r.path != "" }

// Reload reads the ring's file again. After an error, the ring keeps its keys.
func (r *Ring) Reload() error {
	if !r.HasFile() {
		return nil
	}
	r.reload.Lock()
	defer r.reload.Unlock()
	k, _, err := readKeys(r.path)
	if err != nil || bytes.Equal(k.Text(), r.Keys().Text()) { // unchanged keys keep their subkeys
		return err
	}
	if err := r.Update(k); err != nil {
		return fmt.Errorf("key file %s: %w", r.path, err)
	}
	return nil
}

// CreateFile durably writes a new ring to a file with mode 0600. It never replaces a file.
func CreateFile(path string, now time.Time) (*Keys, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	k := NewKeys(now)
	_, err = f.Write(k.Text())
	if err := errors.Join(err, f.Sync(), f.Close(), syncDir(path)); err != nil {
		return nil, errors.Join(err, os.Remove(path))
	}
	return k, nil
}

// PrepareFile adds a next key (state Next) to a key file, unless the file already has one.
func PrepareFile(path string, now time.Time) (*Keys, error) {
	return rewrite(path, func(k *Keys) *Keys { return k.Prepared(now) })
}

// RotateFile takes one step of a rotation. It makes the file's next key current, or adds a next key
// if there is none. Between the two, the file must reach every reader and the backup, or the loss
// of this host would take the only key of acknowledged records with it.
func RotateFile(path string, now time.Time) (*Keys, error) {
	return rewrite(path, func(k *Keys) *Keys {
		if k.In(Next) == nil {
			return k.Prepared(now)
		}
		return k.Rotated()
	})
}

// rewrite replaces a key file atomically and durably. It keeps the file's owner and mode.
func rewrite(path string, change func(*Keys) *Keys) (*Keys, error) {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	// The new file also serves as the lock, so it is created before the old one is read. Otherwise
	// one of two concurrent rotations could drop the other's key.
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("%s.new exists; if no other rotation is running, remove it and try again", path)
	} else if err != nil {
		return nil, err
	}
	k, info, err := readKeys(path)
	if err == nil {
		k = change(k)
		text := k.Text()
		_, err = f.Write(text)
		if len(text) > maxFileBytes {
			err = fmt.Errorf("key file %s is full; back it up, and then remove keys that no record needs", path)
		}
		err = errors.Join(err, copyOwner(f, info), f.Chmod(info.Mode().Perm()), f.Sync())
	}
	// The content is durable before the rename. Otherwise a power cut could lose every key. So is
	// the rename of an earlier call that was killed, because writers may use its key at once.
	if err = errors.Join(err, f.Close(), syncDir(path)); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(f.Name()))
	}
	return k, syncDir(path)
}

// syncDir makes the directory entry of path durable. Windows cannot sync a directory.
func syncDir(path string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

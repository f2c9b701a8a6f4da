package files

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/btrlog/btrlog/objstore"
)

// Folder is where the files of one log go; see [InStore] and [InDirectory].
type Folder interface {
	fmt.Stringer
	// create is atomic and durable. It fails with fs.ErrExist, and read with fs.ErrNotExist.
	create(ctx context.Context, name string, body []byte) error
	read(ctx context.Context, name string) ([]byte, error)
	list(ctx context.Context, each func(name string)) error
	remove(ctx context.Context, name string) error
}

type inStore struct {
	store  objstore.Store
	prefix string
}

// InStore returns the objects whose keys have a prefix, such as "orders/". The store must keep
// conditional writes, which [objstore.Probe] checks.
func InStore(store objstore.Store, prefix string) Folder { return inStore{store, prefix} }

func (f inStore) String() string { return f.store.String() + "/" + f.prefix }

func (f inStore) create(ctx context.Context, name string, body []byte) error {
	_, err := f.store.Put(ctx, f.prefix+name, body, nil, objstore.IfAbsent())
	if errors.Is(err, objstore.ErrPrecondition) {
		return fs.ErrExist
	}
	return err
}

func (f inStore) read(ctx context.Context, name string) ([]byte, error) {
	body, _, err := objstore.ReadAll(ctx, f.store, f.prefix+name, math.MaxUint32)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, fs.ErrNotExist
	}
	return body, err
}

func (f inStore) list(ctx context.Context, each func(string)) error {
	for object, err := range objstore.All(ctx, f.store, f.prefix) {
		if err != nil {
			return err
		}
		each(strings.TrimPrefix(object.Key, f.prefix))
	}
	return nil
}

func (f inStore) remove(ctx context.Context, name string) error {
	return f.store.Delete(ctx, f.prefix+name)
}

type directory string

const unfinished = ".unfinished-"

// InDirectory returns plain files in a directory, which is created if need be. Its file system must
// have hard links. A file:// store would not do, because it wraps each object.
func InDirectory(path string) Folder { return directory(path) }

func (d directory) String() string { return string(d) }

func (d directory) path(name string) string { return filepath.Join(string(d), name) }

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

func makeDirectory(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(path) == path {
		return err
	}
	return errors.Join(makeDirectory(filepath.Dir(path)), os.MkdirAll(path, 0o777), syncPath(filepath.Dir(path)))
}

func (d directory) create(_ context.Context, name string, body []byte) error {
	temporary := d.path(unfinished + rand.Text())
	defer func() { _ = os.Remove(temporary) }() // list removes what is left
	err := makeDirectory(d.path(""))
	if err == nil {
		err = os.WriteFile(temporary, body, 0o666)
	}
	if err == nil {
		err = syncPath(temporary)
	}
	if err != nil {
		return err
	}
	// Sync even if the name exists: its writer may have died before it did.
	return errors.Join(os.Link(temporary, d.path(name)), syncPath(string(d)))
}

func (d directory) read(_ context.Context, name string) ([]byte, error) {
	return os.ReadFile(d.path(name))
}

func (d directory) list(ctx context.Context, each func(string)) error {
	entries, err := os.ReadDir(string(d))
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), unfinished) {
			each(entry.Name())
		} else if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > time.Hour {
			_ = d.remove(ctx, entry.Name()) // the next start tries again
		}
	}
	return err
}

func (d directory) remove(_ context.Context, name string) error { return os.Remove(d.path(name)) }

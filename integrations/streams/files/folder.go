package files

import (
	"cmp"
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

	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/objstore"
)

// Folder is where the files of one log go; see [InStore] and [InDirectory].
type Folder interface {
	fmt.Stringer
	// create is atomic and durable. It fails with fs.ErrExist, and read with fs.ErrNotExist.
	// It calls allowed as late as it can, and fails with its error.
	create(ctx context.Context, name string, body []byte, allowed func() error) error
	read(ctx context.Context, name string) ([]byte, error)
	// list yields the names that sort after one, in any order.
	list(ctx context.Context, after string, each func(name string)) error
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

func (f inStore) create(ctx context.Context, name string, body []byte, allowed func() error) error {
	if err := allowed(); err != nil {
		return err
	}
	_, err := objstore.Write(ctx, f.store, f.prefix+name, body, nil, objstore.IfAbsent())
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

func (f inStore) list(ctx context.Context, after string, each func(string)) error {
	for after = f.prefix + after; ; {
		page, err := f.store.List(ctx, f.prefix, after, 0)
		for _, object := range page.Objects {
			after = object.Key
			each(strings.TrimPrefix(after, f.prefix))
		}
		if err != nil || !page.More || len(page.Objects) == 0 {
			return err
		}
	}
}

func (f inStore) remove(ctx context.Context, name string) error {
	return f.store.Delete(ctx, f.prefix+name)
}

// directory is a Folder of plain files.
type directory string

// unfinished begins the name of a temporary file.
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

// makeDirectory creates a directory and its parents. It syncs the parent of each, or a power
// failure could take a new directory with all its files.
func makeDirectory(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) || filepath.Dir(path) == path {
		return err
	}
	parent := filepath.Dir(path)
	return errors.Join(makeDirectory(parent), os.MkdirAll(path, modeFor(path, 0o700)), syncPath(parent))
}

// create writes a temporary file before it asks. Whoever goes on to a later name removes that file
// first, in list. So the link of an exporter that was frozen meanwhile fails.
func (d directory) create(_ context.Context, name string, body []byte, allowed func() error) error {
	temporary := d.path(unfinished + name + "-" + rand.Text())
	defer func() { _ = os.Remove(temporary) }() // list removes what is left
	err := makeDirectory(d.path(""))
	if err == nil {
		err = writeSynced(temporary, body)
	}
	if err != nil {
		return err
	}
	// A listing is not atomic, and could miss both this name and the one that has replaced it.
	if _, err = os.Lstat(d.path(name)); err == nil {
		err = fs.ErrExist
	} else if err = allowed(); err == nil {
		err = os.Link(temporary, d.path(name)) // unlike a rename, it never replaces a file
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w; is a second exporter running?", export.ErrRetry, err)
	}
	// Sync even if the name exists: its writer may have died before it did.
	return cmp.Or(syncPath(string(d)), err)
}

func (d directory) read(_ context.Context, name string) ([]byte, error) {
	return os.ReadFile(d.path(name))
}

// list also removes the temporary files of earlier names, and any that are old.
func (d directory) list(ctx context.Context, after string, each func(string)) error {
	f, err := os.Open(string(d))
	if err != nil {
		return err
	}
	names, err := f.Readdirnames(0)
	for _, name := range names {
		target, temporary := strings.CutPrefix(name, unfinished)
		if !temporary && name > after {
			each(name)
		} else if temporary && (target < after || d.isOld(name)) {
			if failure := d.remove(ctx, name); !errors.Is(failure, fs.ErrNotExist) {
				err = cmp.Or(err, failure)
			}
		}
	}
	return errors.Join(err, f.Close())
}

func (d directory) isOld(name string) bool {
	info, err := os.Lstat(d.path(name))
	return err == nil && time.Since(info.ModTime()) > time.Hour
}

func (d directory) remove(_ context.Context, name string) error { return os.Remove(d.path(name)) }

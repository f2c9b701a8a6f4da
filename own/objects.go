package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/parallel"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

const (
	// Forever, as [Objects.Patience], repeats a request until its context ends.
	Forever time.Duration = math.MaxInt64
	// Once, as [Objects.Patience], never repeats a request.
	Once time.Duration = -1

	defaultPatience = time.Minute
	defaultTimeout  = time.Minute
	// maxDeletes limits the requests that one Sweep has in flight.
	maxDeletes = 8
)

// Objects is a folder beside a log, in the cluster's object store. A program keeps there what is
// too large for a record, such as its checkpoints. The folder is deleted with the log; see
// [DeleteLog]. Reading needs the right to read the log, writing the right to append, and removing
// the right to trim.
//
// Objects is a value, so a copy may get other settings. It is safe for concurrent use. Its errors
// match those of package objstore, and also [btrlog.ErrUnavailable] when the patience has run out.
type Objects struct {
	// Patience is how long a request is repeated after a failure that may pass. Zero means a
	// minute. It may also be [Forever] or [Once].
	Patience time.Duration
	// Timeout limits one attempt, and restarts while a large body moves. Zero means a minute.
	Timeout time.Duration
	// OutlastRefusals also repeats a request that the store has refused, as a quota or a policy
	// does. Set it once the program knows that its credentials are right.
	OutlastRefusals bool
	// Waiting, if not nil, learns of each failure after which a request is repeated. It gets nil
	// when the repeats end.
	Waiting func(error)

	store  objstore.Store
	root   string
	folder string
	log    btrlog.LogID
	keys   *btrlog.Reader // nil if the objects are stored as they are
}

// ObjectsOf returns a folder of a log. The folder's name says whose it is, so use the kind of the
// program. If the log is encrypted, so are its objects. Their names are not.
func ObjectsOf(client *btrlog.Client, log *btrlog.Reader, folder string) Objects {
	o := PlainObjects(client, log.ID(), folder)
	o.keys = log
	return o
}

// PlainObjects is like [ObjectsOf], but never encrypts. It is for objects that hold no data, or
// that the program encrypts itself. Neither folder sees the objects of the other.
func PlainObjects(client *btrlog.Client, log btrlog.LogID, folder string) Objects {
	store, root := client.ObjectStore()
	return Objects{store: store, root: root, folder: folder, log: log}
}

// Plain returns the folder of the same name that is not encrypted.
func (o Objects) Plain() Objects { return o.Of(o.log) }

// Of is like [Objects.Plain], for another log.
func (o Objects) Of(log btrlog.LogID) Objects {
	o.log = log
	o.keys = nil
	return o
}

var (
	// ownersFolders are those of BtrLog's own programs, without which their logs are of no use.
	ownersFolders = []string{"kafka", "mount", "pg"}
	// topFolders lie directly below the cluster's root, and have plain objects beside encrypted
	// ones.
	topFolders = append([]string{"mirror", "proofs"}, ownersFolders...)
)

// Key returns the key of an object in the store.
func (o Objects) Key(name string) string {
	switch {
	case slices.Contains(topFolders, o.folder):
		return fmt.Sprintf("%s%s/%v/%s", o.root, o.folder, o.log, name)
	case o.keys == nil:
		return fmt.Sprintf("%sobjects/%v/plain/%s", o.root, o.log, o.path(name))
	}
	// The key says that an object follows the log's encryption, so that a copy can encrypt it anew.
	return fmt.Sprintf("%sobjects/%v/data/%s", o.root, o.log, o.path(name))
}

// path returns the name to which an object's encryption is bound. The folder without a name is the
// parent of all folders but the top ones.
func (o Objects) path(name string) string {
	if o.folder == "" || slices.Contains(topFolders, o.folder) {
		return name
	}
	return o.folder + "/" + name
}

// String names the store.
func (o Objects) String() string { return fmt.Sprint(o.store) }

// passes reports whether the same request may succeed later.
func (o Objects) passes(err error) bool {
	refused := objstore.MayBeLifted(err) || errors.Is(err, objstore.ErrDenied)
	return objstore.Retryable(err) || errors.Is(err, objstore.ErrUnknown) || refused && o.OutlastRefusals
}

// errRaced makes repeat try again. Another program's write is no trouble of the store.
var errRaced = errors.New("another program keeps changing the object")

// repeat runs an idempotent request until it succeeds, fails for good, or the patience ends.
func (o Objects) repeat(ctx context.Context, request func(context.Context) error) error {
	reported := false
	defer func() {
		if reported {
			o.Waiting(nil)
		}
	}()

	var firstFailure time.Time
	pauses := retry.Backoff{First: 10 * time.Millisecond, Longest: time.Second}
	for {
		brief, cancel := objstore.WithStallTimeout(ctx, cmp.Or(o.Timeout, defaultTimeout))
		err := request(brief)
		cancel()
		raced := errors.Is(err, errRaced)
		if o.Patience == Once || !raced && !o.passes(err) {
			return err
		}

		if firstFailure.IsZero() {
			firstFailure = time.Now()
		}
		if o.Waiting != nil && !raced && ctx.Err() == nil {
			o.Waiting(err)
			reported = true
		}

		if time.Since(firstFailure) > cmp.Or(o.Patience, defaultPatience) {
			return fmt.Errorf("the object store is %w: %w", btrlog.ErrUnavailable, err)
		}
		if stopped := retry.Sleep(ctx, pauses.Next()); stopped != nil {
			return fmt.Errorf("the object store is %w (%w): %w", btrlog.ErrUnavailable, stopped, err)
		}
	}
}

// Version is one state of an object. The zero Version means that the object does not exist.
type Version struct{ etag string }

func (v Version) condition() objstore.Condition {
	if v.etag == "" {
		return objstore.IfAbsent()
	}
	return objstore.IfMatch(v.etag)
}

func (o Objects) encrypt(name string, body []byte) ([]byte, error) {
	if o.keys == nil {
		return body, nil
	}
	return o.keys.EncryptObject(o.path(name), body)
}

// Put stores an object, and replaces any of that name.
func (o Objects) Put(ctx context.Context, name string, body []byte) error {
	ctx = retry.HideCause(ctx)
	_, err := o.write(ctx, name, body, objstore.Always())
	return err
}

// Swap stores an object if it still has the given version, and returns the new one. Otherwise it
// fails with [objstore.ErrPrecondition], which it believes only after it has seen the object. After
// a lost reply, the other version may be this call's own.
func (o Objects) Swap(ctx context.Context, name string, body []byte, old Version) (Version, error) {
	ctx = retry.HideCause(ctx)
	return o.write(ctx, name, body, old.condition())
}

// Create stores an object unless it exists. It suits a name that only one content can have.
func (o Objects) Create(ctx context.Context, name string, body []byte) error {
	ctx = retry.HideCause(ctx)
	if _, err := o.Swap(ctx, name, body, Version{}); !errors.Is(err, objstore.ErrPrecondition) {
		return err
	}
	return nil
}

func (o Objects) write(ctx context.Context, name string, body []byte, when objstore.Condition) (Version, error) {
	stored, err := o.encrypt(name, body)
	if err != nil {
		return Version{}, err
	}
	var info objstore.Info
	err = o.repeat(ctx, func(ctx context.Context) (err error) {
		info, err = objstore.Write(ctx, o.store, o.Key(name), stored, nil, when)
		return err
	})
	return Version{etag: info.ETag}, err
}

// Get returns an object and its version. It fails with [objstore.ErrNotFound], with
// [objstore.ErrTooLarge] if more than maxBytes are stored, or like [btrlog.Reader.DecryptObject].
func (o Objects) Get(ctx context.Context, name string, maxBytes int64) (body []byte, v Version, err error) {
	ctx = retry.HideCause(ctx)
	err = o.repeat(ctx, func(ctx context.Context) (err error) {
		body, v, err = o.get(ctx, name, maxBytes)
		return err
	})
	return body, v, err
}

func (o Objects) get(ctx context.Context, name string, maxBytes int64) ([]byte, Version, error) {
	body, info, err := objstore.ReadAll(ctx, o.store, o.Key(name), maxBytes)
	if err == nil && o.keys != nil {
		body, err = o.keys.DecryptObject(o.path(name), body)
	}
	if err != nil {
		return nil, Version{}, err
	}
	return body, Version{etag: info.ETag}, nil
}

// Update changes a small object atomically. It calls change with the present content, or with an
// error for which [objstore.Lost] is true if the object is missing or damaged. If change returns
// nil for the new content, nothing is written.
//
// After a conflict or a lost reply, change is called again, perhaps on its own earlier result. Each
// new content should differ from all earlier ones, because some stores derive the version from it.
func (o Objects) Update(ctx context.Context, name string, change func(old []byte, lost error) ([]byte, error)) error {
	ctx = retry.HideCause(ctx)
	// Only the whole round is repeated. After a lost reply, just a new read tells whether the write
	// has happened.
	single := o
	single.Patience = Once

	return o.repeat(ctx, func(ctx context.Context) error {
		old, version, lost := o.get(ctx, name, objstore.MaxBodyBytes)
		if lost != nil && !objstore.Lost(lost) {
			return lost
		}

		// A failed read gives no version, and without one the swap could not replace the object.
		if errors.Is(lost, objstore.ErrDamaged) {
			info, err := o.store.Head(ctx, o.Key(name))
			if err != nil && !errors.Is(err, objstore.ErrNotFound) {
				return err
			}
			version = Version{etag: info.ETag}
		}

		body, err := change(old, lost)
		if err != nil || body == nil {
			return err
		}
		_, err = single.Swap(ctx, name, body, version)
		if errors.Is(err, objstore.ErrPrecondition) {
			return fmt.Errorf("%w: %w", errRaced, err)
		}
		return err
	})
}

// Stream passes a part of an object to read, as it is stored. If that fails in a way that may pass,
// it asks span again, so the caller can continue where it has stopped.
func (o Objects) Stream(
	ctx context.Context, name string, span func() objstore.Range, read func(io.Reader) error,
) error {
	ctx = retry.HideCause(ctx)
	return o.repeat(ctx, func(ctx context.Context) error {
		body, _, err := o.store.Get(ctx, o.Key(name), span())
		if err != nil {
			return err
		}
		defer func() { _ = body.Close() }() // read has seen any error
		return read(progressReader{Reader: body, ctx: ctx})
	})
}

// progressReader keeps the attempt of a Stream alive while its bytes arrive.
type progressReader struct {
	io.Reader
	ctx context.Context
}

func (r progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if n > 0 {
		objstore.Progress(r.ctx)
	}
	return n, err
}

// Size returns the stored size of an object. Unlike a listing, it never lags, and it fails with an
// [objstore.ColdError] if the object is in cold storage.
func (o Objects) Size(ctx context.Context, name string) (size int64, err error) {
	ctx = retry.HideCause(ctx)
	err = o.repeat(ctx, func(ctx context.Context) error {
		info, err := o.store.Head(ctx, o.Key(name))
		size = info.Size
		return cmp.Or(err, objstore.ColdRefusal(o.store, info))
	})
	return size, err
}

// Remove deletes an object. It is no error if there is none.
func (o Objects) Remove(ctx context.Context, name string) error {
	ctx = retry.HideCause(ctx)
	return o.repeat(ctx, func(ctx context.Context) error { return o.store.Delete(ctx, o.Key(name)) })
}

// Object is an entry of a listing. Its Size is the stored one.
type Object struct {
	Name string
	Size int64
	// MayBeCold means that only [Objects.Size] can tell whether the object can be read.
	MayBeCold bool
}

// List yields the objects whose names begin with a prefix, in order. An error ends it. Some stores
// leave out the newest objects; see [btrlog.Config.ListingLag].
func (o Objects) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	ctx = retry.HideCause(ctx)
	return func(yield func(Object, error) bool) {
		for info, err := range o.list(ctx, prefix) {
			if !yield(Object{Name: info.Key, Size: info.Size, MayBeCold: info.Cold != ""}, err) {
				return
			}
		}
	}
}

// list is List with all that the store says. Each Key is a name in the folder.
func (o Objects) list(ctx context.Context, prefix string) iter.Seq2[objstore.Info, error] {
	return func(yield func(objstore.Info, error) bool) {
		for info, err := range o.listKeys(ctx, o.Key(prefix)) {
			info.Key = strings.TrimPrefix(info.Key, o.Key(""))
			if !yield(info, err) {
				return
			}
		}
	}
}

// listKeys is like list, but its prefix and its results are keys of the store.
func (o Objects) listKeys(ctx context.Context, prefix string) iter.Seq2[objstore.Info, error] {
	return func(yield func(objstore.Info, error) bool) {
		page := objstore.Page{More: true}
		for after := ""; page.More; {
			err := o.repeat(ctx, func(ctx context.Context) (err error) {
				page, err = o.store.List(ctx, prefix, after, 0)
				return err
			})
			if err != nil {
				yield(objstore.Info{}, err)
				return
			}
			for _, info := range page.Objects {
				after = info.Key
				if !o.hides(info.Key) && !yield(info, nil) {
					return
				}
			}
		}
	}
}

// Sizes returns the stored size of each object that [Objects.List] finds, readable or not.
func (o Objects) Sizes(ctx context.Context) (map[string]int64, error) {
	ctx = retry.HideCause(ctx)
	sizes := map[string]int64{}
	for object, err := range o.List(ctx, "") {
		if err != nil {
			return nil, err
		}
		sizes[object.Name] = object.Size
	}
	return sizes, nil
}

// Empty reports whether [Objects.List] would find nothing.
func (o Objects) Empty(ctx context.Context) (empty bool, err error) {
	ctx = retry.HideCause(ctx)
	var first objstore.Page
	err = o.repeat(ctx, func(ctx context.Context) (err error) {
		first, err = o.store.List(ctx, o.Key(""), "", 1)
		return err
	})
	if err != nil || len(first.Objects) == 0 || !o.hides(first.Objects[0].Key) {
		return len(first.Objects) == 0, err
	}
	for _, err := range o.list(ctx, "") {
		return false, err
	}
	return true, nil
}

// Sweep deletes the objects with a prefix for which dead returns true, or all of them if dead is
// nil. It stops at the first failure, and returns how many objects it has listed.
func (o Objects) Sweep(ctx context.Context, prefix string, dead func(name string) bool) (listed int, _ error) {
	ctx = retry.HideCause(ctx)
	// The listing and dead run in this goroutine, so dead needs no lock.
	doomed := func(yield func(string, error) bool) {
		for object, err := range o.List(ctx, prefix) {
			if err != nil {
				yield("", err)
				return
			}
			listed++
			if (dead == nil || dead(object.Name)) && !yield(object.Name, nil) {
				return
			}
		}
	}
	err := parallel.Each(ctx, maxDeletes, doomed, o.Remove)
	return listed, err
}

package remote

import (
	"context"
	"errors"
	"sync"

	"github.com/btrlog/btrlog/objstore"
)

// Rights remembers what a store's credentials have been used for, so that new ones can be tried on
// the same work. A program that has only read therefore writes nothing in a trial, and one that is
// confined to a prefix stays there. The zero value is ready, and safe for concurrent use.
type Rights struct {
	mu   sync.Mutex
	used usage
}

// usage has the places of the requests, because a policy may differ from one folder to the next.
type usage struct {
	hasListed bool
	listed    string // the shortest prefix
	lastRead  string // a key
	read      folders
	written   folders
	removed   folders
}

// Listed notes a listing that has succeeded.
func (r *Rights) Listed(prefix string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.used.hasListed || len(prefix) < len(r.used.listed) {
		r.used.hasListed, r.used.listed = true, prefix
	}
}

// Read notes a Get that has succeeded.
func (r *Rights) Read(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used.lastRead = key
	r.used.read.add(key)
}

// Wrote notes a Put that has succeeded.
func (r *Rights) Wrote(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used.written.add(key)
}

// Removed notes a request that has needed the right to delete a key.
func (r *Rights) Removed(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used.removed.add(key)
}

// Try repeats each kind of request on a store that has other credentials, in the folders where the
// work has made it, and returns the first failure. It changes only scratch objects. Their keys stay
// the same, so trials leave at most one behind in a folder where they cannot delete.
func (r *Rights) Try(ctx context.Context, candidate objstore.Store) error {
	r.mu.Lock()
	used := r.used
	r.mu.Unlock()

	if isUnused := len(used.read)+len(used.written)+len(used.removed) == 0; used.hasListed || isUnused {
		if _, err := candidate.List(ctx, used.listed, "", 1); err != nil {
			return err
		}
	}
	// An older object may have another encryption key than a new one.
	if used.lastRead != "" {
		if err := tryRead(ctx, candidate, used.lastRead); err != nil {
			return err
		}
	}
	// A store checks the rights before it looks for the object, so these need not exist. They come
	// first, so that credentials which fail here leave nothing behind.
	for _, f := range used.removed {
		if err := candidate.Delete(ctx, f.scratch); err != nil {
			return err
		}
	}
	for _, f := range used.written {
		// A store also checks the rights before the condition.
		_, _, err := objstore.Create(ctx, candidate, f.scratch, []byte("trial"), nil)
		if err != nil {
			return err
		}
		if used.read.covers(f.scratch) {
			err = tryRead(ctx, candidate, f.scratch)
		}
		_ = candidate.Delete(ctx, f.scratch) // the work may not need that right here
		if err != nil {
			return err
		}
	}
	return nil
}

// tryRead accepts an object that has gone or changed since, because the store has then answered.
func tryRead(ctx context.Context, s objstore.Store, key string) error {
	body, _, err := s.Get(ctx, key, objstore.Range{Length: 1})
	if err == nil {
		return body.Close()
	}
	isEmpty := errors.Is(err, objstore.ErrInvalid)
	if isEmpty || objstore.Lost(err) || objstore.ColdClass(err) != "" {
		return nil
	}
	return err
}

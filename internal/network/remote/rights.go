package remote

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path"
	"strings"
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

type usage struct {
	hasListed  bool
	listed     string // the shortest prefix
	read       string // the latest key
	scratch    string // a key of the trials, in the highest folder that was written to
	hasRemoved bool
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
	r.used.read = key
}

// Wrote notes a Put that has succeeded.
func (r *Rights) Wrote(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.used.scratch == "" || strings.Count(key, "/") < strings.Count(r.used.scratch, "/") {
		// No record has such a name, and the readers of exported tables skip it.
		r.used.scratch = path.Join(path.Dir(key), ".probe-"+rand.Text())
	}
}

// Removed notes a request that has needed the right to delete.
func (r *Rights) Removed() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used.hasRemoved = true
}

// Try repeats each kind of request on a store that has other credentials, and returns the first
// failure. It changes only a scratch object. Its key stays the same, so trials of credentials that
// cannot delete leave at most that one behind.
func (r *Rights) Try(ctx context.Context, candidate objstore.Store) error {
	r.mu.Lock()
	used := r.used
	r.mu.Unlock()

	if used.hasListed || used == (usage{}) {
		if _, err := candidate.List(ctx, used.listed, "", 1); err != nil {
			return err
		}
	}
	// An older object may have another encryption key than a new one.
	if used.read != "" {
		if err := tryRead(ctx, candidate, used.read); err != nil {
			return err
		}
	}
	if used.scratch == "" {
		return nil
	}

	// A store checks the rights before the condition.
	_, _, err := objstore.Create(ctx, candidate, used.scratch, []byte("trial"), nil)
	if err != nil {
		return err
	}
	if used.read != "" {
		err = tryRead(ctx, candidate, used.scratch)
	}
	removal := candidate.Delete(ctx, used.scratch)
	if used.hasRemoved {
		return cmp.Or(err, removal)
	}
	return err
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

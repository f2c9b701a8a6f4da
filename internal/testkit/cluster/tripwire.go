package cluster

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/objstore"
)

// Tripwire is one actor's way to a store. It lets a test act at any one of that actor's requests.
// Each request has two moments: before its effect, and after it. They are counted from 1.
type Tripwire struct {
	objstore.Store

	mu      slowlock.Mutex
	moments int
	at      int
	trip    func()
	cut     atomic.Bool

	first *Tripwire // if not nil, it counts for this one; see Also
}

// Also returns the same actor's way to another store. Its requests count as those of w.
func (w *Tripwire) Also(store objstore.Store) *Tripwire {
	return &Tripwire{Store: store, first: w}
}

// Passed returns the number of moments so far.
func (w *Tripwire) Passed() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.moments
}

// Arm starts the count anew, and calls trip at the given moment. All requests wait for it.
func (w *Tripwire) Arm(moment int, trip func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.moments = 0
	w.at = moment
	w.trip = trip
}

// Disarm reports whether the moment has come.
func (w *Tripwire) Disarm() (tripped bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	tripped = w.at != 0 && w.moments >= w.at
	w.at = 0
	return tripped
}

// Cut makes the present request and all later ones fail for good, as if the actor had been killed.
func (w *Tripwire) Cut() { w.cut.Store(true) }

// pass counts a moment, and reports whether the actor has survived it.
func (w *Tripwire) pass() bool {
	if w.first != nil {
		return w.first.pass()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.moments++
	if w.moments == w.at {
		w.trip()
	}
	return !w.cut.Load()
}

var errKilled = errors.New("the actor was killed")

// Around makes a request between its two moments.
func (w *Tripwire) Around(op, key string, request func() error) error {
	if w.pass() {
		result := request()
		if w.pass() {
			return result
		}
	}
	return &objstore.Error{Store: w.String(), Op: op, Key: key, Kind: objstore.ErrInvalid, Err: errKilled}
}

// ListsPromptly declares that this store has no listing lag.
func (*Tripwire) ListsPromptly() {}

// Close leaves the store to the other actors.
func (*Tripwire) Close() error { return nil }

// Put implements objstore.Store.
func (w *Tripwire) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (info objstore.Info, err error) {
	err = w.Around("put", key, func() error {
		info, err = w.Store.Put(ctx, key, body, meta, cond)
		return err
	})
	return info, err
}

// Get implements objstore.Store.
func (w *Tripwire) Get(
	ctx context.Context, key string, r objstore.Range,
) (body io.ReadCloser, info objstore.Info, err error) {
	err = w.Around("get", key, func() error {
		body, info, err = w.Store.Get(ctx, key, r)
		return err
	})
	return body, info, err
}

// Head implements objstore.Store.
func (w *Tripwire) Head(ctx context.Context, key string) (info objstore.Info, err error) {
	err = w.Around("head", key, func() error {
		info, err = w.Store.Head(ctx, key)
		return err
	})
	return info, err
}

// List implements objstore.Store.
func (w *Tripwire) List(ctx context.Context, prefix, after string, limit int) (page objstore.Page, err error) {
	err = w.Around("list", prefix, func() error {
		page, err = w.Store.List(ctx, prefix, after, limit)
		return err
	})
	return page, err
}

// Delete implements objstore.Store.
func (w *Tripwire) Delete(ctx context.Context, key string) error {
	return w.Around("delete", key, func() error { return w.Store.Delete(ctx, key) })
}

// Package guest implements btrlog.h over the public client, without cgo. The header has the
// contracts and the meaning of all numbers. The host is the program that has loaded the library.
//
// A call passes through c/api.c and package exports, and arrives here as an [Op].
//
//  1. The host holds no pointer to an object, only a [Handle]. So a call after a close cannot
//     crash.
//  2. The host's memory is borrowed until the call returns. Only [Publish] keeps a pointer to it.
//  3. The host's signals are blocked while its thread is in Go. So [Call] returns after one slice
//     of time, and api.c comes back through [Resume] until the operation has ended.
//  4. The library never calls the host. [Submit] and [Watch] put events into a queue instead, whose
//     descriptor the host polls.
package guest

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog"
)

// Handle names an object for the host. Handles count up, so a closed one never becomes valid again.
type Handle uint64

// firstHandle is large, so that a descriptor or an LSN is not taken for a handle.
const firstHandle = 0x0b71 << 48

// object is a client, a writer, a reader, a cursor, a queue or a call in progress.
type object interface {
	base() *common
	// release is called once, after the handle has become invalid.
	release(ctx context.Context) error
}

// common is what all objects have. register sets handle and client, which then never change.
type common struct {
	handle Handle
	client *client               // the owner, or the client itself; nil for queues and calls
	waits  atomic.Pointer[waits] // replaced by each cancel
	closed atomic.Bool
	watch  atomic.Pointer[watch] // set at most once
}

// waits is the context of the calls on one handle between two cancellations.
type waits struct {
	context.Context
	cancel context.CancelFunc
}

func (c *common) base() *common { return c }

// cancel ends the waits in progress, and gives later ones a new context. That of a closed object
// has ended too.
func (c *common) cancel() {
	ctx, cancel := context.WithCancel(context.Background())
	if old := c.waits.Swap(&waits{Context: ctx, cancel: cancel}); old != nil {
		old.cancel()
	}
	if c.closed.Load() {
		cancel()
	}
}

var (
	// issued counts the handles so far, which tells a closed one from a number that never was one.
	issued atomic.Uint64
	// table is split, so that threads with one log each share no cache line.
	table [251]part
)

// part holds some of the open handles.
type part struct {
	sync.RWMutex
	objects map[Handle]object
	_       [32]byte // fills the cache line
}

func (h Handle) part() *part { return &table[h%Handle(len(table))] }

// register gives an object its handle. If the owner was closed meanwhile, so is the object.
func register(o object, owner *client) (Handle, error) {
	c := o.base()
	c.handle = Handle(firstHandle + issued.Add(1))
	c.client = owner
	c.cancel()
	p := c.handle.part()
	p.Lock()
	if p.objects == nil {
		p.objects = map[Handle]object{}
	}
	p.objects[c.handle] = o
	p.Unlock()
	if owner != nil {
		// The owner sets closed before it walks its children. So it finds this one, or the check
		// does.
		owner.children.Store(c.handle, nil)
		if owner.closed.Load() {
			discard(c.handle)
			return 0, errClosed
		}
	}
	return c.handle, nil
}

// find returns the object of an open handle, if it is of the wanted kind.
func find[T object](h Handle) (found T, err error) {
	p := h.part()
	p.RLock()
	o := p.objects[h]
	p.RUnlock()
	switch {
	case o != nil:
		return as[T](o)
	case h > firstHandle && uint64(h) <= firstHandle+issued.Load():
		return found, errClosed
	}
	return found, Refuse(btrlog.ErrInvalid, "%d is not a handle", h)
}

func as[T object](o object) (T, error) {
	found, ok := o.(T)
	if !ok {
		return found, errWrongKind
	}
	return found, nil
}

// closeObject releases an object. Of several racing calls, all but one fail.
func closeObject(ctx context.Context, o object) error {
	c := o.base()
	if c.closed.Swap(true) {
		return errClosed
	}
	p := c.handle.part()
	p.Lock()
	delete(p.objects, c.handle)
	p.Unlock()
	if c.client != nil {
		c.client.children.Delete(c.handle)
	}
	// Other waits end only after the release, so a Sync beside a close still sees its commit.
	defer c.cancel()
	return o.release(ctx)
}

// discard closes a handle without waiting, if it is open.
func discard(h Handle) {
	if o, err := find[object](h); err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), 0)
		defer cancel()
		Announce(closeObject(ctx, o))
	}
}

// Cancel implements btrlog_cancel.
func Cancel(h Handle) error {
	o, err := find[object](h)
	if err == nil {
		o.base().cancel()
	}
	return err
}

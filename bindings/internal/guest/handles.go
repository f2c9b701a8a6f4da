// Package guest implements btrlog.h over the public client, without cgo. The header has the
// contracts and the meaning of all numbers.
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

type common struct {
	handle Handle
	client *client // the owner, or the client itself; nil for queues and calls
	waits  atomic.Pointer[waits]
	closed atomic.Bool
	watch  atomic.Pointer[watch]
}

// waits is the context of the calls on one handle between two cancellations.
type waits struct {
	context.Context
	cancel context.CancelFunc
}

func (c *common) base() *common { return c }

func (c *common) cancel() {
	ctx, cancel := context.WithCancel(context.Background())
	if old := c.waits.Swap(&waits{ctx, cancel}); old != nil {
		old.cancel()
	}
	if c.closed.Load() {
		cancel()
	}
}

var (
	issued atomic.Uint64
	// table is split, so that threads with one log each share no cache line.
	table [251]part
)

type part struct {
	sync.RWMutex
	objects map[Handle]object
	_       [32]byte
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
		owner.children.Store(c.handle, nil)
		if owner.closed.Load() {
			discard(c.handle)
			return 0, errClosed
		}
	}
	return c.handle, nil
}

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

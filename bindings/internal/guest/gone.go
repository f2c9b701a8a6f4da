package guest

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/read"
)

// A record may be trimmed, discarded or deleted while it waits in a cursor, or in a batch that the
// host has taken. So Next asks the client before each batch. A host that keeps a batch compares one
// word before each record. If that has changed, it puts the rest back, and so comes to Next again.

// recalls is that word. All cursors share it, so that a close cannot free it under a reader. A
// needless change costs each cursor one more call, and no request.
var recalls recaller

type recaller struct {
	word atomic.Uint64
	due  atomic.Int64 // when the timer fires, counted from loaded; zero if it is not set

	mu    sync.Mutex
	timer *time.Timer
}

var loaded = time.Now()

// address stays valid, because Go neither moves nor frees a global variable.
func (r *recaller) address() uint64 { return uint64(uintptr(unsafe.Pointer(&r.word))) }

// now recalls all batches.
func (r *recaller) now() { r.word.Add(1) }

// within recalls all batches after the given time at the latest.
func (r *recaller) within(d time.Duration) {
	at := int64(time.Since(loaded) + d)
	inTime := func() bool {
		due := r.due.Load()
		return due != 0 && due <= at
	}
	if inTime() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if inTime() {
		return
	}
	r.due.Store(at)
	if r.timer == nil {
		r.timer = time.AfterFunc(d, r.fire)
	} else {
		r.timer.Reset(d)
	}
}

// fire changes the word last, because whoever has found the timer set relies on that change.
func (r *recaller) fire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.due.Store(0)
	r.now()
}

// renewEvery is short enough for the log's metadata never to get too old.
const renewEvery = 250 * time.Millisecond

// checks is a cursor's state for this file. The cursor's mu guards it.
type checks struct {
	seeksOldest bool   // it begins with the oldest record, and the host has not got one yet
	deciding    bool   // a goroutine runs decide
	gone        uint64 // the LSN at which decide has ended the cursor, or zero

	owed     bool // the last Next had a record, but no permit for it
	renewing bool // a timer will run renew
	polled   bool // the host has left an owed record lying, so it does not wait for records
}

// check asks for a permit for the head, which must exist. If there is none, the host hears of the
// decision later.
func (c *cursor) check() (read.Permit, bool) {
	head := *c.head()
	permit, granted := c.holder.Check(head.LSN, head.seen)
	if !granted && !c.deciding {
		c.deciding = true
		go c.decide(head)
	}
	return permit, granted
}

// decide waits for the client's verdict on a record, and ends the cursor there if it is gone.
func (c *cursor) decide(record held) {
	err := c.admit(record)
	c.mu.Lock()
	c.deciding = false
	// If the host has put records back meanwhile, those come first, and this one gets another turn.
	if head := c.head(); err != nil && head != nil && head.LSN == record.LSN && !c.skip(err) {
		c.gone = record.LSN
		c.cut(err)
	}
	if !c.renewing {
		c.renewing = true
		time.AfterFunc(renewEvery, c.renew)
	}
	c.changed.Broadcast()
	c.mu.Unlock()
	c.notify(Event{Kind: readable})
}

// renew keeps the metadata recent for a host that only polls now and then. Each of its calls would
// otherwise find the metadata too old again, and it would never get a record.
func (c *cursor) renew() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.polled = c.polled || c.owed && !c.deciding
	head := c.head()
	c.renewing = c.polled && (head != nil || c.err == nil)
	if !c.renewing {
		return
	}
	if head != nil {
		c.check()
	}
	time.AfterFunc(renewEvery, c.renew)
}

// skip drops the records that an error names, if they lie before the start of the cursor.
func (c *cursor) skip(err error) bool {
	if !c.seeksOldest || !is(err, btrlog.ErrTrimmed) {
		return false
	}
	last := uint64(Details(err).To)
	for _, s := range []*shelf{&c.front, &c.back} {
		if s.records = slices.DeleteFunc(s.records, func(r held) bool { return r.LSN <= last }); len(s.records) == 0 {
			s.empty()
		}
	}
	return true
}

// cut puts an error in place of all that the host has not taken.
func (c *cursor) cut(err error) {
	c.front.records = c.front.records[:c.taken]
	c.back = shelf{}
	c.err = err
	c.stop()
	c.changed.Broadcast()
}

// putBack implements BTRLOG_OP_PUT_BACK. A host that was interrupted may repeat it.
func (c *cursor) putBack(lsn uint64) error {
	c.mu.Lock()
	at := slices.IndexFunc(c.front.records, func(r held) bool { return r.LSN == lsn })
	known := at >= 0 && at <= c.taken
	if known {
		c.taken = at
		c.changed.Broadcast()
	}
	repeated := lsn != 0 && lsn == c.gone
	c.mu.Unlock()
	if !known && !repeated {
		return Refuse(btrlog.ErrInvalid, "LSN %d is not among the records of the last btrlog_next", lsn)
	}
	c.notify(Event{Kind: readable})
	return nil
}

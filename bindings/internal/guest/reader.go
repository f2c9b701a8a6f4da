package guest

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
	"time"
	"unsafe"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/read"
	"github.com/btrlog/btrlog/own"
)

// newHomePatience covers a few looks for a move.
const newHomePatience = 5 * time.Second

type reader struct {
	common
	*btrlog.Reader
	home *btrlog.Client
	stay stay
}

func (r *reader) release(context.Context) error {
	r.stay.leave()
	return nil
}

func (r *reader) perform(ctx context.Context, op *Op) (Result, error) {
	if moved := r.stay.moved.Load(); moved != nil && op.Code != opState {
		return Result{}, moved
	}
	result, err := r.performAtHome(ctx, op)
	return result, r.stay.explain(r.orMoved(ctx, err))
}

// orMoved names the new home in place of a stale copy. The former home becomes such a copy before
// the look for a move finds the new one.
func (r *reader) orMoved(ctx context.Context, err error) error {
	if !errors.Is(err, btrlog.ErrStaleCopy) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, newHomePatience)
	defer cancel()
	return cmp.Or(own.AwaitLoss(ctx, r.home, r.Name()), err)
}

func (r *reader) performAtHome(ctx context.Context, op *Op) (Result, error) {
	switch op.Code {
	case opClusterTime:
		now, err := r.home.ClusterTime(ctx)
		return number(now.UnixNano(), err)
	case opRead:
		data, err := r.Read(ctx, btrlog.LSN(op.Number), []byte{})
		return Result{Bytes: data}, err
	case opTail:
		return r.tail(ctx, op)
	case opArchived:
		return number(r.Archived(ctx))
	case opSeek:
		return number(r.Seek(ctx, btrlog.Position(op.Number)))
	case opWriterSilence:
		return number(r.WriterSilence(ctx))
	case opState:
		return describeReader(r.Reader), nil
	}
	return Result{}, errWrongKind
}

// ScanMode is a btrlog_scan_mode.
type ScanMode int

const (
	scan ScanMode = iota
	follow
	stored
	backward
)

// Record is a btrlog_record.
type Record struct {
	LSN, Epoch, Position uint64
	Data, Size           uintptr
}

// aheadBytes and aheadRecords stop a cursor from reading ahead, until the host has taken the
// records before these.
const aheadBytes, aheadRecords = 256 << 10, 4096

// held is a record that a cursor has read ahead. Its Data is an offset in that of its shelf.
type held struct {
	Record
	seen int64 // see read.Holder
}

type shelf struct {
	records []held
	data    []byte
}

func (s *shelf) empty() { s.records, s.data = s.records[:0], s.data[:0] }

// cursor lets the host pull records from an iterator. A goroutine runs fill, and Next copies from
// what it has read ahead, unless that is gone by then; see gone.go. mu guards the fields below it.
type cursor struct {
	common
	stop    context.CancelFunc // ends the iteration
	explain func(error) error
	holder  read.Holder
	admit   func(held) error // may wait, until the cursor is closed
	end     context.CancelFunc

	mu      sync.Mutex
	changed sync.Cond // wakes the goroutine when there is room, and the host when there is a record
	// Next takes from the front while fill adds to the back. So the host's last batch is still in
	// the front, and can be put back.
	front, back shelf
	taken       int   // the records of the front that the host has
	err         error // follows the records
	checks
}

// Scan implements btrlog_scan.
func Scan(h Handle, from, to uint64, mode ScanMode) (Handle, error) {
	r, err := find[*reader](h)
	if err != nil {
		return 0, err
	}
	if mode < scan || mode > backward || mode == follow && to != 0 {
		return 0, Refuse(btrlog.ErrInvalid, "a scan cannot have mode %d and end at %d", mode, to)
	}
	open, end := context.WithCancel(context.Background())
	ctx, stop := context.WithCancel(open)
	c := &cursor{stop: stop, end: end, explain: func(err error) error { return r.orMoved(ctx, err) }}
	c.admit = func(h held) error { return c.holder.Admit(open, h.LSN, h.seen) }
	c.seeksOldest = from == 0 && mode != backward
	c.changed.L = &c.mu
	ctx = c.holder.Attach(ctx)
	if r.home.Cluster().Name != "" { // a cursor may outlive its reader
		go func() {
			if moved := own.AwaitLoss(ctx, r.home, r.Name()); moved != nil {
				c.add(btrlog.Record{}, moved)
				stop()
			}
		}()
	}
	switch mode {
	case scan:
		go c.fill(r.Scan(ctx, btrlog.LSN(from), btrlog.LSN(to)))
	case follow:
		go c.fill(r.Follow(ctx, btrlog.LSN(from)))
	case stored:
		go c.fill(r.ScanStored(ctx, btrlog.LSN(from), btrlog.LSN(to)))
	case backward:
		go c.fill(r.ScanBackward(ctx, btrlog.LSN(from), btrlog.LSN(to)))
	}
	return register(c, r.client)
}

func (c *cursor) fill(records iter.Seq2[btrlog.Record, error]) {
	defer c.stop()
	for again := true; again; {
		again = c.iterate(records)
	}
}

// iterate reports whether the iteration must begin anew, because a trim has overtaken it before the
// host has got its oldest record.
func (c *cursor) iterate(records iter.Seq2[btrlog.Record, error]) (again bool) {
	begun := false
	for r, err := range records {
		if err != nil {
			c.mu.Lock()
			again = begun && c.skip(err)
			c.mu.Unlock()
			if again {
				return true
			}
			err = c.explain(err)
		}
		if !c.add(r, err) {
			return false
		}
		begun = true
	}
	c.add(btrlog.Record{}, errEnd)
	return false
}

// add adds a record or the final error, and reports whether more may follow. A record waits for
// room. The first error stays.
func (c *cursor) add(r btrlog.Record, err error) (more bool) {
	c.mu.Lock()
	for err == nil && c.err == nil && (len(c.back.data) >= aheadBytes || len(c.back.records) >= aheadRecords) {
		c.changed.Wait()
	}
	news := c.head() == nil && c.err == nil
	if c.err == nil {
		c.err = err
	}
	more = c.err == nil
	if more {
		c.back.records = append(c.back.records, held{seen: c.holder.Seen(), Record: Record{
			LSN: uint64(r.LSN), Epoch: uint64(r.Epoch), Position: uint64(r.Position),
			Data: uintptr(len(c.back.data)), Size: uintptr(len(r.Data)),
		}})
		c.back.data = append(c.back.data, r.Data...)
	}
	c.changed.Broadcast()
	c.mu.Unlock()
	if news {
		c.notify(Event{Kind: readable})
	}
	return more
}

// head returns the record that the host gets next, or nil.
func (c *cursor) head() *held {
	switch {
	case c.taken < len(c.front.records):
		return &c.front.records[c.taken]
	case len(c.back.records) > 0:
		return &c.back.records[0]
	}
	return nil
}

// ready reports whether Next would return something.
func (c *cursor) ready() bool {
	if c.head() == nil {
		return c.err != nil
	}
	_, granted := c.check()
	return granted
}

func (c *cursor) watched() { c.notify(Event{Kind: readable}) }

func (c *cursor) release(context.Context) error {
	c.mu.Lock()
	c.cut(errClosed)
	c.mu.Unlock()
	c.end()
	return nil
}

func (c *cursor) perform(ctx context.Context, op *Op) (Result, error) {
	switch op.Code {
	case opAwait:
		return c.await(ctx)
	case opRecalls:
		return Result{Number: recalls.address()}, nil
	case opPutBack:
		return Result{}, c.putBack(op.Number)
	}
	return Result{}, errWrongKind
}

// await waits until Next would return something, and then gives the number 1. A timeout is no
// error, and gives 0.
func (c *cursor) await(ctx context.Context) (Result, error) {
	// A condition cannot wait for a context, so the context's end wakes it.
	stop := context.AfterFunc(ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.changed.Broadcast()
	})
	defer stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	for !c.ready() {
		switch ctx.Err() {
		case context.Canceled:
			return Result{}, interrupted("next", ctx.Err())
		case context.DeadlineExceeded:
			return Result{}, nil
		}
		c.changed.Wait()
	}
	return Result{Number: 1}, nil
}

// Next implements btrlog_next without a wait. There must be room for one record.
func Next(h Handle, buffer []byte, records []Record) (n int, err error) {
	c, err := find[*cursor](h)
	if err != nil {
		return 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.head() == nil {
		return 0, c.err
	}
	permit, granted := c.check()
	c.owed = !granted
	if !granted {
		return 0, nil
	}
	if c.taken == len(c.front.records) {
		c.front, c.back, c.taken = c.back, c.front, 0
		c.back.empty()
		c.changed.Broadcast()
	}
	left := c.front.records[c.taken:]
	for _, r := range left {
		permitted := permit.From <= r.LSN && r.LSN <= permit.To && r.seen >= left[0].seen
		if n == len(records) || int(r.Size) > len(buffer) || !permitted {
			break
		}
		records[n] = r.Record
		records[n].Data = uintptr(unsafe.Pointer(unsafe.SliceData(buffer)))
		copy(buffer, c.front.data[r.Data:][:r.Size])
		buffer = buffer[r.Size:]
		n++
	}
	if n == 0 {
		records[0] = Record{Size: left[0].Size} // the host learns how much it needs
		return 0, errShort
	}
	c.taken += n
	c.seeksOldest = false
	recalls.within(permit.Lasts)
	return n, nil
}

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

// aheadBytes and aheadRecords stop a cursor from reading ahead, until the host has taken
// everything.
const aheadBytes, aheadRecords = 256 << 10, 4096

// cursor lets the host pull records from an iterator. A goroutine runs fill, and Next copies from
// what it has read ahead. mu guards the fields below it.
type cursor struct {
	common
	stop    context.CancelFunc
	explain func(error) error

	mu      sync.Mutex
	changed sync.Cond // wakes the goroutine when there is room, and the host when there is a record
	records []Record  // Data is an offset in data
	data    []byte
	taken   int   // the records at the front that the host has
	err     error // follows the records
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
	ctx, stop := context.WithCancel(context.Background())
	c := &cursor{stop: stop, explain: func(err error) error { return r.orMoved(ctx, err) }}
	c.changed.L = &c.mu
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
	for r, err := range records {
		if err != nil {
			err = c.explain(err)
		}
		if !c.add(r, err) {
			return
		}
	}
	c.add(btrlog.Record{}, errEnd)
}

// add adds a record or the final error, and reports whether more may follow. A record waits for
// room. The first error stays.
func (c *cursor) add(r btrlog.Record, err error) (more bool) {
	c.mu.Lock()
	for err == nil && c.err == nil && (len(c.data) >= aheadBytes || len(c.records) >= aheadRecords) {
		c.changed.Wait()
	}
	news := !c.ready()
	if c.err == nil {
		c.err = err
	}
	more = c.err == nil
	if more {
		c.records = append(c.records, Record{
			LSN: uint64(r.LSN), Epoch: uint64(r.Epoch), Position: uint64(r.Position),
			Data: uintptr(len(c.data)), Size: uintptr(len(r.Data)),
		})
		c.data = append(c.data, r.Data...)
	}
	c.changed.Broadcast()
	c.mu.Unlock()
	if news {
		c.notify(Event{Kind: readable})
	}
	return more
}

func (c *cursor) ready() bool { return len(c.records) > 0 || c.err != nil }

func (c *cursor) watched() { c.notify(Event{Kind: readable}) }

func (c *cursor) release(context.Context) error {
	c.add(btrlog.Record{}, errClosed)
	c.stop()
	return nil
}

// perform waits until Next would return something, and then gives the number 1. A timeout is no
// error, and gives 0.
func (c *cursor) perform(ctx context.Context, op *Op) (Result, error) {
	if op.Code != opAwait {
		return Result{}, errWrongKind
	}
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
	if len(c.records) == 0 {
		return 0, c.err
	}
	for _, r := range c.records[c.taken:] {
		if n == len(records) || int(r.Size) > len(buffer) {
			break
		}
		records[n] = r
		records[n].Data = uintptr(unsafe.Pointer(unsafe.SliceData(buffer)))
		copy(buffer, c.data[r.Data:][:r.Size])
		buffer = buffer[r.Size:]
		n++
	}
	if n == 0 {
		records[0] = Record{Size: c.records[c.taken].Size} // the host learns how much it needs
		return 0, errShort
	}
	c.taken += n
	if c.taken == len(c.records) {
		c.records = c.records[:0]
		c.data = c.data[:0]
		c.taken = 0
		c.changed.Broadcast()
	}
	return n, nil
}

package shard

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// backwards is a queue that finishes its newest write first, and only when told to or waited for.
type backwards struct {
	held     []func() vfs.Result
	finished []vfs.Result
}

func (q *backwards) Start(slot int, f vfs.File, p []byte, off int64) {
	q.held = append(q.held, func() vfs.Result {
		_, err := f.WriteAt(p, off)
		return vfs.Result{Slot: slot, Err: err}
	})
}

func (q *backwards) finish() {
	last := len(q.held) - 1
	q.held, q.finished = q.held[:last], append(q.finished, q.held[last]())
}

func (q *backwards) Next(wait bool) (r vfs.Result, ok bool) {
	if wait && len(q.finished) == 0 {
		q.finish()
	}
	if ok = len(q.finished) > 0; ok {
		r = q.finished[0]
		q.finished = q.finished[1:]
	}
	return r, ok
}

func (q *backwards) Close() error { return nil }

// overlapping returns a shard with the appends of LSN 1 and 2 in flight. Only the second is
// written.
func overlapping(t *testing.T) (c *Core, disk *vfs.Mem, w *writer, first *protocol.Append) {
	disk = vfs.NewMem(vfs.MemOptions{})
	w = newWriter(testLog)
	q := new(backwards)
	c = open(t, disk, lst.Direct)
	c.Overlap(q)
	do(t, c, w.open(1), w.activate(1, 1))
	first = w.append(1, 100)
	startBatch(t, c, first)
	startBatch(t, c, w.append(1, 100))
	q.finish()
	return c, disk, w, first
}

func startBatch(t *testing.T, c *Core, m protocol.Request) {
	t.Helper()
	c.Step(1, 5, m)
	if !c.Start() {
		t.Fatalf("a batch with %T does not overlap", m)
	}
}

func TestRepliesWaitForEveryEarlierWrite(t *testing.T) {
	c, _, w, _ := overlapping(t)
	startBatch(t, c, &protocol.Read{Log: testLog, Req: 1})
	startBatch(t, c, w.append(1, 100))
	if a, ok, err := c.Landed(false); ok || err != nil {
		t.Fatalf("replies %+v before the first write, %v", a, err)
	}
	var got []protocol.LSN
	for c.InFlight() > 0 {
		a, _, err := c.Landed(true)
		if err != nil {
			t.Fatal(err)
		}
		if len(a.Replies) == 1 {
			got = append(got, 0)
		} else {
			got = append(got, wantAck(t, a, protocol.StatusOK).Last)
		}
	}
	if s := c.Stats(); !slices.Equal(got, []protocol.LSN{1, 2, 0, 3}) || s.Overlapped != 2 {
		t.Fatalf("replies in the order %v; %+v", got, s)
	}
}

func TestDuplicateOfARecordInFlightIsCompared(t *testing.T) {
	for _, want := range []protocol.Status{protocol.StatusOK, protocol.StatusConflict} {
		c, disk, _, first := overlapping(t)
		if want == protocol.StatusConflict {
			first.Block[len(first.Block)-1]++
		}
		startBatch(t, c, first)
		var last Answers
		for c.InFlight() > 0 {
			last, _, _ = c.Landed(true)
		}
		wantAck(t, last, want)
		if l, _ := open(t, disk.Crash(), lst.Direct).Log(testLog); l.Highest != 2 {
			t.Fatalf("after a power cut: %+v", l)
		}
	}
}

func TestPromiseIsNeverInFlight(t *testing.T) {
	c, _, w, _ := overlapping(t)
	c.Step(1, 5, w.open(2))
	if flying := c.Store().Stats().InFlight; flying > 0 || c.Start() {
		t.Fatalf("an open overlaps with %d writes", flying)
	}
}

func TestNoReplyFollowsAFailedWrite(t *testing.T) {
	c, disk, w, _ := overlapping(t)
	disk.Inject(vfs.Fault{Ops: vfs.OpWrite, Times: 1, Err: syscall.ENOSPC})
	for range 2 {
		if a, ok, err := c.Landed(true); ok || !errors.Is(err, ErrStopped) {
			t.Fatalf("replies %+v, %v", a, err)
		}
	}
	c.Step(1, 5, w.append(1, 100))
	if _, err := c.Commit(1); !errors.Is(err, ErrStopped) || !errors.Is(c.EndOverlap(), syscall.ENOSPC) {
		t.Fatalf("commit: %v", err)
	}
}

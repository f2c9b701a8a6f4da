package shard

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

const (
	smallReserve = 512 << 10
	recordBytes  = 4000
)

// smallShard returns a shard with a small budget, and the writer of a log that has a peer.
func smallShard(t *testing.T) (*Core, *writer) {
	t.Helper()
	opt := options(vfs.NewMem(vfs.MemOptions{Seed: 8}), lst.Direct)
	opt.SegmentBytes, opt.MaxRecordBytes = smallReserve/2, 32<<10
	opt.DiskBudgetBytes, opt.ReserveBytes = 4*opt.SegmentBytes, smallReserve
	c, _, err := Open(testDir, opt, testInc, protocol.Rules{}, 1)
	if err != nil {
		t.Fatal(err)
	}
	w := newWriter(testLog)
	w.set.Peers = []protocol.Incarnation{testInc, testInc + 1}
	wantAck(t, do(t, c, w.open(1), w.activate(1, 1)), protocol.StatusOK)
	return c, w
}

// fillUp appends to another log until the shard is full.
func fillUp(t *testing.T, c *Core) {
	t.Helper()
	w := newWriter(testLog + 1)
	do(t, c, w.open(1), w.activate(1, 1))
	for !c.Stats().Full {
		if do(t, c, w.append(1, recordBytes)); w.next > 400 {
			t.Fatal("the budget is not kept")
		}
	}
}

// sendCopy offers the record of m as the opener of epoch 2 does, and reports whether it is stored.
func sendCopy(t *testing.T, c *Core, m *protocol.Append) bool {
	m.Kind, m.Epoch = protocol.AppendCopy, 2
	return do(t, c, m).Acks[0].Ack.Status == protocol.StatusOK
}

// sendFromPeer offers the record of m in a peer's reply, and reports whether it is stored.
func sendFromPeer(t *testing.T, c *Core, m *protocol.Append) bool {
	rec := protocol.Record{LSN: m.First, Label: 1, SegStart: m.SegStart, SegOff: m.SegOff,
		Data: payload(testLog, 1, m.First, recordBytes)}
	n := c.Repair(1, &protocol.ReadReply{Log: testLog, Incarnation: testInc + 1, Activated: 1, CLSN: m.First,
		Records: []protocol.Record{rec}})
	commit(t, c)
	return n == 1
}

// R15: a full shard stores the records that it needs to go on archiving, but no other copies. It
// leaves enough of its reserve for takeovers.
func TestFullShardFillsGaps(t *testing.T) {
	const missing = 200 // more records than the reserve holds
	for _, test := range []struct {
		name          string
		damaged, hole bool
		send          func(*testing.T, *Core, *protocol.Append) bool
	}{
		{name: "copy of a damaged record", damaged: true, send: sendCopy},
		{name: "damaged record from a peer", damaged: true, send: sendFromPeer},
		{name: "copy into a hole", hole: true, send: sendCopy},
		{name: "copy that unblocks nothing", send: sendCopy},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, w := smallShard(t)
			source := *w
			w.append(missing, recordBytes) // never arrives
			if test.hole {
				wantAck(t, do(t, c, w.append(1, recordBytes)), protocol.StatusOK)
			}
			if test.damaged {
				c.machine.RestoreDamage(testLog, protocol.Range{From: 1, To: missing})
			}
			do(t, c, &protocol.Watermark{Log: testLog, Epoch: 1, Incarnation: testInc, CLSN: w.next - 1})
			fillUp(t, c)
			do(t, c, w.open(2))

			stored := 0
			for stored < missing && test.send(t, c, source.append(1, recordBytes)) {
				stored++
			}
			if gap := test.damaged || test.hole; gap != (stored > 0) || stored*recordBytes > smallReserve/2 {
				t.Fatalf("the full shard stored %d records; the log has a gap: %v", stored, gap)
			}
			if got := len(read(t, c, testLog, 1, missing, 1<<20).Records); got != stored {
				t.Fatalf("%d of %d stored records are readable", got, stored)
			}
			w.epoch, w.seg, w.off = 2, w.next, 0
			for range w.set.Window {
				m := w.append(1, recordBytes)
				m.Kind = protocol.AppendRepair
				wantAck(t, do(t, c, m), protocol.StatusOK)
			}
			wantAck(t, do(t, c, w.activate(2, w.next), w.append(1, 100)), protocol.StatusNoSpace)
		})
	}
}

// If a log has moved to other nodes, only the archive shows what became of its uncommitted tail.
func TestFullShardListsTheArchiveForAnUncommittedTail(t *testing.T) {
	c, w := smallShard(t)
	listed := func() bool { // as the driver does, which looks only at touched logs
		var logs []protocol.LogID
		c.Touched(func(log protocol.LogID) {
			c.BehindOf(log, func(log protocol.LogID, _ protocol.LSN, _ bool) { logs = append(logs, log) })
		})
		return slices.Contains(logs, testLog)
	}
	wantAck(t, do(t, c, w.append(2, 100)), protocol.StatusOK)
	if listed() {
		t.Fatal("a shard with free space lists the archive")
	}
	fillUp(t, c)
	if !listed() {
		t.Fatal("a full shard does not list the archive")
	}
	c.Archived(1, testLog, []protocol.ArchivedObject{{Label: 2, First: 1, Last: 2, CLSN: 2}})
	commit(t, c)
	if listed() {
		t.Fatal("the shard still lists the archive, which now covers the tail")
	}
}

// An idle shard that seemed to have space would let the operator stop another node of its logs.
func TestRestartedShardKnowsThatItIsFull(t *testing.T) {
	opt := options(vfs.NewMem(vfs.MemOptions{Seed: 8}), lst.Direct)
	opt.SegmentBytes = smallReserve / 2
	opt.MaxRecordBytes = 32 << 10
	opt.DiskBudgetBytes = 4 * opt.SegmentBytes
	reopen := func() *Core {
		c, _, err := Open(testDir, opt, testInc, protocol.Rules{}, 1)
		if err != nil {
			t.Fatal(err)
		}
		c.Relieve(protocol.Millisecond, false)
		commit(t, c)
		return c
	}
	c := reopen()
	fillUp(t, c)
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if c = reopen(); !c.Stats().Full {
		t.Errorf("the shard must report that it is full before any append arrives: %+v", c.store.Room())
	}
}

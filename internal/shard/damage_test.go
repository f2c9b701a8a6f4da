package shard

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// reopen opens a store that may have lost something.
func reopen(t *testing.T, disk *vfs.Mem, loss uint32) (*Core, lst.RecoveryReport) {
	t.Helper()
	opt := options(disk, lst.Direct)
	opt.Salvage = true
	c, report, err := Reopen(testDir, opt, testInc, loss, protocol.Rules{}, 1)
	if err != nil {
		t.Fatal(err)
	}
	return c, report
}

func openReply(t *testing.T, c *Core, w *writer, e protocol.Epoch) *protocol.OpenReply {
	t.Helper()
	return do(t, c, w.open(e)).Replies[0].Msg.(*protocol.OpenReply)
}

func recorded(w *writer, epoch protocol.Epoch) protocol.Recorded {
	last := w.hist.Last()
	s := w.set
	s.Peers, s.Qw = []protocol.Incarnation{testInc, testInc + 1, testInc + 2}, 2
	return protocol.Recorded{Epoch: epoch, Installed: &protocol.Activate{Log: w.log, Epoch: last.Epoch,
		Start: last.Start, B: last.Start - 1, History: w.hist, Settings: s}}
}

// A shard whose only segment file is gone takes part in nothing until it has read what it promised.
// Then it answers "unknown" for all that it may have held, also after restarts, and the records
// that other nodes send are on its disk.
func TestLostStoreIsUnknownAndRepaired(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 21})
	c := open(t, disk, lst.Direct)
	w := start(t, c)
	sent := w.append(3, 100)
	wantAck(t, do(t, c, sent), protocol.StatusOK)
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := disk.List(testDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if name != "LOCK" {
			if err := disk.Remove(testDir + "/" + name); err != nil {
				t.Fatal(err)
			}
		}
	}
	c, report := reopen(t, disk, 0)
	loss := c.Loss()
	if loss == 0 || len(report.Losses) == 0 && !report.Created {
		t.Fatalf("loss %d, report %+v", loss, report)
	}
	if r := openReply(t, c, w, 5); r.Status != protocol.StatusUnavailable {
		t.Fatalf("an open before the record was read: %v", r.Status)
	}
	if wants := c.Wants(1, 9); len(wants) != 1 || !wants[0].Record || wants[0].Log != testLog {
		t.Fatalf("wants %+v", wants)
	}
	c.Recorded(testLog, recorded(w, 5))
	commit(t, c)
	if r := openReply(t, c, w, 4); r.Status != protocol.StatusFenced || r.Promised != 5 {
		t.Fatalf("an open below what the record says: %v, promised %d", r.Status, r.Promised)
	}
	if r := openReply(t, c, w, 5); r.Status != protocol.StatusUnavailable {
		t.Fatalf("an open that may have counted on what is lost: %v", r.Status)
	}
	for range 2 {
		disk = disk.Crash()
		if c, _ = reopen(t, disk, loss); c.Loss() != loss {
			t.Fatalf("loss %d became %d without another one", loss, c.Loss())
		}
		r := openReply(t, c, w, 6)
		if r.Status != protocol.StatusOK || len(r.Held) != 0 ||
			fmt.Sprint(r.Damaged) != fmt.Sprint([]protocol.Range{{From: 1, To: protocol.MaxLSN}}) {
			t.Fatalf("after the loss: %+v", r)
		}
	}
	reply := &protocol.ReadReply{Log: testLog, Incarnation: testInc + 1, Activated: w.epoch, CLSN: 2, Highest: 3,
		Through: 2}
	off := uint64(0)
	for lsn := protocol.LSN(1); lsn <= 3; lsn++ {
		data := payload(testLog, 1, lsn, 100)
		reply.Records = append(reply.Records, protocol.Record{LSN: lsn, Label: 1, SegStart: 1, SegOff: off, Data: data})
		off += uint64(protocol.EncodedSize(len(data)))
	}
	if n := c.Repair(1, reply); n != 2 {
		t.Fatalf("%d records stored, two are committed", n)
	}
	commit(t, c)
	c, _ = reopen(t, disk.Crash(), loss)
	if got := read(t, c, testLog, 1, 9, 1<<20); len(got.Records) != 2 || got.CLSN != 2 {
		t.Fatalf("after the repair: %+v", got)
	}
}

// A node that has forgotten logs is in doubt about each that it does not know, but for those to
// which nobody had written when it read their record.
func TestALogCreatedAfterALossIsNotInDoubt(t *testing.T) {
	disk := vfs.NewMem(vfs.MemOptions{Seed: 22})
	if err := open(t, disk, lst.Direct).Close(); err != nil {
		t.Fatal(err)
	}
	c, _ := reopen(t, disk, 77) // the directory knows of a loss that the store does not: an older copy
	for i, test := range []struct {
		isNew  bool
		status protocol.Status
	}{{true, protocol.StatusOK}, {false, protocol.StatusUnavailable}} {
		w := newWriter(protocol.LogID(100 + i))
		c.Begins(w.log, protocol.OnRecord{State: protocol.RecordLive, Epoch: 1, Nonce: w.open(1).Nonce,
			New: test.isNew})
		if r := openReply(t, c, w, 1); r.Status != test.status || len(r.Damaged) > 0 {
			t.Errorf("new %v: %v, damaged %v", test.isNew, r.Status, r.Damaged)
		}
	}
	c, _ = reopen(t, disk.Crash(), c.Loss())
	if r := openReply(t, c, newWriter(100), 1); r.Status != protocol.StatusOK || len(r.Damaged) > 0 {
		t.Errorf("after a restart: %v, damaged %v", r.Status, r.Damaged)
	}
}

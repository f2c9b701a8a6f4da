package node

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// loseDisk makes the disk of a shard fail, and waits until the shard has another store.
func loseDisk(t *testing.T, n *Node, index int) {
	t.Helper()
	made := n.changes.made.Load()
	if !n.dir.Lose(n.threads[index].store.Load().Disk, syscall.EIO) {
		t.Fatal("the disk is not lost")
	}
	eventually(t, "another store", func() bool { return n.changes.made.Load() > made })
}

// Whichever disk fails before whichever step, the handover ends. The node then has the log's
// record, or says that it may have had it.
func TestDiskFailsDuringHandover(t *testing.T) {
	for at := shard.StepList; at <= shard.StepResume; at++ {
		for side := range 2 {
			t.Run(fmt.Sprintf("step %d, shard %d", at, side), func(t *testing.T) {
				t.Parallel()
				h := startHanding(t)
				stopNode(t, h.Node)
				h.cfg.ExtraDirs = []string{t.TempDir()}
				h.start()
				lost := false
				err := h.handOver(func(step shard.Step) {
					if step == at && !lost {
						lost = true
						loseDisk(t, h.Node, side)
					}
				})
				owner := h.owner(h.w.log)
				if (err == nil) != (owner == 1) || !lost {
					t.Fatalf("the log is in shard %d after the handover's error %v", owner, err)
				}
				if owner != side || side == 1 && at <= shard.StepStore { // or the copy went to the new store
					h.wantIn(owner)
					h.c.ack(h.next(), protocol.StatusOK)
					return
				}
				for range 2 {
					read := &protocol.Read{Log: h.w.log, From: 1, To: protocol.MaxLSN, Raw: true}
					if r := h.c.mustPost(read).(*protocol.ReadReply); len(r.Damaged) == 0 {
						t.Fatalf("the shard that lost its disk has no doubt: %+v", r)
					}
					stopNode(t, h.Node)
					h.start()
				}
			})
		}
	}
}

// Metadata that was read before a disk failed may lack a promise that the lost store made (D2).
func TestNewStoreIgnoresEarlierReads(t *testing.T) {
	cfg := testConfig(t, "a", newStore())
	cfg.ExtraDirs = []string{t.TempDir()}
	n := startNode(t, cfg)
	w := newWriter(1)
	installed := w.activate(n.Incarnation(), 1, 1)
	installed.Settings.Peers = []protocol.Incarnation{n.Incarnation()}
	restores := func(asOf uint64) bool {
		th := n.threads[n.owner(w.log)]
		th.notify(&repairResult{log: w.log, asOf: asOf, recorded: &protocol.Recorded{Epoch: 1, Installed: installed}})
		behind := packEnded{taken: make(chan struct{})}
		th.notify(behind)
		<-behind.taken
		_, at := logAt(n, w.log)
		return at >= 0
	}
	before := n.changes.announced.Load()
	loseDisk(t, n, n.owner(w.log))
	if restores(before) {
		t.Error("a read from before the loss has restored the log")
	}
	eventually(t, "the loss is on record", func() bool { return n.changes.announced.Load() > before })
	if !restores(n.changes.announced.Load()) {
		t.Error("a read from after the loss has not restored the log")
	}
}

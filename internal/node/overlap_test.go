package node

import (
	"errors"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/node/engine"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
)

// heldDisk is a disk on which one synced write waits for its result.
type heldDisk struct {
	*vfs.Mem
	armed  atomic.Bool
	held   chan struct{}
	result chan error
}

func (d *heldDisk) Open(name string, flag vfs.Flag) (vfs.File, error) {
	f, err := d.Mem.Open(name, flag)
	if err != nil || flag&vfs.DSync == 0 {
		return f, err
	}
	return heldFile{f, d}, nil
}

type heldFile struct {
	vfs.File
	disk *heldDisk
}

func (f heldFile) WriteAt(p []byte, off int64) (int, error) {
	if f.disk.armed.CompareAndSwap(true, false) {
		close(f.disk.held)
		if err := <-f.disk.result; err != nil {
			return 0, err
		}
	}
	return f.File.WriteAt(p, off)
}

// Whatever the node has made of the later requests meanwhile, none succeeds after the failed write.
func TestNothingIsAnsweredBehindAFailedWrite(t *testing.T) {
	t.Run("the last disk", func(t *testing.T) { failHeldWrite(t, nil) })
	t.Run("one of two disks", func(t *testing.T) { failHeldWrite(t, []string{t.TempDir()}) })
}

func failHeldWrite(t *testing.T, extraDirs []string) {
	disk := &heldDisk{Mem: vfs.NewMem(vfs.MemOptions{}), held: make(chan struct{}), result: make(chan error, 1)}
	cfg := testConfig(t, "a", newStore())
	cfg.FS = disk
	cfg.Buffered = false
	cfg.Engine = engine.Threads
	cfg.ExtraDirs = extraDirs
	n := startNode(t, cfg)
	c, w := dial(t, n), newWriter(9)
	c.begin(w)
	disk.armed.Store(true)
	first := to(c.inc, w.append(1, 10))
	requests := []protocol.Message{first, to(c.inc, w.append(1, 10)), first, &protocol.Read{Log: 9, Req: 1}}
	answers := make(chan protocol.Message, len(requests))
	for _, m := range requests {
		go func() {
			reply, _ := c.post(m)
			answers <- reply
		}()
		<-disk.held
	}
	eventually(t, "the requests have arrived", func() bool {
		owner := n.threads[n.owner(9)]
		waiting, _ := owner.inbox.depth()
		return int(owner.counters.messages.Load())-2+waiting >= len(requests)
	})
	disk.result <- syscall.EIO
	if extraDirs != nil {
		eventually(t, "another store", func() bool { return n.changes.made.Load() > 0 })
	} else if err := <-n.Failed(); !errors.Is(err, syscall.EIO) {
		t.Fatal(err)
	}
	for range requests {
		switch r := (<-answers).(type) {
		case *protocol.Ack:
			if r.Status == protocol.StatusOK {
				t.Errorf("ack %+v", r)
			}
		case *protocol.ReadReply: // the new store may answer
			if r.Status == protocol.StatusOK && len(r.Damaged) == 0 {
				t.Errorf("reply %+v", r)
			}
		}
	}
}

func TestEveryEngineAcknowledgesInOrder(t *testing.T) {
	for _, kind := range []engine.Kind{engine.Auto, engine.Plain, engine.URing, engine.Threads} {
		cfg := testConfig(t, "a", newStore())
		cfg.Buffered = false
		cfg.Engine = kind
		cfg.SegmentBytes = 1 << 20
		n := startNode(t, cfg)
		c, w := dial(t, n), newWriter(9)
		c.begin(w)
		const records, window = 200, 8 // they fill more than one file
		for acked := protocol.LSN(0); acked < records; {
			for w.next <= min(acked+window, records) {
				a := to(c.inc, w.append(1, 6000))
				w.cut()
				a.CLSN = acked
				c.send(a)
			}
			ms, _ := c.receive()
			for _, m := range ms {
				a, ok := m.(*protocol.Ack)
				if !ok || a.Status != protocol.StatusOK || a.First != acked+1 {
					t.Fatalf("%s: %+v after LSN %d", kind, m, acked)
				}
				acked = a.Last
			}
		}
		stopNode(t, n)
		if l, _ := logAt(startNode(t, cfg), 9); l.Highest != records {
			t.Errorf("%s: after a restart: %+v", kind, l)
		}
	}
}

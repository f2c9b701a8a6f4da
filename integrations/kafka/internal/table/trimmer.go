package table

import (
	"context"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// archivePatience limits the wait for one snapshot. After it, the next snapshot tries again.
const archivePatience = time.Hour

// Written is an appended snapshot: the LSNs of its first and last record, and its writer.
type Written struct {
	First, Last btrlog.LSN
	Writer      *btrlog.Writer
}

// Trimmer trims a table's log up to a snapshot once that is archived. If it trimmed earlier, the
// loss of all nodes would take the snapshot, and with it the whole table. It is safe for concurrent
// use, and the zero value is ready.
type Trimmer struct {
	mu      sync.Mutex
	next    *Written // the newest snapshot that waits for its turn
	running bool
}

// Schedule does not block. The work goes on in the background until it is done, or the client is
// closed.
func (t *Trimmer) Schedule(client *btrlog.Client, snapshot Written) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.next = &snapshot
	if t.running {
		return
	}
	t.running = true
	go func() {
		for s := t.take(); s != nil; s = t.take() {
			_ = s.trim(client) // the next snapshot tries again
		}
	}()
}

// take returns the next snapshot. After nil, the caller must end.
func (t *Trimmer) take() *Written {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.next
	t.next = nil
	t.running = s != nil
	return s
}

// trim does not need the writer to last. Gateways take the catalog from each other all the time,
// and no later writer needs what lies before a committed snapshot.
func (s *Written) trim(client *btrlog.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), archivePatience)
	defer cancel()

	if s.Writer.Committed() < s.Last {
		if err := s.Writer.Sync(ctx, s.Last); err != nil {
			return err
		}
	}
	if err := s.Writer.Archive(ctx, s.Last); err != nil {
		return err
	}

	log := s.Writer.Info()
	_, err := own.Trim(ctx, own.ByID(client, log.Log, log.ID), s.First, nil)
	return err
}

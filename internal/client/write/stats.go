package write

import (
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/protocol"
)

// stamps is a ring buffer of the times at which uncommitted LSNs were assigned. It grows with the
// number of records in flight, and is freed when the writer is idle.
type stamps struct{ ring []stamp }

type stamp struct{ assigned, queued protocol.Time }

const minStamps = 16

func (s *stamps) at(x protocol.LSN) *stamp { return &s.ring[uint64(x)&uint64(len(s.ring)-1)] }

// add records the time t for the LSNs [first, last]. It may overwrite the entries of LSNs that are
// already committed.
func (s *stamps) add(committed, first, last protocol.LSN, t stamp) {
	for need := int(last - committed); need > len(s.ring); {
		old := *s
		s.ring = make([]stamp, max(minStamps, 2*len(old.ring)))
		for x := first - 1; x > committed && len(old.ring) > 0; x-- {
			*s.at(x) = *old.at(x)
		}
	}
	for x := first; x <= last; x++ {
		*s.at(x) = t
	}
}

// countCommit records the latencies of the newly committed LSNs (from, through]. Callers hold mu.
func (w *Writer) countCommit(now protocol.Time, from, through protocol.LSN) {
	if len(w.stamps.ring) == 0 {
		return
	}
	h := &w.client.Counters.Stages[w.mode]
	for x := from + 1; x <= through; {
		// The records of a batch have the same stamp, so count them together.
		t, n := *w.stamps.at(x), uint64(1)
		x++
		for ; x <= through && *w.stamps.at(x) == t; x++ {
			n++
		}
		wait := time.Duration(max(0, now-t.assigned))
		h[conn.StageQueue].Observe(time.Duration(t.queued), n)
		h[conn.StageQuorum].Observe(wait, n)
		h[conn.StageTotal].Observe(wait+time.Duration(t.queued), n)
	}
}

// Stats is the inner form of btrlog.Stats, which documents the exported fields.
type Stats struct {
	Writers                           int
	Window, WindowInUse               int64
	WaitingForSpace, WaitingForCommit int
	QueuedMessages                    int
	QueuedBytes                       int64
	WatermarkLag                      int64
	RetainedRecords                   int64
	RetainedBytes                     int64
	Connections                       int
}

func (w *Writer) addTo(s *Stats) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return
	}
	s.Writers++
	s.Window += int64(w.result.Config.Settings.Window)
	s.WindowInUse += int64(w.machine.Next() - 1 - w.machine.Committed())
	s.WaitingForCommit += len(w.syncs)
	s.WaitingForSpace += len(w.space.waiters)
	if w.space.awake != nil {
		s.WaitingForSpace++
	}
	s.WatermarkLag += int64(w.machine.WatermarkLag())
	records, bytes := w.machine.Retained()
	s.RetainedRecords += int64(records)
	s.RetainedBytes += int64(bytes)
	for i := range w.peers {
		messages, bytes := w.peers[i].Queued()
		s.QueuedMessages += messages
		s.QueuedBytes += int64(bytes)
	}
}

// StatsOf implements btrlog.Client.Stats.
func StatsOf(c *conn.Conn) Stats {
	s := Stats{Connections: c.Transport.Stats().Connections}
	if o, ok := c.Store.(interface{ Connections() int }); ok {
		s.Connections += o.Connections()
	}
	for _, e := range c.Transport.Endpoints() {
		if w, ok := e.Handler().(writerHandler); ok {
			w.addTo(&s)
		}
	}
	return s
}

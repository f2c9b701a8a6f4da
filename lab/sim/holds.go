package sim

import (
	"math"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// promise is what a holder may count on: until that true time, the log exists and keeps its records
// from that LSN on. The checks of A4 then show that no object with such a record is deleted.
type promise struct {
	from  protocol.LSN
	until protocol.Time
	alone bool // no call is under way or undecided, so only an expiry can end the hold
}

// holder sets, moves, abandons and releases a hold, beside trims, retention, takeovers and
// deletions.
func (w *world) holder(l *simLog) {
	p := new(promise)
	w.held[l.id] = p
	w.newClient("holder", func(c *client) {
		for ; !l.deleted; c.proc.sleep(between(c.rng, 50*millisecond, 2*second)) {
			p.alone = false
			if c.rng.IntN(5) == 0 {
				*p = promise{}
				_, _ = c.catalog.ReleaseHolds(c.context(3*second), l.name, l.id, func(meta.Hold) bool { return true })
				continue
			}
			next := promise{1 + protocol.LSN(c.rng.Int64N(int64(w.check.log(l.id).acked)+1)), math.MaxInt64, true}
			h := meta.Hold{Name: "hold", From: next.from, ExpiryMS: pick[int64](c.rng, 0, 0, 100, 700)}
			if h.ExpiryMS > 0 {
				next.until = w.now + protocol.Time(h.ExpiryMS)*millisecond
			}
			// Until the call has succeeded, either hold may be the one in the record.
			p.from = max(p.from, next.from)
			p.until = min(p.until, next.until)
			if _, err := c.catalog.SetHold(c.context(3*second), l.name, l.id, h); err == nil {
				w.counters.add(&w.counters.Holds)
				*p = next
			}
		}
	})
}

// checkHolds sees each write of a log's record. The record is zero after a deletion.
func (w *world) checkHolds(name string, r *meta.LogRecord) {
	for _, l := range w.logs {
		switch p := w.held[l.id]; {
		case p == nil || l.name != name:
		case w.now < p.until && (r.ID != l.id || r.TrimBefore > p.from || len(r.Holds) == 0):
			w.fail("A5", "log %s (%s) is held from LSN %d, but its record is %+v", name, l.id, p.from, r)
		case p.alone && len(r.Holds) == 0:
			w.counters.add(&w.counters.HoldsExpired)
			p.alone = false
		}
	}
}

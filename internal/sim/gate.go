package sim

import (
	"context"
	"slices"

	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/protocol"
)

// lookupTimeout is how long a simulated node tries to read a log's metadata record.
const lookupTimeout = 2 * second

// hold offers a request to the gate, as a node's thread does. It returns true if the gate keeps or
// refuses it.
func (n *node) hold(from endpoint, m protocol.Request) bool {
	switch n.gate.Hold(n.core.Machine(), from, m) {
	case protocol.HeldHere:
		return true
	case protocol.HeldFull:
		n.core.Refuse(protocol.Peer(from), m, protocol.Verdict{Status: protocol.StatusOverloaded})
		return true
	}
	return false
}

// forget removes a log from the shard once garbage collection has finished with it.
func (n *node) forget(l collect.Known) {
	if !n.gate.Holds(l.ID) {
		n.core.Forget(l.ID, l.Promised)
	}
}

// lookUp starts the reads that the gate needs, each in its own proc and with the store's delays and
// faults.
func (n *node) lookUp() {
	w, life := n.world, n.life
	n.lookups = slices.DeleteFunc(n.lookups, func(p *proc) bool { return p.dead })
	for _, l := range n.gate.Lookups(nil) {
		w.counters.add(&w.counters.RecordLookups)
		n.lookups = append(n.lookups, w.spawn(string(n.id)+" reads a record", func(p *proc) {
			if w.now < n.noStore {
				p.sleep(min(n.noStore-w.now, lookupTimeout))
			}
			r, err := protocol.OnRecord{}, error(context.DeadlineExceeded)
			if w.now >= n.noStore {
				r, err = n.catalog.OnRecord(p.context(w.now+lookupTimeout), l)
			}
			if n.life != life {
				return
			}
			n.enqueue(func() {
				if err == nil {
					n.core.Begins(l.Log, r)
				}
				n.gate.Found(l.Log, r, err != nil, func(k protocol.Kept[endpoint], v protocol.Verdict) {
					if v.Status == protocol.StatusOK {
						n.core.Step(w.now, protocol.Peer(k.From), k.Msg)
						return
					}
					if v.Status == protocol.StatusNotOnRecord {
						w.counters.add(&w.counters.NotOnRecord)
					}
					n.core.Refuse(protocol.Peer(k.From), k.Msg, v)
				})
			})
		}))
	}
}

// conflict fails the run when a node refuses an append because it stores different bytes. That must
// never happen, since no two processes share a token.
func (n *node) conflict(a *protocol.Ack) {
	n.world.fail("P10", "%s received conflicting bytes for LSNs %d to %d of label %d of log %s", n.id,
		a.First, a.Last, a.Label, a.Log)
}

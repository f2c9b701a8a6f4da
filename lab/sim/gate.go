package sim

import (
	"context"
	"errors"
	"slices"

	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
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

// A stray is a client that uses a copy of the bucket but reaches the original cluster's nodes.
// Strays appear in a quarter of the worlds and have their own random stream.

// copied returns a copy of the store's current metadata.
func (w *world) copied() objstore.Store {
	ctx := context.Background()
	to := memory.New(memory.Options{Name: "copy", Now: w.wall})
	for _, prefix := range []string{"sim/logs/", "sim/ensembles/", "sim/nodes/", "sim/ids/", "sim/cluster.json"} {
		for o, err := range objstore.All(ctx, w.store.inner, prefix) {
			if err == nil {
				var body []byte
				if body, _, err = objstore.ReadAll(ctx, w.store.inner, o.Key, 8<<20); err == nil {
					_, err = to.Put(ctx, o.Key, body, nil, objstore.Always())
				}
			}
			if err != nil {
				panic(err)
			}
		}
	}
	return to
}

// strays schedules clients of a copied bucket.
func (w *world) strays() {
	r := derive(w.params.seed, "strays")
	if r.IntN(4) != 0 || w.params.calm {
		return
	}
	for range 1 + r.IntN(3) {
		w.at(between(r, w.params.chaos/8, w.params.chaos), func() {
			if l := w.logs[r.IntN(len(w.logs))]; !w.healed && !l.deleted {
				w.stray(l, 1+r.IntN(3))
			}
		})
	}
}

// stray tries the given number of times to open a log through a copy of the store. The nodes must
// refuse these opens. Otherwise the stray would write to the same LSNs as the real writers.
func (w *world) stray(l *simLog, opens int) {
	store := w.copied()
	w.newClient("stray", func(c *client) {
		c.catalog = w.catalogOn(store)
		w.counters.add(&w.counters.Strays)
		for range opens {
			err := c.pursue(&intent{log: l, stray: true}, func(t *takeover.Client) error {
				_, err := t.Write(c.context(2*second), "open", l.name, &takeover.Write{Log: l.id})
				return err
			})
			if errors.Is(err, protocol.ErrNotOnRecord) {
				w.counters.add(&w.counters.StraysRefused)
			}
			if err == nil {
				w.fail("P2", "log %s: %s has opened it, using another store's metadata", l.name, c.name)
				return
			}
		}
	})
}

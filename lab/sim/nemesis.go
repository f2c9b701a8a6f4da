package sim

import (
	"context"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// nemesis injects random faults until the world heals.
func (w *world) nemesis() {
	if w.params.calm {
		if w.params.slowStore {
			w.after(2*second, func() { w.store.slow = w.params.chaos })
		}
		return
	}
	total := 0
	for _, f := range w.params.faults {
		total += f.weight
	}
	if total == 0 {
		return
	}
	w.spawn("nemesis", func(p *proc) {
		for {
			p.sleep(between(w.faultRand, w.params.faultEvery/4, 2*w.params.faultEvery))
			if w.healed {
				return
			}
			r := w.faultRand.IntN(total)
			for _, f := range w.params.faults {
				if r -= f.weight; r < 0 {
					w.fault(f.name)
					break
				}
			}
		}
	})
}

func (w *world) fault(name string) {
	n := w.nodes[w.faultRand.IntN(len(w.nodes))]
	for i := 0; i < 3 && n.state != nodeUp; i++ {
		n = w.nodes[w.faultRand.IntN(len(w.nodes))]
	}
	length := between(w.faultRand, 50*millisecond, 3*second)
	w.tracef("fault: %s (%s)", name, n.id)
	switch name {
	case "power":
		if n.state == nodeUp {
			n.doomed = true // cut the power during the next write, or after 200 ms at the latest
			life := n.life
			w.after(200*millisecond, func() {
				if n.life == life {
					n.powerCut()
				}
			})
		}
	case "tear":
		if n.state == nodeUp {
			n.disk.CrashAfter(w.faultRand.Int64N(8))
		}
	case "kill":
		if n.state == nodeUp {
			n.kill()
			n.restartIn(between(w.faultRand, millisecond, 2*second))
		}
	case "partition":
		for _, c := range w.actors {
			switch w.faultRand.IntN(4) {
			case 0:
				w.counters.add(&w.counters.OneWayPartitions)
				w.net.block(c.endpoint, n.endpoint, w.now+length)
			case 1:
				w.counters.add(&w.counters.OneWayPartitions)
				w.net.block(n.endpoint, c.endpoint, w.now+length)
			}
		}
	case "splitZone":
		w.splitZone(n, w.now+length)
	case "cutOff":
		// Cut each client off from a separately chosen random set of nodes, but leave it able to
		// reach a read quorum.
		for _, c := range w.actors {
			for range w.params.qw - 1 {
				o := w.nodes[w.faultRand.IntN(len(w.nodes))]
				w.net.block(c.endpoint, o.endpoint, w.now+length)
				if w.faultRand.IntN(2) == 0 {
					w.net.block(o.endpoint, c.endpoint, w.now+length)
				}
			}
		}
	case "starve":
		w.net.starved = slices.DeleteFunc(w.net.starved, func(s starvation) bool { return s.until <= w.now })
		s := starvation{0, n.endpoint, w.now + 2*length, between(w.faultRand, 20*millisecond, 2*second)}
		names := ""
		for c := range classes {
			if w.faultRand.IntN(3) == 0 {
				s.classes |= 1 << c
				names += " " + c.String()
			}
		}
		w.tracef("messages at %s take %s longer for %s:%s", n.id, ms(s.delay), ms(2*length), names)
		w.net.starved = append(w.net.starved, s)
	case "wipeOpening":
		w.wipeAt = pick(w.faultRand, protocol.StageFetch, protocol.StageRepair, protocol.StageInstall,
			protocol.StageActivate)
	case "isolate":
		w.isolate(n, length)
	case "powerAll":
		w.powerCutOfAll()
	case "powerAfterAck":
		w.cutAt = afterAck
	case "powerAfterPromise":
		w.cutAt = afterPromise
	case "powerAfterUnlink":
		w.cutAt = afterUnlink
	case "wipe":
		if w.mayLose(n) {
			w.wipe(n)
		}
	case "damage":
		if n.state == nodeUp && w.mayLose(n) {
			w.damage(n)
		}
	case "flips":
		w.flips()
	case "flipLastWrite":
		w.flipLastWrite(n)
	case "loseFile":
		if n.state == nodeUp && w.mayLose(n) {
			w.loseFile(n)
		}
	case "loseStore":
		if n.state == nodeUp && w.mayLose(n) {
			w.loseStore(n)
		}
	case "scar":
		if n.state == nodeUp && w.mayLose(n) {
			w.scar(n)
		}
	case "slowDisk":
		n.slow = w.now + length
	case "storeDown":
		w.store.down = w.now + length
	case "storeSlow":
		w.store.slow = w.now + length
	case "killOpener":
		// The next opener to reach this stage dies before it sends the stage's first message.
		w.killAt = pick(w.faultRand, protocol.StageFetch, protocol.StageRepair, protocol.StageInstall,
			protocol.StageActivate, protocol.StageActivate)
	case "killRepairing":
		// Leave records on one node only. The next opener dies while it repairs them, and that node
		// then becomes unreachable.
		w.heardAlone(n, length, func() { w.killAfterRepairs, w.repairSource = 1+w.faultRand.IntN(8), n })
	case "leaveBehind":
		w.leaveBehind(n, length)
	case "disaster":
		w.disaster()
	case "trade":
		w.trade(n, w.nodes[w.faultRand.IntN(len(w.nodes))])
	case "noStore":
		n.noStore = w.now + length
	case "refuse", "stallReplies":
		w.beginPolicy(name, n, length)
	case "restart":
		if n.state == nodeUp && !n.busy {
			n.restart()
		}
	case "killClient":
		if c := w.victim(); c != nil {
			w.killClient(c)
		}
	case "pauseClient":
		if c := w.victim(); c != nil {
			w.counters.add(&w.counters.Zombies)
			w.tracef("%s is stopped for %s", c.name, ms(length))
			c.paused = w.now + length
		}
	default:
		panic("no such fault: " + name)
	}
}

// isolate cuts all clients off from a node.
func (w *world) isolate(n *node, length protocol.Time) {
	for _, c := range w.actors {
		w.net.block(c.endpoint, n.endpoint, w.now+length)
		w.net.block(n.endpoint, c.endpoint, w.now+length)
	}
}

// killClient kills a writer, and starts its successor soon.
func (w *world) killClient(c *client) {
	w.counters.add(&w.counters.ClientCrashes)
	w.tracef("%s is killed", c.name)
	again := c.respawn
	c.proc.kill()
	w.after(between(w.faultRand, millisecond, second), func() {
		if !w.healed {
			again()
		}
	})
}

// heardAlone briefly lets a writer reach only node n, and then kills the writer. The writer's last
// records thus exist only on n.
func (w *world) heardAlone(n *node, length protocol.Time, then func()) {
	var writers []*client
	for _, c := range w.actors {
		if c.respawn != nil && w.targets[c] == nil {
			writers = append(writers, c)
		}
	}
	if len(writers) == 0 || n.state != nodeUp {
		return
	}
	c, alone := writers[w.faultRand.IntN(len(writers))], between(w.faultRand, 2*millisecond, 60*millisecond)
	for _, o := range w.nodes {
		if o != n {
			w.net.block(c.endpoint, o.endpoint, w.now+length)
		}
	}
	w.after(alone, func() {
		if w.healed {
			return
		}
		if !c.proc.dead && slices.Contains(w.actors, c) {
			w.counters.add(&w.counters.ClientCrashes)
			w.tracef("%s is killed, heard by %s alone since %s", c.name, n.id, ms(alone))
			c.proc.kill()
			w.after(between(w.faultRand, millisecond, 200*millisecond), func() {
				if !w.healed {
					c.respawn()
				}
			})
		}
		then()
	})
}

// leaveBehind leaves a writer's last records on node n only, and makes n miss the takeover. The
// next Open reaches n after the other nodes have decided the tail, and the new epoch's writes
// arrive much later still. Meanwhile n continues to serve readers and to archive.
func (w *world) leaveBehind(n *node, length protocol.Time) {
	w.heardAlone(n, length, func() {
		w.counters.add(&w.counters.LeftBehind)
		w.net.starved = append(w.net.starved, starvation{
			1 << classOpen, n.endpoint, w.now + 2*length, between(w.faultRand, 100*millisecond, 500*millisecond),
		},
			starvation{
				1<<classRepair | 1<<classFetch | 1<<classActivate | 1<<classWatermark | 1<<classAppend, n.endpoint,
				w.now + 2*length, 2 * length,
			})
		for _, l := range w.logs {
			if !l.deleted {
				w.nearReader(l, n, w.now+2*length)
			}
		}
	})
}

// victim picks a writer to kill or pause. It prefers writers that are opening a log, because
// half-finished opens are the hardest case for the protocol.
func (w *world) victim() *client {
	var all, opening []*client
	for _, c := range w.actors {
		if c.respawn == nil {
			continue
		}
		all = append(all, c)
		if w.targets[c] != nil {
			opening = append(opening, c)
		}
	}
	if len(opening) > 0 && w.faultRand.IntN(2) == 0 {
		all = opening
	}
	if len(all) == 0 {
		return nil
	}
	return all[w.faultRand.IntN(len(all))]
}

func (w *world) powerCutOfAll() {
	w.counters.add(&w.counters.PowerCutsOfAll)
	w.tracef("power cut of all nodes")
	for _, n := range w.nodes {
		if n.state == nodeUp {
			n.powerCut()
		}
	}
}

// wipe replaces a node's disk with an empty one. The node keeps its name and address but gets a new
// incarnation.
func (w *world) wipe(n *node) {
	w.counters.add(&w.counters.Wipes)
	w.tracef("%s: disk replaced", n.id)
	n.stop()
	n.state = nodeDown
	n.format()
	n.register()
	n.restartIn(between(w.faultRand, millisecond, 500*millisecond))
}

// wipeMember replaces the disk of one of the members, if the failure model allows it.
func (w *world) wipeMember(e protocol.Ensemble) {
	for _, i := range w.faultRand.Perm(len(e)) {
		n := w.byID[e[i].Node]
		if n.inc == e[i].Incarnation && w.mayLose(n) {
			w.counters.add(&w.counters.WipesInTakeover)
			w.wipe(n)
			return
		}
	}
}

// recorded reads a log's ensemble and history, bypassing all faults.
func (w *world) recorded(l *simLog) (protocol.Ensemble, protocol.History, error) {
	cat := w.newBareCatalog()
	rec, err := cat.Load(context.Background(), l.name)
	if err != nil || rec.Record.Ensemble == "" {
		return nil, nil, err
	}
	e, err := cat.LoadEnsemble(context.Background(), rec.Record.Ensemble)
	return e, rec.Record.History, err
}

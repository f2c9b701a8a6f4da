package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

type nodeState uint8

const (
	nodeDown nodeState = iota
	nodeUp             // serving
)

// node is a simulated log node. It runs the real shard core and storage engine on a simulated disk,
// in the same cycle as the thread of a real node.
type node struct {
	world    *world
	id       protocol.NodeID
	endpoint endpoint
	address  int // see address.go
	inc      protocol.Incarnation
	disk     *disk
	rng      *rand.Rand

	state       nodeState
	life        int // numbers the current process; events of earlier processes are ignored
	core        *shard.Core
	inbox       []packet
	tasks       []func()
	parked      []parkedRead
	busy        bool
	collector   *proc
	archiving                 // reset at each boot
	catalog     *meta.Catalog // reset at each boot
	gate        *protocol.Gate[endpoint]
	lookups     []*proc // metadata lookups for the gate
	reclaimDue  bool
	doomed      bool         // power fails in the middle of the next write
	lastWrite   lst.Location // where the last commit began
	outbox      []outgoing   // waiting for the batch's write to complete
	slow        protocol.Time
	noStore     protocol.Time                 // the object store is unreachable until this time
	refusedAt   protocol.Time                 // when the read-only store first refused a write; 0: it has not
	hungAt      protocol.Time                 // when it last began to hang
	hung        bool                          // the shard's thread stands still
	formatted   bool                          // the disk contains a store
	damaged     bool                          // the disk was damaged on purpose, so "unknown" is a valid reply
	savedDamage map[protocol.LogID]diskDamage // damage while the node is down; key 0 applies to all logs
	loss        uint32                        // the store's loss counter, as saved in the data directory
	repairer    *proc
	wants       []protocol.Want // the repairer's queue
}

type packet struct {
	from  endpoint
	bytes []byte
}

type outgoing struct {
	to    endpoint
	class class
	bytes []byte
}

// parkedRead is a long poll. The node replies when the watermark rises or the poll times out.
type parkedRead struct {
	from  endpoint
	read  *protocol.Read
	until protocol.Time
}

const shardDir = "/data/shard-0"

func newNode(w *world, i int) *node {
	n := &node{world: w, id: protocol.NodeID(fmt.Sprintf("n%d", i)), endpoint: endpoint(i), address: i,
		rng: derive(w.params.seed, fmt.Sprintf("node%d", i))}
	n.format()
	return n
}

// format gives the node an empty disk, and with it a new incarnation.
func (n *node) format() {
	n.inc = protocol.Incarnation(n.world.ids.Uint64() | 1)
	n.disk = &disk{
		Mem:   vfs.NewMem(vfs.MemOptions{Seed: n.rng.Uint64()}),
		lie:   n.world.mutant.SyncLeftOut,
		early: n.world.mutant.UnlinkBeforeSync,
	}
	n.damaged, n.savedDamage, n.loss, n.formatted, n.lastWrite = false, nil, 0, false, lst.Location{}
}

// register writes the node's metadata record, as a node does before it serves. It takes no time.
func (n *node) register() {
	_, err := n.world.newBareCatalog().RegisterNode(context.Background(), meta.Registration{Force: true,
		Node: meta.NodeRecord{ID: n.id, Incarnation: n.inc, UDP: fmt.Sprintf("127.0.0.1:%d", n.address+1), Shards: 1,
			Zone: n.zone(), Start: fmt.Sprintf("start-%d", n.life)}})
	if err != nil {
		panic(fmt.Sprintf("register node: %v", err))
	}
}

// boot opens the node's store and starts serving.
func (n *node) boot() {
	w := n.world
	n.life++
	opt := lst.Options{
		FS:               n.disk,
		Salvage:          !w.mutant.RefuseDamage,
		Mode:             w.params.mode(),
		SegmentBytes:     w.params.lstSegment,
		Inline:           true,
		SnapshotRecords:  w.params.snapshotRecords,
		SnapshotInterval: 1 << 40,
		TailCacheBytes:   64 << 10,
		MaxRecordBytes:   64 << 10,
		DiskBudgetBytes:  w.params.budget,
		ReserveBytes:     w.params.reserve,
		Now:              w.storeClock,
		Random:           w.random,
	}
	var core *shard.Core
	var report lst.RecoveryReport
	var err error
	if n.formatted {
		core, report, err = shard.Reopen(shardDir, opt, n.inc, n.loss, w.mutant.Rules, w.now)
	} else {
		core, report, err = shard.Open(shardDir, opt, n.inc, w.mutant.Rules, w.now)
	}
	if err == nil {
		err = n.disk.settle()
	}
	w.counters.add(&w.counters.Boots)
	if err != nil {
		n.bootFailed(err)
		return
	}
	w.counters.Replayed += report.ReplayedRecords
	if report.CutBytes > 0 {
		w.counters.add(&w.counters.TornWrites)
	}
	w.tracef("%s boots: incarnation %v, replayed %d, cut %d bytes (%s)",
		n.id, n.inc, report.ReplayedRecords, report.CutBytes, report.CutReason)
	n.core, n.state, n.busy, n.formatted, n.loss = core, nodeUp, false, true, core.Loss()
	n.checkDamage(&report)
	n.catalog, n.gate, n.lookups = w.newCatalog(), protocol.NewGate[endpoint](w.mutant.Rules), nil
	w.net.hosts[n.endpoint] = n.receive
	life := n.life
	n.startArchiving()
	n.collector = w.spawn(string(n.id)+" collector", func(p *proc) { n.collect(p, life) })
	n.collector.stalls = w.params.storeStalls
	n.repairer = w.spawn(string(n.id)+" repairer", n.repair)
}

// bootFailed handles a failed startup. A node must start no matter what its disk has lost, so any
// cause other than a power cut is a violation.
func (n *node) bootFailed(err error) {
	w := n.world
	w.tracef("%s refuses to start: %v", n.id, err)
	w.counters.add(&w.counters.RefusedStarts)
	if errors.Is(err, vfs.ErrCrashed) {
		n.state = nodeDown // power failed again during the start
		n.crashDisk()
		n.restartIn(between(n.rng, millisecond, second))
		return
	}
	w.fail("recovery", "%s does not start (its disk was damaged on purpose: %v): %v", n.id, n.damaged, err)
}

// stop ends the node's process and discards its memory.
func (n *node) stop() {
	n.stopArchiving()
	n.saveDamage()
	if n.repairer != nil {
		n.repairer.kill()
		n.repairer, n.wants = nil, nil
	}
	if n.collector != nil {
		n.collector.kill()
		n.collector = nil
	}
	for _, p := range n.lookups {
		p.kill()
	}
	delete(n.world.net.hosts, n.endpoint)
	n.life++
	n.hung, n.refusedAt = false, 0
	n.core, n.inbox, n.tasks, n.outbox, n.parked, n.busy, n.doomed = nil, nil, nil, nil, nil, false, false
	if n.state == nodeUp {
		n.state = nodeDown
	}
}

// crashDisk applies a power cut to the disk. All synced data survives, along with a random part of
// the unsynced data.
func (n *node) crashDisk() {
	n.disk = &disk{Mem: n.disk.Mem.Crash(), lie: n.disk.lie, early: n.disk.early}
}

// powerCut stops the node, crashes its disk, and schedules a restart.
func (n *node) powerCut() {
	n.world.tracef("%s: power cut", n.id)
	n.world.counters.add(&n.world.counters.PowerCuts)
	n.stop()
	n.crashDisk()
	n.restartIn(between(n.rng, millisecond, 2*second))
}

// kill ends the process and leaves the page cache alone.
func (n *node) kill() {
	n.world.tracef("%s: killed", n.id)
	n.world.counters.add(&n.world.counters.Kills)
	if n.state == nodeUp {
		// A write in flight reaches the disk although its process is gone.
		if err := n.disk.settle(); err != nil && !errors.Is(err, vfs.ErrCrashed) {
			panic(err)
		}
	}
	n.stop()
	n.disk.Kill()
}

// restart shuts the node down cleanly and schedules a restart.
func (n *node) restart() {
	n.world.tracef("%s: stopped in order", n.id)
	n.world.counters.add(&n.world.counters.Restarts)
	core := n.core
	n.stop()
	err := core.Close()
	if err == nil {
		err = n.disk.settle()
	}
	if err != nil && !errors.Is(err, vfs.ErrCrashed) {
		n.world.fail("commit", "%s: close of a store on a healthy disk: %v", n.id, err)
	}
	if err != nil {
		n.crashDisk()
	}
	n.restartIn(between(n.rng, millisecond, 500*millisecond))
}

func (n *node) receive(from endpoint, b []byte) {
	const limit = 2048 // further packets are dropped, as in a full socket buffer
	if n.state != nodeUp || len(n.inbox) >= limit {
		return
	}
	n.inbox = append(n.inbox, packet{from, b})
	n.schedule()
}

// enqueue runs f on the shard's thread in the next batch.
func (n *node) enqueue(f func()) {
	n.tasks = append(n.tasks, f)
	n.schedule()
}

func (n *node) schedule() {
	if n.busy {
		return
	}
	n.busy = true
	life := n.life
	n.world.after(protocol.Time(n.rng.Int64N(20_000)), func() {
		if n.life == life {
			n.batch()
		}
	})
}

// batch runs one cycle of the node. It passes the queued packets and tasks to the shard and commits
// the result. The commit's last sync then stays in flight for a random time, during which the power
// may fail. The replies are sent only after that, by the "completed" method.
func (n *node) batch() {
	w, life := n.world, n.life
	if n.hung {
		n.busy = false
		return
	}
	w.counters.add(&w.counters.Batches)
	inbox, tasks := n.inbox, n.tasks
	n.inbox, n.tasks = nil, nil
	var r wire.Reader
	for i, p := range inbox {
		if n.core.BatchBytes() >= int(w.params.lstSegment/4) {
			n.inbox = append(n.inbox, inbox[i:]...) // a batch must fit in one file, as on a real node
			break
		}
		if p = n.unwrap(p); r.Reset(p.bytes, cluster) != nil {
			continue
		}
		for r.Next() {
			m, err := r.Message()
			if err != nil {
				w.fail("wire", "a node cannot decode a client's message: %v", err)
				return
			}
			n.step(p.from, m)
		}
	}
	for _, f := range tasks {
		f()
	}
	n.polls()
	n.lookUp()
	n.disk.ops = 0
	st := n.core.Store().Stats()
	answers, err := n.core.Commit(w.now)
	if n.disk.ops > 0 {
		n.lastWrite = lst.Location{Segment: st.Active, Offset: st.ActiveOffset}
	}
	if err != nil {
		n.died(err)
		return
	}
	n.outbox = n.encode(answers)
	if w.mutant.ReplyBeforeCommit {
		n.reply()
	}
	took := protocol.Time(5_000)
	if n.disk.ops > 0 {
		took += w.params.diskWrite + protocol.Time(n.rng.ExpFloat64()*float64(w.params.diskWrite)/2)
		if w.now < n.slow {
			took *= 20
		}
		if n.doomed {
			w.after(between(n.rng, 0, took), func() {
				if n.life == life {
					n.powerCut()
				}
			})
		}
	}
	w.after(took, func() {
		if n.life == life {
			n.completed()
		}
	})
}

// died ends a process whose commit failed. Such a process must never reply again (P14).
func (n *node) died(err error) {
	if errors.Is(err, vfs.ErrCrashed) {
		n.world.tracef("%s: power cut inside a commit", n.id)
		n.world.counters.add(&n.world.counters.PowerCuts)
		n.stop()
		n.crashDisk()
	} else {
		n.world.fail("commit", "%s: commit failed on a disk without faults: %v", n.id, err)
		n.stop()
	}
	n.restartIn(between(n.rng, millisecond, 2*second))
}

// restartIn boots the node after d, unless it was booted or stopped again in the meantime.
func (n *node) restartIn(d protocol.Time) {
	life := n.life
	n.world.after(d, func() {
		if n.life == life && n.state == nodeDown {
			n.boot()
		}
	})
}

// completed runs when the batch's forced write has finished.
func (n *node) completed() {
	if err := n.disk.settle(); err != nil {
		n.died(err)
		return
	}
	// Reply only now. Before this point, a power cut could lose the data that the replies confirm.
	n.reply()
	n.busy = false
	if n.reclaimDue {
		life := n.life
		if n.reclaim(); n.life != life {
			return
		}
	}
	if len(n.inbox) > 0 || len(n.tasks) > 0 || n.due() {
		n.schedule()
	}
}

func (n *node) reply() {
	for _, a := range n.outbox {
		n.world.net.send(n.endpoint, a.to, a.class, a.bytes)
	}
	n.outbox = nil
}

func (n *node) step(from endpoint, m protocol.Message) {
	if r, ok := m.(*protocol.ReadReply); ok { // another node's reply to a repair read
		n.world.counters.Mended += n.core.Repair(n.world.now, r)
		return
	}
	if r, ok := m.(*protocol.Read); ok && r.WaitAbove != 0 {
		if st, ok := n.core.Log(r.Log); ok && st.CLSN <= r.WaitAbove && !st.Deleted {
			n.parked = append(n.parked, parkedRead{from, r, n.world.now + 20*millisecond})
			life := n.life
			n.world.after(20*millisecond, func() {
				if n.life == life {
					n.schedule()
				}
			})
			return
		}
	}
	request, ok := m.(protocol.Request)
	if !ok {
		n.world.fail("wire", "%s got %T from a client", n.id, m)
		return
	}
	if !n.hold(from, request) {
		n.core.Step(n.world.now, protocol.Peer(from), request)
	}
}

// due reports whether a parked read can be answered.
func (n *node) due() bool {
	return slices.ContainsFunc(n.parked, n.ready)
}

func (n *node) ready(p parkedRead) bool {
	st, ok := n.core.Log(p.read.Log)
	return !ok || st.CLSN > p.read.WaitAbove || n.world.now >= p.until
}

func (n *node) polls() {
	kept := n.parked[:0]
	for _, p := range n.parked {
		if n.ready(p) {
			n.world.counters.add(&n.world.counters.Polls)
			n.core.Step(n.world.now, protocol.Peer(p.from), p.read)
		} else {
			kept = append(kept, p)
		}
	}
	n.parked = kept
}

// encode turns a batch's replies into packets. Acknowledgements to the same peer share packets.
func (n *node) encode(a shard.Answers) []outgoing {
	var out []outgoing
	var w wire.Writer
	for i := 0; i < len(a.Acks); {
		to := a.Acks[i].To
		w.Reset(nil, 1400, cluster, 0)
		for ; i < len(a.Acks) && a.Acks[i].To == to; i++ {
			switch a.Acks[i].Ack.Status {
			case protocol.StatusNotActivated:
				n.world.counters.add(&n.world.counters.StaleReturners)
			case protocol.StatusNoSpace:
				n.world.counters.add(&n.world.counters.NoSpace)
			case protocol.StatusConflict:
				n.conflict(&a.Acks[i].Ack)
			}
			err := w.Ack(&a.Acks[i].Ack)
			if !w.Empty() && (errors.Is(err, wire.ErrTooLarge) || errors.Is(err, wire.ErrMixed)) {
				break // the packet is full, or this refusal names a former incarnation
			}
			if err != nil {
				n.world.fail("wire", "%s cannot encode an acknowledgement: %v", n.id, err)
				return out
			}
		}
		out = append(out, outgoing{endpoint(to), classAck, w.Finish()})
	}
	for i := range a.Replies {
		r := &a.Replies[i]
		shard.FillReply(n.core.View(), r, 64<<10)
		w.Reset(nil, wire.MaxFrameBytes, cluster, 0)
		if err := w.Message(r.Msg); err != nil {
			n.world.fail("wire", "%s cannot encode a reply: %v", n.id, err)
			return out
		}
		out = append(out, outgoing{endpoint(r.To), classReply, w.Finish()})
	}
	return out
}

// runs reports whether p belongs to this node.
func (n *node) runs(p *proc) bool {
	return slices.Contains(n.lookups, p) || p != nil &&
		(p == n.collector || p == n.repairer || p == n.packer || slices.Contains(n.workers, p))
}

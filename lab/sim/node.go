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
	feeds       []*feed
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
	writes      *writeQueue  // nil unless the node overlaps its writes
	slow        protocol.Time
	noStore     protocol.Time                 // the object store is unreachable until this time
	refusedAt   protocol.Time                 // when the read-only store first refused a write; 0: it has not
	hungAt      protocol.Time                 // when it last began to hang
	hung        bool                          // the shard's thread stands still
	formatted   bool                          // the disk contains a store
	damaged     bool                          // the disk was damaged on purpose, so "unknown" is a valid reply
	savedDamage map[protocol.LogID]diskDamage // damage while the node is down; key 0 applies to all logs
	loss        uint32                        // the store's loss counter, as saved in the data directory
	lostStore   *vfs.Mem                      // the disk that loseStore took last; it may return
	repairer    *proc
	wants       []protocol.Want   // the repairer's queue
	creditor    protocol.Creditor // see credit.go
	sharding
}

type packet struct {
	from    endpoint
	bytes   []byte
	arrived protocol.Time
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
	n.makeShards()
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
	n.lostStore = nil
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
	if n.formatted && !w.mutant.TrustStore {
		core, report, err = shard.Reopen(shardDir, opt, n.inc, n.loss, w.mutant.Rules, w.now)
	} else {
		core, report, err = shard.Open(shardDir, opt, n.inc, w.mutant.Rules, w.now)
	}
	if err == nil && n.second != nil {
		err = n.openSecond(core, opt)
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
	w.net.hosts[n.endpoint] = n.deliver
	n.serve()
	if n.second != nil {
		n.second.state = nodeUp
		n.second.checkDamage(&lst.RecoveryReport{})
		n.second.serve()
	}
	if w.params.handovers {
		n.balancer = w.spawn(string(n.id)+" balancer", n.balance)
	}
}

// serve starts the procs of a shard.
func (n *node) serve() {
	w := n.world
	if w.params.overlap {
		n.writes = &writeQueue{node: n}
		n.core.Overlap(n.writes)
	}
	n.catalog, n.gate, n.lookups = w.newCatalog(), protocol.NewGate[endpoint](w.mutant.Rules), nil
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
	if n.first == n {
		n.saveDamage()
	}
	if n.balancer != nil {
		n.balancer.kill()
	}
	if n.second != nil && n.second.core != nil {
		n.second.stop()
	}
	n.balancer, n.frozen, n.held, n.written = nil, 0, nil, nil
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
	n.hung, n.refusedAt, n.feeds = false, 0, nil
	n.creditor.Reset(n.world.now)
	n.core, n.inbox, n.tasks, n.outbox, n.parked, n.busy, n.doomed = nil, nil, nil, nil, nil, false, false
	if n.state == nodeUp {
		n.state = nodeDown
	}
}

// crashDisk applies a power cut to the disk. All synced data survives, along with a random part of
// the unsynced data.
func (n *node) crashDisk() {
	n.abandonWrites()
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
		n.abandonWrites()
	}
	n.stop()
	n.disk.Kill()
}

// restart shuts the node down cleanly and schedules a restart.
func (n *node) restart() {
	n.world.tracef("%s: stopped in order", n.id)
	n.world.counters.add(&n.world.counters.Restarts)
	var cores []*shard.Core
	for _, s := range n.shards() {
		cores = append(cores, s.core)
	}
	n.stop()
	var err error
	for _, core := range cores {
		err = errors.Join(err, core.EndOverlap(), core.Close())
	}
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
	n.inbox = append(n.inbox, packet{from: from, bytes: b, arrived: n.world.now})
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
// may fail. The replies are sent only after that, by the "completed" method. If the write overlaps,
// the next cycle begins at once, and a later one sends the replies.
func (n *node) batch() {
	w, life := n.world, n.life
	if n.hung {
		n.busy = false
		return
	}
	if !n.land(shard.MaxInFlight) {
		return
	}
	if n.core.InFlight() == shard.MaxInFlight {
		n.busy = false // the next finished write schedules a cycle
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
	if len(tasks) > 0 && !n.land(0) {
		return
	}
	for _, f := range tasks {
		f()
	}
	n.polls()
	n.pushFeeds()
	n.lookUp()
	n.steerCredit()
	if n.writes != nil && n.overlap() || !n.land(0) {
		return
	}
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
		took = n.writeTime()
	}
	w.after(took, func() {
		if n.life == life {
			n.completed()
		}
	})
}

// writeTime returns how long a write takes that begins now. If the node is doomed, the power fails
// during that time.
func (n *node) writeTime() protocol.Time {
	w, life := n.world, n.life
	took := 5_000 + w.params.diskWrite + protocol.Time(n.rng.ExpFloat64()*float64(w.params.diskWrite)/2)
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
	return took
}

// overlap ends the cycle without waiting for the batch's write, and reports whether it could.
func (n *node) overlap() bool {
	idle, before, st := n.core.Idle() && n.core.InFlight() > 0, n.core.Stats().Overlapped, n.core.Store().Stats()
	if !idle && (n.reclaimDue || n.written != nil || !n.core.Start()) {
		return false
	}
	if !idle && st.InFlight == 0 && len(n.writes.flying) > 0 {
		// A write that begins with none in flight proves all earlier ones, once it is on the disk.
		// Damage from here on may look like a torn tail.
		n.writes.flying[0].proves = &lst.Location{Segment: st.Active, Offset: st.ActiveOffset}
	}
	n.world.counters.OverlappedWrites += int(n.core.Stats().Overlapped - before)
	if n.busy = false; n.land(shard.MaxInFlight) && (len(n.inbox) > 0 || len(n.tasks) > 0 || n.due()) {
		n.schedule()
	}
	return true
}

// land sends the replies of the overlapped batches that are durable, and waits until at most the
// given number are in flight. It reports whether the process still lives.
func (n *node) land(most int) bool {
	for life := n.life; n.life == life; {
		answers, ok, err := n.core.Landed(n.core.InFlight() > most)
		if err != nil {
			n.died(err)
		} else if !ok {
			return true
		} else {
			n.outbox = n.encode(answers)
			n.reply()
		}
	}
	return false
}

// died ends a process whose commit failed. Such a process must never reply again (P14).
func (n *node) died(err error) {
	n = n.first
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
	if f := n.written; f != nil {
		n.written = nil
		f()
	}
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
		if !n.passesOn(from, r.Log, m) {
			n.world.counters.Mended += n.core.Repair(n.world.now, r)
		}
		return
	}
	if r, ok := m.(protocol.Request); ok && n.passesOn(from, r.LogID(), m) {
		return
	}
	if r, ok := m.(*protocol.Read); ok && r.WaitAbove != 0 {
		if st, ok := n.core.Log(r.Log); ok && n.readable(r.Log) <= r.WaitAbove && !st.Deleted {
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
	if n.hold(from, request) {
		return
	}
	if request = n.noteForFeeds(from, request); request != nil {
		n.core.Step(n.world.now, protocol.Peer(from), request)
	}
}

// due reports whether a parked read can be answered.
func (n *node) due() bool {
	return slices.ContainsFunc(n.parked, n.ready)
}

func (n *node) ready(p parkedRead) bool {
	_, ok := n.core.Log(p.read.Log)
	return !ok || n.readable(p.read.Log) > p.read.WaitAbove || n.world.now >= p.until
}

// readable returns a log's watermark, stored or announced.
func (n *node) readable(log protocol.LogID) protocol.LSN {
	st, _ := n.core.Log(log)
	announced, _ := n.core.Machine().Readable(log)
	return max(st.CLSN, announced)
}

func (n *node) polls() {
	kept := n.parked[:0]
	for _, p := range n.parked {
		if n.passesOn(p.from, p.read.Log, p.read) {
			continue
		}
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
			a.Acks[i].Ack.Followed = n.followed(a.Acks[i].Ack.Log)
			a.Acks[i].Ack.Credit = uint32(n.creditor.Credit())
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
	return n.second != nil && n.second.runs(p) || slices.Contains(n.lookups, p) || p != nil &&
		(p == n.collector || p == n.repairer || p == n.packer || slices.Contains(n.workers, p))
}

// sharding is the part of a node that matters in worlds with handovers or several disks. There, a
// second node value is the other shard of the same process, in the same file system. Faults hit the
// first, which takes the second with it. Only the first one's store is ever damaged.
type sharding struct {
	first, second *node // second is nil in other worlds, and in the second shard itself
	owners        map[protocol.LogID]int
	balancer      *proc
	frozen        protocol.LogID // this shard holds its requests
	held          []packet
	written       func() // runs when the current batch is durable
}

func (n *node) makeShards() {
	if n.first = n; n.world.params.handovers || n.world.params.disks {
		n.second = &node{world: n.world, id: n.id, endpoint: n.endpoint, sharding: sharding{first: n},
			rng: derive(n.world.params.seed, string(n.id)+" second")}
	}
}

func (n *node) shards() []*node {
	if n.first.second == nil {
		return []*node{n}
	}
	return []*node{n.first, n.first.second}
}

// of returns the shard that owns a log.
func (n *node) of(log protocol.LogID) *node {
	if n.first.second == nil {
		return n
	}
	i, stored := n.first.owners[log]
	if !stored {
		i = int(log >> 1 & 1)
	}
	return n.shards()[i]
}

// openSecond opens the second shard, and settles the owners as a real node does.
func (n *node) openSecond(first *shard.Core, opt lst.Options) error {
	w, s := n.world, n.second
	core, _, err := shard.Open("/data/shard-1", opt, n.inc, w.mutant.Rules, w.now)
	if err != nil {
		return err
	}
	owners, dropped, err := shard.Settle([]*shard.Core{first, core}, w.now)
	if err != nil {
		return err
	}
	for _, d := range dropped {
		w.counters.add(&w.counters.CopiesSettled)
		w.tracef("%s: %+v", n.id, d)
	}
	if first.Forgetful() {
		core.Forgot()
	}
	n.owners, s.core, s.disk, s.inc, s.damaged = owners, core, n.disk, n.inc, n.damaged
	return nil
}

// passesOn holds a message for a frozen log, or passes it to the log's shard if that is another.
func (n *node) passesOn(from endpoint, log protocol.LogID, m protocol.Message) bool {
	owner := n.of(log)
	if owner == n && (n.frozen == 0 || n.frozen != log) {
		return false
	}
	var w wire.Writer
	w.Reset(nil, wire.MaxFrameBytes, cluster, 0)
	if err := w.Message(m); err != nil {
		n.world.fail("wire", "%s cannot encode a message for its other shard: %v", n.id, err)
	} else if owner == n {
		n.held = append(n.held, packet{from: from, bytes: w.Finish()})
	} else {
		owner.receive(from, w.Finish())
	}
	return true
}

// recorded passes a log's metadata to its shard. A frozen log needs no repair.
func (n *node) recorded(log protocol.LogID, r protocol.Recorded) {
	n.enqueue(func() {
		if owner := n.of(log); owner != n {
			owner.recorded(log, r)
		} else if n.frozen != log {
			n.core.Recorded(log, r)
		}
	})
}

// balance hands random logs over, whatever their load and state, until the world heals. One
// handover in eight is aborted, and as many are hit by a crash.
func (n *node) balance(p *proc) {
	w, r := n.world, n.second.rng
	for {
		if p.sleep(between(r, 5*millisecond, 200*millisecond)); w.healed {
			return
		}
		log := w.logs[r.IntN(len(w.logs))].id
		from := n.of(log)
		target := 1 - slices.Index(n.shards(), from)
		h := shard.NewHandover(log)
		abortAt, crashAt := r.IntN(64), r.IntN(64)
		for i := 0; h.Next() != shard.StepDone; i++ {
			if i == abortAt {
				h.Abort(context.Canceled)
			}
			if i == crashAt {
				n.crashSoon()
			}
			s := from
			if h.Next().InTarget() {
				s = n.shards()[target]
			}
			h.Ended(s.handOver(p, h, log, target))
		}
		if w.tracef("%s: handover of log %s to shard %d: %v", n.id, log, target, h.Err()); h.Err() == nil {
			w.counters.add(&w.counters.Handovers)
		} else {
			w.counters.add(&w.counters.HandoversAborted)
		}
	}
}

// crashSoon cuts the power or kills the process within about one write.
func (n *node) crashSoon() {
	w, r, life := n.world, n.second.rng, n.life
	w.after(between(r, 0, 2*w.params.diskWrite), func() {
		switch {
		case n.life != life || w.healed:
		case r.IntN(2) == 0:
			n.powerCut()
		default:
			n.kill()
			n.restartIn(between(r, millisecond, 200*millisecond))
		}
	})
}

// handOver runs one step in the shard's next batch, and waits for that batch.
func (n *node) handOver(p *proc, h *shard.Handover, log protocol.LogID, target int) (durable bool) {
	done := false
	n.enqueue(func() {
		switch h.Next() {
		case shard.StepFreeze:
			if n.frozen = log; n.gate.Holds(log) {
				h.Abort(shard.ErrUnsettled)
			}
		case shard.StepResume:
			if h.Err() == nil {
				n.first.owners[log] = target
			}
			n.inbox, n.frozen, n.held = append(n.held, n.inbox...), 0, nil
		}
		h.Run(n.core)
		if h.Next() == shard.StepAdopt {
			n.checkAdopted(log)
		}
		rebuilds := n.core.Stats().Rebuilds
		n.written = func() {
			done, durable = true, n.core.Stats().Rebuilds == rebuilds
			p.wake()
		}
	})
	for !done {
		p.wait(n.world.now + forever)
	}
	return durable
}

// checkAdopted verifies that a shard stores every record that it vouches for after a handover.
func (n *node) checkAdopted(log protocol.LogID) {
	held, _ := n.core.Machine().Held(log)
	for _, e := range held {
		for x := e.From; x <= e.To; x++ {
			if _, err := shard.Locate(n.core.View(), log, e.Label, x); err != nil {
				n.world.fail("SH4", "%s has handed log %s over without LSN %d: %v", n.id, log, x, err)
				return
			}
		}
	}
}

package sim

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

// In this world each node has two disks, with one shard on each. One disk after the other hangs,
// fills up or vanishes. Half of the logs are busy, and the others are open but idle. After each
// spell, a check asks whether the fault has cost more than the shard on that disk (DK4, P12, D3).

const (
	spellsOfDisks = 4
	// spellLength leaves time for a failure snapshot, or for a restart and a maintenance open.
	spellLength = 4 * second
	// mendEvery is how often the healer of this world looks for doubts.
	mendEvery = second
)

var diskWorld = &focus{name: "disks", adjust: func(p *params) {
	r := derive(p.seed, "disks")
	p.disks = true
	p.chaos = forever // it ends sooner
	p.logs = 6
	p.writers = 0
	p.readers = 0
	// So that only a failure snapshot archives an idle log.
	p.flushAge = 0
	p.segmentAge = 0
	p.maxRecord = pick(r, 400, 4000)
	p.think = 50 * millisecond
	p.packs = pick(r, 0, 0.5)
	p.collectEvery = second
}}

// diskTrouble is the state of such a world.
type diskTrouble struct {
	*world
	rng  *rand.Rand
	proc *proc
}

// startDiskTrouble starts the applications, the healer and the faults.
func (w *world) startDiskTrouble() {
	t := &diskTrouble{world: w, rng: derive(w.params.seed, "disk trouble")}
	for i, l := range w.logs {
		w.newClient("writer", func(c *client) { t.apply(&writerActor{client: c, log: l}, isBusy(i)) })
	}
	if !w.mutant.LeaveInDoubt {
		w.newClient("maintainer", t.mendDoubts)
	}
	t.proc = w.spawn("disk trouble", func(p *proc) {
		p.sleep(second)
		for range spellsOfDisks {
			spell := pick(t.rng, t.hang, t.fill, t.vanish)
			spell(pick(t.rng, w.nodes...), t.rng.IntN(2))
			p.sleep(between(t.rng, 0, second))
		}
		w.over = true
	})
}

// isBusy reports whether the log with this index is written all the time.
func isBusy(log int) bool { return log%2 == 0 }

// apply is a log's application. It holds the log open. An idle one appends only after an open.
func (t *diskTrouble) apply(a *writerActor, busy bool) {
	for ; !t.healed; a.rest(100 * millisecond) {
		if a.openLog(openOptions{timeout: 3 * second}) != nil {
			continue
		}
		a.appendOne()
		for !a.ended() && !t.healed {
			a.pump(t.now + t.params.think)
			if busy && a.writer.Committed() == a.writer.Next()-1 {
				a.appendOne()
			}
		}
	}
}

// hang stops one shard of n. Its logs must get failure snapshots. In half of the spells another
// node dies too, so that the other shard's logs can commit only if n still serves them.
func (t *diskTrouble) hang(n *node, index int) {
	hung := n.shards()[index]
	alone := t.rng.IntN(2) == 0
	t.tracef("fault: the disk of shard %d of %s hangs; no node dies: %v", index, n.id, alone)
	t.counters.add(&t.counters.DisksHung)
	committed := t.acked()
	t.proc.sleep(100 * millisecond) // the nodes learn of these commits, so a snapshot can prove them
	hung.hung = true
	other := t.nodes[(slices.Index(t.nodes, n)+1)%len(t.nodes)]
	if !alone {
		other.kill()
	}
	t.proc.sleep(silent) // commits in flight end
	before := t.acked()
	t.proc.sleep(spellLength)
	for i, l := range t.logs {
		var unreachable []protocol.Range
		if !alone {
			unreachable = t.missedByLastNode(l, n, other)
		}
		archived := t.archivedThrough(l, unreachable...)
		switch stalled := n.of(l.id) == hung; {
		case stalled && archived < committed[i]:
			t.fail("P12", "log %s is archived through %d, %s after its disk on %s began to hang; it had %d records",
				l.name, archived, ms(spellLength), n.id, committed[i])
		case !stalled && isBusy(i) && t.acked()[i] == before[i]:
			t.fail("DK4", "log %s has committed nothing for %s, because the other disk of %s hangs",
				l.name, ms(spellLength), n.id)
		}
	}
	hung.hung = false
	hung.schedule()
	if !alone {
		other.boot()
	}
}

// missedByLastNode returns the holes in the copy of the only node that still serves a log. A node
// does not fetch what it missed in an earlier spell (P15), and a snapshot holds only what the
// survivors store (P12). These records are on the two failed nodes alone, so nobody can archive
// them. The records before and behind each hole must still be archived.
func (t *diskTrouble) missedByLastNode(l *simLog, failed ...*node) []protocol.Range {
	serving := slices.DeleteFunc(t.members(l), func(n *node) bool { return slices.Contains(failed, n) })
	if len(serving) != 1 {
		return nil
	}
	status, _ := serving[0].of(l.id).core.Log(l.id)
	return status.Missing
}

// acked returns the last acknowledged LSN of each log.
func (t *diskTrouble) acked() (lsns []protocol.LSN) {
	for _, l := range t.logs {
		lsns = append(lsns, t.check.log(l.id).acked)
	}
	return lsns
}

// fill makes the same disk of every node full, as disks do that hold the same logs. Then the nodes
// restart, beginning with n. Each must start, and the audit must find every record.
func (t *diskTrouble) fill(n *node, index int) {
	t.tracef("fault: the disks of all shards %d are full", index)
	t.counters.add(&t.counters.DisksFilled)
	dir := fmt.Sprintf("/shard-%d/", index)
	for _, o := range t.nodes {
		o.disk.Inject(vfs.Fault{Ops: vfs.OpCreate, Path: dir, Err: syscall.ENOSPC})
	}
	t.proc.sleep(spellLength / 2)
	first := slices.Index(t.nodes, n)
	for _, o := range slices.Concat(t.nodes[first:], t.nodes[:first]) {
		o.kill()
		if t.mutant.FullIsLost && index == 0 {
			o.disk.ClearFaults() // the shard goes on empty on another disk
			o.emptyFirstShard()
		}
		o.boot()
	}
	t.proc.sleep(spellLength / 2)
	for _, o := range t.nodes {
		o.disk.ClearFaults()
	}
	t.proc.sleep(spellLength) // a full shard takes appends again only after a while
}

// vanish takes the first shard's disk from n, because only that shard's damage is tracked. Every
// log must be whole again afterwards, although nobody writes to the idle ones.
func (t *diskTrouble) vanish(n *node, _ int) {
	if !t.mayLose(n) {
		return
	}
	t.tracef("fault: a disk of %s vanishes", n.id)
	t.counters.add(&t.counters.DisksVanished)
	n.kill()
	n.emptyFirstShard()
	n.boot()
	for end := t.now + spellLength; t.now < end; t.proc.sleep(100 * millisecond) {
		t.status.next = 0 // the margins must count n out meanwhile
	}
	for i, l := range t.logs {
		if !isBusy(i) && !n.knowsEnd(l.id, t.acked()[i]) {
			t.fail("D3", "%s cannot tell where the idle log %s ends, %s after it lost a disk",
				n.id, l.name, ms(spellLength))
		}
	}
}

// emptyFirstShard removes the store of the first shard of a node that is down.
func (n *node) emptyFirstShard() {
	files, err := n.disk.List(shardDir)
	for i := 0; err == nil && i < len(files); i++ {
		err = n.disk.Mem.Remove(filepath.Join(shardDir, files[i]))
	}
	if err != nil {
		panic(err)
	}
	n.lastWrite = lst.Location{}
	n.addDamage(0, diskDamage{any: true})
}

// mendDoubts does what the healer does: it opens each log that one node is in doubt about, if
// enough others know where the log ends (P16).
func (t *diskTrouble) mendDoubts(c *client) {
	c.proc.sleep(mendEvery)
	for ; !t.healed; c.proc.sleep(mendEvery) {
		for _, l := range t.logs {
			doubting := 0
			knowing := 0
			for _, n := range t.nodes {
				if n.state != nodeUp || n.of(l.id).hung {
					continue
				}
				status, _ := n.of(l.id).core.Log(l.id)
				if n.knowsEnd(l.id, max(status.Highest, status.CLSN, status.ArchivedThrough)) {
					knowing++
				} else if !status.Unsure {
					doubting++
				}
			}
			if doubting == 0 || knowing <= t.params.n-t.params.qw {
				continue
			}
			a := &writerActor{client: c, log: l, maintenance: true}
			if a.openLog(openOptions{maintenance: true, timeout: second}) == nil {
				t.counters.add(&t.counters.DoubtsMended)
				a.close()
			}
			c.writing = nil
		}
	}
}

// deliver receives a packet from the network. A real client sends to the port of each log's shard,
// so a first shard that hangs must not hold up the packets of the second.
func (n *node) deliver(from endpoint, b []byte) {
	if n.hung && n.world.params.disks {
		n.second.receive(from, b)
	} else {
		n.receive(from, b)
	}
}

// stalledLogs is the set of the logs of one shard.
type stalledLogs struct{ shard *node }

func (s stalledLogs) Has(log protocol.LogID) bool { return s.shard.of(log) == s.shard }

// heartbeat returns whether the node replies to a heartbeat, and the logs that the reply names as
// stalled. A node with one disk does not reply while that disk hangs.
func (n *node) heartbeat() (replies bool, stalled protocol.LogSet) {
	if !n.world.params.disks {
		return !n.hung, nil
	}
	for _, s := range n.shards() {
		if s.hung && !n.world.mutant.HideStalls {
			return true, stalledLogs{shard: s}
		}
	}
	return true, nil
}

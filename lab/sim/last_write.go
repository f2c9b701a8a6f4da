package sim

import (
	"bytes"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
)

// flipLastWrite makes the last write of node n matter, and then flips one of its bits. For a moment
// the writers cannot reach one node, so that n is in every quorum. Then they die with n, and their
// successors cannot reach another node.
func (w *world) flipLastWrite(n *node) {
	others := slices.DeleteFunc(slices.Clone(w.nodes), func(o *node) bool { return o == n })
	if len(others) == 0 {
		return
	}
	moment := between(w.faultRand, 2*millisecond, 100*millisecond)
	w.isolate(pick(w.faultRand, others...), moment)
	w.after(moment, func() {
		if w.healed || n.state != nodeUp || !n.land(0) || !w.mayLose(n) {
			return
		}
		end := n.core.Store().Stats()
		n.kill()
		n.restartIn(between(w.faultRand, millisecond, 100*millisecond))
		if n.lastWrite.Segment != end.Active || !w.flipBetween(n, n.lastWrite.Offset, end.ActiveOffset) {
			return
		}
		away := pick(w.faultRand, others...)
		for _, c := range slices.Clone(w.actors) {
			if c.respawn != nil && !c.proc.dead {
				w.killClient(c)
			}
		}
		w.hold(away, between(w.faultRand, 2*second, 5*second))
	})
}

// flipBetween flips a bit in a range of the node's last segment. It does nothing if zeros could
// make the damage look like a tear (S6).
func (w *world) flipBetween(n *node, from, to int64) bool {
	file := segmentFile(n.lastWrite.Segment)
	data, err := n.disk.ReadFile(file)
	if err != nil || from >= to || to > int64(len(data)) {
		return false
	}
	at := from + w.faultRand.Int64N(to-from)
	data[at] ^= 1 << w.faultRand.IntN(8)
	if data[at] == 0 && !w.params.direct {
		return false
	}
	for sector := range slices.Chunk(data[from&^(vfs.SectorBytes-1):to], vfs.SectorBytes) {
		if bytes.Count(sector, []byte{0}) == len(sector) {
			return false
		}
	}
	n.disk.WriteFile(file, data)
	n.addDamage(0, diskDamage{any: true})
	w.counters.add(&w.counters.LastWritesFlipped)
	w.tracef("%s: a bit of the last write flips, at %d of %s", n.id, at, file)
	return true
}

// hold keeps a node down for some time.
func (w *world) hold(n *node, length protocol.Time) {
	if n.state == nodeUp {
		n.kill()
		n.restartIn(length)
	}
}

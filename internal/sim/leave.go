package sim

import (
	"encoding/binary"
	"fmt"

	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// leave passes an installed epoch to the shard, so that it can drop a log that has moved (P17).
// One call in four is delayed, so the log may have moved back to this node by then.
func (n *node) leave(_ collect.Known, installed *protocol.Activate) {
	w, life, delay := n.world, n.life, protocol.Time(0)
	if w.leaveRand.IntN(4) == 0 {
		delay = between(w.leaveRand, millisecond, 2*second)
	}
	w.after(delay, func() {
		if n.life != life {
			return
		}
		n.enqueue(func() {
			if n.core.Leave(installed) {
				w.counters.add(&w.counters.LogsLeft)
				w.tracef("%s leaves log %s at epoch %d", n.id, installed.Settings.Name, installed.Epoch)
			}
		})
	})
}

// notLeft describes a node outside the log's ensemble that still holds the log, or returns "".
func (w *world) notLeft(l *simLog, e protocol.Ensemble) (why string) {
	for _, n := range w.nodes {
		if n.core == nil || e.Index(n.inc) >= 0 {
			continue
		}
		if st, ok := n.core.Log(l.id); ok && !st.Left {
			return fmt.Sprintf("moved away from %s, which still holds it at epoch %d", n.id, st.Promised)
		}
		n.core.View().Streams(binary.BigEndian.AppendUint64(nil, uint64(l.id)), func(id lst.StreamID) bool {
			why = fmt.Sprintf("moved away from %s, whose store still has stream %v", n.id, id)
			return false
		})
	}
	return why
}

package protocol

import (
	"fmt"
	"slices"
)

// A node that restarts cuts off a last write that looks torn. Some damage looks the same, so the
// write may have been acknowledged (S6). The node cannot call its LSNs unknown: after a power
// failure, a log would then not open with one node dead. Instead it marks its replies, and an open
// gives the other nodes a short time before it believes this node's "absent" (D7).

// cutMark ends the damaged ranges of such a reply. No log reaches that LSN.
var cutMark = Range{MaxLSN, MaxLSN}

// cutPatiences is how long an open waits after a cut, in units of OpenerConfig.Patience.
const cutPatiences = 2

// RestoreCut tells the shard that its store has cut off its last writes. It adds the state values
// that record this to the next commit.
func (s *Shard) RestoreCut() {
	for _, id := range slices.Sorted(s.LogIDs()) {
		if l := s.logs[id]; !l.deleted && !l.left && l.lossEpoch < l.promised {
			l.lossEpoch = l.promised
			s.queueState(l)
		}
	}
}

// withCutMark adds the mark to the damaged ranges of a reply, until the node has activated an epoch
// that is newer than its last loss.
func (l *nodeLog) withCutMark(damaged []Range) []Range {
	if l.lossEpoch == 0 || l.lossEpoch < l.activated || isMarked(damaged) || len(damaged) >= MaxExtents {
		return damaged
	}
	return append(damaged, cutMark)
}

func isMarked(damaged []Range) bool { return len(damaged) > 0 && damaged[len(damaged)-1].To == MaxLSN }

// awaitsWitnesses reports whether the open should wait before it ends the log below x.
func (o *Opener) awaitsWitnesses(x LSN) bool {
	if o.cfg.Committed > 0 {
		return false // a live writer knows what it has committed, and resends the rest
	}
	witnesses := 0
	for i := range o.contacts {
		if c := &o.contacts[i]; o.isVoter(c) && !isMarked(c.reply.Damaged) {
			if _, answer := o.answer(c.reply, x); answer == Absent {
				witnesses++
			}
		}
	}
	if witnesses >= o.qr() || !o.awaitsNodesUntil(&o.cutWaitUntil, cutPatiences*o.cfg.Patience) {
		return false
	}
	o.missing = fmt.Errorf("LSN %d: a node that reports it absent has cut off its last write", x)
	return true
}

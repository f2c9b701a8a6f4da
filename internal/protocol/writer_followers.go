package protocol

const (
	// hurriedGap is the time within which a writer in a hurry appends after a commit. One that
	// waits for a follower takes longer.
	hurriedGap = Millisecond / 8
	// hurriedCommits in a row keep chance from delaying the followers of a paced writer.
	hurriedCommits = 8
)

// TellFollowers sends a new watermark at once to the members at which a reader waits for it. The
// driver calls it after a batch of acks. The other members get it with the next append or push.
//
// A writer that keeps appending right after its commits leaves that to those appends, because the
// extra messages would delay them.
func (w *Writer) TellFollowers(now Time) {
	if w.hurry.follow(now, w.committed, w.lastAppend) && w.pushFrom() <= now+pushDelay {
		return
	}
	for i := range w.nodes {
		if n := &w.nodes[i]; now < n.followedUntil && n.watermarkSent < w.committed && w.pushDue(n) {
			w.outbox = append(w.outbox, Send{Node: i, Kind: SendWatermark})
			n.watermarkSent = w.committed
		}
	}
}

// hurry finds out whether a writer appends right after its commits.
type hurry struct {
	committed   LSN
	committedAt Time
	streak      int
}

// follow takes the writer's state after a step, and reports whether it is in a hurry.
func (h *hurry) follow(now Time, committed LSN, lastAppend Time) bool {
	if committed > h.committed {
		h.streak++
		if lastAppend-h.committedAt > hurriedGap {
			h.streak = 0
		}
		h.committed, h.committedAt = committed, now
	}
	return h.streak >= hurriedCommits
}

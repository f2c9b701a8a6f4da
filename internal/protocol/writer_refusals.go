package protocol

import "fmt"

// refusedBy handles a permanent refusal by member i. The writer stops using that member, but one
// refusal does not stop the writer (X6, LY2). The writer stops only if the metadata confirms the
// refusal, a second member reports a conflict, or so many members refuse that no quorum is left.
func (w *Writer) refusedBy(i int, a *Ack) {
	n := &w.nodes[i]
	n.refusal = a.Status
	switch a.Status {
	case StatusFenced:
		n.promised = max(n.promised, a.Promised)
		if n.promised > w.token { // being fenced by our own reopen is expected
			w.requestRecord(&n.checkedFence)
		}
	case StatusDeleted:
		w.requestRecord(&n.checkedDeletion)
	case StatusConflict:
		n.conflict = true
	}
	w.checkQuorum()
	if w.err == nil && !Mutated(w.cfg.Rules.BelieveRefusals) && w.conflicts() < min(2, w.cfg.Qw) {
		return
	}
	switch a.Status {
	case StatusDeleted:
		w.err, w.unconfirmed = ErrDeleted, false
	case StatusConflict:
		w.unconfirmed = false
		// Even if a quorum is left, two writers must not both continue. Each would commit the LSNs
		// for which it reached a quorum first.
		w.err = fmt.Errorf("%w: node %s stores different bytes under LSNs %d to %d of epoch %d. "+
			"Was the machine copied or resumed twice? Open the log again: that fences the other process",
			ErrConflict, w.cfg.Ensemble[i].Node, a.First, a.Last, a.Epoch)
	}
}

// requestRecord asks the driver to read the metadata, unless *done shows that the same refusal by
// the same member has caused a read before.
func (w *Writer) requestRecord(done *bool) {
	w.checkMetadata, *done = w.checkMetadata || !*done, true
}

// conflicts counts the members that have reported different bytes.
func (w *Writer) conflicts() (count int) {
	for i := range w.nodes {
		if w.nodes[i].conflict {
			count++
		}
	}
	return count
}

// checkQuorum stops the writer if permanent refusals leave too few members for a quorum. It does
// not stop a writer that is displaced or is reopening its log, because the new epoch may have other
// members (P11, P16).
func (w *Writer) checkQuorum() {
	reach, kind := 0, ErrQuorumLost
	for i := range w.nodes {
		switch n := &w.nodes[i]; {
		case n.refusal == StatusFenced && n.promised > w.token:
			kind = ErrFenced
		case n.refusal == StatusOK || n.refusal == StatusFenced:
			reach++ // a member fenced by our own reopen still counts, because Reopened resends to it
		}
	}
	if reach >= w.cfg.Qw || w.Displaced() || w.token > w.cfg.Epoch && kind != ErrFenced {
		return
	}
	w.unconfirmed = true
	w.err = fmt.Errorf("%w: %d of %d nodes left at epoch %d, need %d: %s",
		kind, reach, len(w.nodes), w.cfg.Epoch, w.cfg.Qw, w.refusals())
}

func (w *Writer) refusals() string {
	out := ""
	for i := range w.nodes {
		if r := w.nodes[i].refusal; r != StatusOK {
			if out != "" {
				out += ", "
			}
			out += fmt.Sprintf("%s %s", w.cfg.Ensemble[i].Node, r)
			if r == StatusFenced {
				out += fmt.Sprintf(" (promised epoch %d)", w.nodes[i].promised)
			}
		}
	}
	return out
}

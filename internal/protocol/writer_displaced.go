package protocol

import (
	"errors"
	"fmt"
)

// Maintenance may open a log whose writer is silent, in order to move it (P16). Maintenance appends
// nothing, and the log's metadata keeps naming the last user's epoch. If that epoch is this
// writer's, then every record in the log came from this writer or from before its open. The writer
// is only displaced: it reopens the log and continues with the same LSNs and bytes.

// stallAfter is how long a commit may take before the writer suspects that its log has moved.
const stallAfter = 1000 * Millisecond

// RecordSeen tells the writer what the log's metadata shows: its epoch, the epoch of its last user,
// and whether the log is deleted.
func (w *Writer) RecordSeen(e, user Epoch, deleted bool) {
	if w.stoppedForGood() {
		return
	}
	switch {
	case deleted:
		w.err = ErrDeleted
	case e <= w.token:
	case user == w.token && !Mutated(w.cfg.Rules.MaintenanceFences), Mutated(w.cfg.Rules.AfterMaintenance) && user < e:
		w.maintained, w.err = max(w.maintained, e), nil
	case !errors.Is(w.err, ErrFenced):
		w.err = fmt.Errorf("%w: the log's metadata shows epoch %d, this writer has %d", ErrFenced, e, w.token)
	}
	w.unconfirmed = false
}

// stoppedForGood reports whether no reopen can revive the writer.
func (w *Writer) stoppedForGood() bool {
	return w.err != nil && !w.unconfirmed && !errors.Is(w.err, ErrQuorumLost)
}

// Unconfirmed reports whether the writer has stopped only on the word of its nodes. Nodes cannot
// tell maintenance from a new writer. The driver should therefore read the log's metadata and call
// RecordSeen before it reports Err. The read must begin after Unconfirmed became true.
func (w *Writer) Unconfirmed() bool { return w.unconfirmed }

// Displaced reports whether maintenance has opened the log since this writer last acquired an
// epoch. The driver must then reopen the log. Its compare-and-swap must require the epoch that it
// last passed to RecordSeen.
func (w *Writer) Displaced() bool { return w.err == nil && w.maintained > w.token }

// Stalled reports whether the oldest uncommitted record, or the end of a finished writer, has been
// waiting for a quorum for a long time. If the log has moved and its old nodes are gone, no node is
// left to tell the writer. The driver should therefore read the log's metadata now and then.
func (w *Writer) Stalled(now Time) bool {
	if w.committed < w.inFlight.lastSent {
		return now-w.slot(w.committed+1).sentAt > stallAfter
	}
	return w.end != 0 && !w.Settled() && now-w.lastAppend > stallAfter
}

// TokenTaken notifies a live writer that its own client has acquired epoch e for a reopen. The
// writer stops with ErrFenced unless e directly follows the client's previous epoch, or an epoch
// that RecordSeen has shown to be maintenance.
//
// Any other epoch in between belonged to another user, who may have written its own records at LSNs
// that this writer assigned. If this writer continued, it would report the other user's records as
// its own (P10). Neither the tail nor the history reveals this case, because history entries with
// the same start are merged.
func (w *Writer) TokenTaken(e Epoch) error {
	switch {
	case w.stoppedForGood():
	case e != max(w.token, w.maintained)+1:
		w.err = fmt.Errorf("%w: the log's metadata went from epoch %d, which this writer held, to %d",
			ErrFenced, w.token, e)
	default:
		w.token, w.err = e, nil // the nodes of the old epoch no longer matter
	}
	w.unconfirmed = false
	return w.err
}

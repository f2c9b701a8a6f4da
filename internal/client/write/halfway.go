package write

import (
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// A move needs the object store three times: to acquire its epoch, for the nodes to confirm that
// epoch, and to install it. The old epoch works until the nodes are fenced, so the writer appends
// until then. To the opener, such an append is a message that was delayed. Only a store that fails
// between the fence and the install stops the writer, and its errors then say so.

// progress is how far the writer's reopen has come. The writer's mu guards it.
type progress struct {
	to     protocol.Ensemble // of the latest attempt that got as far as the nodes
	step   takeover.Step     // of the running attempt
	fenced bool              // some attempt has ended the old epoch
	err    error             // why the latest attempt, or read of the metadata, has failed
}

// Reached implements takeover.Live.
func (w *Writer) Reached(step takeover.Step, epoch protocol.Epoch, to protocol.Ensemble) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p := &w.progress; w.reopening && epoch == w.owner.Epoch && step > p.step { // calls may overtake each other
		p.to = to
		p.step = step
		if step >= takeover.Fenced {
			p.fenced = true
			p.err = nil
		}
	}
}

// needsStore reports whether the object store has caused err.
func needsStore(err error) bool {
	return errors.Is(err, meta.ErrUnavailable) || errors.Is(err, meta.ErrUnknown)
}

// explain adds the move to err, if one stands in the writer's way.
func (p *progress) explain(err error, machine *protocol.Writer, reopening bool, store fmt.Stringer) error {
	var what string
	switch {
	case machine.Unconfirmed() && errors.Is(machine.Err(), protocol.ErrFenced):
		what = "a move of the log or a new writer has fenced this one; telling which"
	case machine.Displaced():
		what = "a move of the log has displaced the writer; reopening the log"
	case reopening && p.to != nil:
		what = fmt.Sprintf("the log's move to %s is unfinished; it", strings.Join(p.to.Names(), ", "))
	case reopening:
		what = "a move of the log is unfinished; it"
	default:
		return err
	}
	waiting := fmt.Sprintf("waits for the object store %s", store)
	switch {
	case needsStore(p.err):
		return fmt.Errorf("%w; %s %s (%v)", err, what, waiting, p.err)
	case p.step == takeover.Fencing || p.step == takeover.Fenced:
		return fmt.Errorf("%w; %s waits for the nodes, which need the object store too", err, what)
	case p.err != nil && p.step != takeover.Installing:
		err = fmt.Errorf("%w; %s has failed (%v)", err, what, p.err)
		if errors.Is(p.err, protocol.ErrNoSpace) { // the rest of p.err must not decide the kind of err
			return failure.Reworded(err.Error(), errors.Join(err, protocol.ErrNoSpace))
		}
		return err
	}
	return fmt.Errorf("%w; %s %s", err, what, waiting)
}

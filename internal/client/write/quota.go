package write

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
)

// When a tenant has exceeded its quota on a node, each ack from that node tells the writer how long
// to pause. The writer assigns no LSN during the pause. The caller can therefore still choose to
// drop a record, and the nodes rarely have to refuse a record that already has an LSN.

// askEvery is how often a paused writer asks the nodes again, if the application wants to append.
const askEvery = 250 * time.Millisecond

// errPaused means that the nodes have asked the writer to pause.
var errPaused = errors.New("the tenant has used up its quota on the log's nodes")

// notePause records the pause that an ack from peer i requests. The writer pauses only until a
// write quorum is ready again, so a single node cannot stall the writer. Callers hold mu.
func (w *Writer) notePause(now protocol.Time, i int, wait protocol.Time) {
	if wait == 0 && w.pauses[i] <= now {
		return
	}
	w.pauses[i] = now + wait
	sorted := w.pauses
	slices.Sort(sorted[:len(w.peers)])
	w.pausedUntil.Store(int64(sorted[w.quorum-1]))
}

// paused reads the clock only if there has ever been a pause.
func (w *Writer) paused() bool {
	until := protocol.Time(w.pausedUntil.Load())
	return until != 0 && w.client.Now() < until
}

// pause returns the remaining time of the current pause. The result is at least a microsecond,
// because the caller has just seen errPaused.
func (w *Writer) pause() time.Duration {
	return max(time.Duration(protocol.Time(w.pausedUntil.Load())-w.client.Now()), time.Microsecond)
}

// askAgain sends a heartbeat, whose acks update the pause. The writer then notices a raised quota,
// and a standby does not mistake the paused writer for a dead one.
func (w *Writer) askAgain() {
	now, last := int64(w.client.Now()), w.askedAt.Load()
	if now-last >= int64(askEvery) && w.askedAt.CompareAndSwap(last, now) {
		w.Heartbeat()
	}
}

// waitForQuota sleeps for part of the pause. It returns false if the call does not have enough time
// left to wait for the whole pause.
func (w *Writer) waitForQuota(ctx context.Context, p *conn.Pacer) bool {
	pause := w.pause()
	if pause > askEvery {
		w.askAgain()
	}
	return p.Allows(ctx, pause) && p.Wait(ctx, min(pause, askEvery))
}

func (w *Writer) overloaded(op string) error {
	w.askAgain()
	return &failure.Error{Kind: failure.ErrOverloaded, Op: op, Log: w.name, Retryable: true, RetryAfter: w.pause(),
		Err: errPaused}
}

package write

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/planted"
	"github.com/btrlog/btrlog/retry"
)

// confirmAgain is the pause between two rounds of Confirm.
const confirmAgain = 100 * time.Millisecond

// Confirm implements btrlog.Writer.Confirm.
//
// A takeover needs the promises of a read quorum, and that shares a node with every write quorum.
// So none was complete before a write quorum has answered that it still promises this epoch.
func (w *Writer) Confirm(ctx context.Context) error {
	ctx, done := w.client.CallContext(ctx)
	defer done()
	for {
		if err := w.Err(); err != nil {
			return err
		}
		if planted.Has(planted.ConfirmAsksNobody) || w.stillPromised(ctx) {
			return nil
		}
		w.Heartbeat() // its replies tell a writer that it was fenced, or that its log has moved
		if retry.Sleep(ctx, confirmAgain) != nil {
			return failure.Waited("confirm", w.name, ctx, "waiting for a quorum to confirm this writer's epoch")
		}
	}
}

// stillPromised asks each node once.
func (w *Writer) stillPromised(ctx context.Context) bool {
	w.mu.Lock()
	epoch := w.result.Config.Epoch
	members := w.result.Config.Ensemble
	missing := w.result.Config.Qw
	w.mu.Unlock()
	votes := make(chan bool, len(members))
	for _, m := range members {
		ask := func() {
			s, err := w.client.Transport.AskSilence(m, w.id, epoch)
			votes <- err == nil && s.Promised == epoch && !s.Deleted
		}
		if !w.client.Transport.Go(ask) {
			return false
		}
	}
	for left := len(members); missing > 0 && missing <= left; left-- {
		select {
		case agrees := <-votes:
			if agrees {
				missing--
			}
		case <-ctx.Done():
			return false
		}
	}
	return missing == 0
}

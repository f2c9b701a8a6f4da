package write

import (
	"context"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/protocol"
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

		poll := w.promisePoll() // the log may have moved since the last round
		if poll.stillPromised(ctx) {
			return nil
		}
		w.Heartbeat() // its replies tell a writer that it was fenced, or that its log has moved
		if retry.Sleep(ctx, confirmAgain) != nil {
			return failure.Waited("confirm", w.name, ctx, "waiting for a quorum to confirm this writer's epoch")
		}
	}
}

// promisePoll asks the nodes of one epoch whether they still promise it.
type promisePoll struct {
	client  *conn.Conn
	log     protocol.LogID
	epoch   protocol.Epoch
	members protocol.Ensemble
	quorum  int
}

func (w *Writer) promisePoll() promisePoll {
	w.mu.Lock()
	defer w.mu.Unlock()
	opened := &w.result.Config
	return promisePoll{client: w.client, log: w.id, epoch: opened.Epoch, members: opened.Ensemble, quorum: opened.Qw}
}

// stillPromised asks each node once.
func (p promisePoll) stillPromised(ctx context.Context) bool {
	return p.quorumAgrees(ctx, func(m protocol.Member) bool {
		s, err := p.client.Transport.AskSilence(m, p.log, p.epoch)
		return err == nil && s.Promised == p.epoch && !s.Deleted
	})
}

// quorumAgrees asks all nodes at once, and returns as soon as the outcome is known.
func (p promisePoll) quorumAgrees(ctx context.Context, ask func(protocol.Member) bool) bool {
	votes := make(chan bool, len(p.members))
	for _, m := range p.members {
		if !p.client.Transport.Go(func() { votes <- ask(m) }) {
			return false
		}
	}

	missing := p.quorum
	for left := len(p.members); missing > 0 && missing <= left; left-- {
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

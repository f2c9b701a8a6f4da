package write

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// orderTaker accepts the healer's orders for one writer, one at a time.
type orderTaker struct {
	client  *conn.Conn
	name    string
	mu      *sync.Mutex // the writer's, which guards machine
	machine *protocol.Writer
	obey    func(wire.Order) error

	obeying atomic.Bool // an order is being carried out
}

// take reports whether the order is accepted. It is carried out in the background, unless ctx ends.
func (t *orderTaker) take(ctx context.Context, o wire.Order, slots chan struct{}) bool {
	if t.isPast(o.Epoch) {
		return false
	}
	if !t.obeying.CompareAndSwap(false, true) {
		return true
	}
	t.client.Transport.Go(func() {
		defer t.obeying.Store(false)
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return
		}
		if err := t.obey(o); err != nil && ctx.Err() == nil {
			t.client.Log.Repeat(slog.LevelWarn, t.name, "btrlog: the writer cannot move its log as the healer asks",
				"log", t.name, "nodes", o.Nodes, "error", err)
		}
	})
	return true
}

// isPast reports whether the writer has a higher epoch. Nodes replay recent orders to a client that
// is new to them. A void order must not occupy the writer, or the next order would be claimed and
// dropped, and the healer would wait for that move until its deadline.
func (t *orderTaker) isPast(epoch protocol.Epoch) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.machine.Epoch() > epoch
}

// Claim implements conn.Mover.
func (w *Writer) Claim(o wire.Order, slots chan struct{}) bool {
	return !w.maintenance && w.orders.take(w.ctx, o, slots)
}

func (w *Writer) obey(o wire.Order) error {
	ctx, cancel := context.WithTimeout(w.ctx, w.client.Config.Timeout)
	defer cancel()
	rec, err := w.readRecord(ctx)
	if err != nil {
		return err
	}
	w.mu.Lock()
	w.recordSeen(rec, false)
	epoch, current := w.machine.Epoch(), rec.Owner() == w.owner && rec.Epoch == o.Epoch && !w.closing
	w.advanceAndUnlock()
	if !current {
		return nil
	}
	if err := checkOrder(rec, o); err != nil {
		return err
	}
	return w.moveByItself(epoch, takeover.Target{Nodes: o.Nodes, WriteQuorum: o.Qw, ChosenBy: takeover.ByCluster})
}

// checkOrder refuses an order that would change the log's size or quorum in a way that its metadata
// does not ask for. One faulty node could otherwise take a log for itself alone.
func checkOrder(rec *meta.LogRecord, o wire.Order) error {
	n, goal := len(o.Nodes), rec.Goal()
	reachesGoal := n == goal.N && o.Qw == goal.Qw
	keepsShape := n == rec.Options.N && o.Qw == rec.Options.Qw
	// The cheap profile commits on all its nodes, so after a failure it must go on with fewer. Two
	// are the fewest that keep one node from having the log alone.
	usesSurvivors := goal.Survive == protocol.SurviveZoneAndNodeCheap && n == o.Qw && n >= 2 && n <= goal.N
	if reachesGoal || keepsShape || usesSurvivors {
		return nil
	}
	return fmt.Errorf("the order is for %d nodes and a write quorum of %d, but the log should have %s", n, o.Qw, goal)
}

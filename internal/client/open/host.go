package open

import (
	"context"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/conn"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
)

// host is the takeover.Host of a real cluster. The connection has the methods that are not in this
// package.
type host struct{ *conn.Conn }

func (h host) Deadline(ctx context.Context) protocol.Time {
	deadline, _ := ctx.Deadline() // every call of the client sets one
	return protocol.Time(deadline.Sub(h.Transport.Began()))
}

func (host) Sleep(ctx context.Context, d time.Duration) error { return retry.Sleep(ctx, d) }

func (host) Beside(ctx context.Context, work func(context.Context)) takeover.Task {
	ctx, cancel := context.WithCancel(ctx)
	t := &task{cancel: cancel}
	t.Go(func() { work(ctx) })
	return t
}

type task struct {
	sync.WaitGroup
	cancel context.CancelFunc
}

func (t *task) Stop() {
	t.cancel()
	t.Wait()
}

func (h host) Locate(ctx context.Context, e protocol.Ensemble) { h.Transport.LocateAll(ctx, e) }

func (h host) Ask(ctx context.Context, e protocol.Ensemble, request func(int) protocol.Request) []protocol.Message {
	replies := make([]protocol.Message, len(e))
	for i, r := range h.AskAll(ctx, e, request) {
		replies[i] = r.Msg
	}
	return replies
}

func (h host) Attempting(string) func(*takeover.Result, error) {
	began := time.Now()
	h.Transport.ExpectWait()
	return func(_ *takeover.Result, err error) { h.CountOpen(began, err) }
}

func (h host) Rescued(name string) { h.Transport.Go(func() { h.CallHealer(h.Ctx, name) }) }

func (h host) Warn(message string, args ...any) { h.Log.Warn(message, args...) }

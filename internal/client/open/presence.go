package open

import (
	"context"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A store that allows one write a second to an object delays the second write of every open.
// Standbys would take that for silence, and fence each other in turn. So the opener repeats its
// Open meanwhile. The time is limited, so that a standby replaces an opener whose store hangs.
const (
	presentEvery = 100 * time.Millisecond
	presentFor   = 3 * time.Second
)

// stayPresent keeps the nodes hearing from the opener until the returned function is called.
func (call *openCall) stayPresent(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithTimeout(ctx, presentFor)
	var running sync.WaitGroup
	running.Go(func() {
		ticker := time.NewTicker(presentEvery)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				call.repeatOpen()
			case <-ctx.Done():
				return
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func (call *openCall) repeatOpen() {
	var out transport.Outbox
	m := &protocol.Open{Log: call.id, Epoch: call.epoch, Nonce: call.nonce, Req: uint64(call.epoch), Name: call.name}
	call.mu.Lock()
	for _, member := range call.members {
		if call.replied[member.Incarnation] {
			_ = call.nodes[member.Node].Send(call.client.Now(), &out, m) // it was encoded before
		}
	}
	call.mu.Unlock()
	call.client.Transport.Send(&out)
}

package transport

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A caller that receives may stay in the kernel for longer than a retransmission should wait.
func TestTimersRunBesideASyncThatReceives(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	tr := New(ctx, Config{Log: sparselog.New(slog.Default())})
	defer tr.Close()
	defer cancel()
	tr.receiver.role.Lock()
	defer tr.receiver.role.Unlock()
	if err := tr.Start(testCluster, nil); err != nil {
		t.Fatal(err)
	}
	fired := make(chan struct{})
	tr.arm(&timer{index: -1, fire: func(protocol.Time, *Outbox) { close(fired) }}, tr.Now())
	select {
	case <-fired:
	case <-time.After(2 * time.Minute):
		t.Error("the timer did not fire while a caller held the role")
	}
}

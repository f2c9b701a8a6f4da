//go:build hosts

package postgres

import (
	"context"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/firewall"
)

func TestSilentConnectionsToTheServerAreReplaced(t *testing.T) {
	outlast := func(b *testbed) {
		firewall.Outlast(b.T, []int{b.db.Port}, func(ctx context.Context) error {
			_, err := b.db.Query(ctx, "SET synchronous_commit = on", "INSERT INTO t VALUES (1)")
			return err
		})
	}

	t.Run("plain", func(t *testing.T) {
		t.Parallel()
		b := newTestbed(t)
		b.run(b.client, ReceiverConfig{Log: testbedLog}).awaitState(Streaming)
		outlast(b)
	})
	t.Run("credentials", func(t *testing.T) {
		g := newGuarded(t)
		g.protect()
		outlast(g.testbed)
	})
}

package security_test

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// A client needs the right to delete if it moves a copy. A node's certificate lacks that right.
func TestNodesStillMoveACopy(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t, func(cfg *node.Config) {
		cfg.Host = string(cfg.ID)
		cfg.PeerInterval = 300 * time.Millisecond
		cfg.PeerTimeout = 2 * time.Second
		mover.Enable(cfg)
	})
	s := newScene(c, c.Client(), "acme.orders", request{prepare: asCopy})
	cluster.Must(t, update(btrlog.LogUpdate{Resize: &btrlog.Resize{Replicas: 1}})(s, s.admin))
	wait.For(t, "the move", func() bool { return len(strings.Fields(cluster.NodesOf(t, s.admin, s.log.Name))) == 1 })
	cluster.Check(t, c.Reader(s.admin, s.log.Name), 1, 3)
}

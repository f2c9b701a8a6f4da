package client_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// The limits of the healer and of a writer's own moves restart with these reports.
func TestAMoveReportsTheRecordsThatItCopies(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Replicas: 1, Nodes: []string{"n1"}, FlushAge: -time.Second})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 100)
	cluster.Fill(t, w, 1) // now the node knows that the others are committed

	var reports atomic.Int64
	ctx, stop := timelimit.OnMoved(cluster.Patient(t), func() { reports.Add(1) })
	defer stop()
	cluster.Must(t, w.Reopen(ctx, btrlog.ReopenOptions{Nodes: []string{"n2"}}))
	if reports.Load() == 0 {
		t.Error("the move has reported no progress, so a long one would be cut off and start again")
	}
}

package test

import (
	"context"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestAGroupIsTrimmedOnlyUpToAnArchivedCut(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	client := c.Client()
	c.NodeStore.ArchiveDown.Store(true)
	g := must(order.Create(ctx, client, "group", btrlog.LogOptions{}))(t)
	add(t, client, "a", "a1", "a2")
	cluster.Must(t, g.Join(ctx, "a"))
	cluster.Must(t, g.Leave(ctx, "a"))

	const refusal = "nothing was trimmed"
	err := cluster.TimesOut(t, 500*time.Millisecond, cluster.Mentions(refusal),
		func(ctx context.Context) error { return g.Trim(ctx, 3) })
	fails(t, err, btrlog.ErrUnavailable, refusal, "archive")
	equal(t, must(client.Info(ctx, "group"))(t).TrimBefore, 1)

	c.NodeStore.ArchiveDown.Store(false)
	cluster.Must(t, g.Trim(ctx, 3))
	first := must(client.Info(ctx, "group"))(t).TrimBefore
	if first <= 1 {
		t.Fatalf("want the order log trimmed once the archive is back, but it begins at LSN %d", first)
	}
	must(must(client.OpenArchiveReader(ctx, "group"))(t).Read(ctx, first, nil))(t)
}

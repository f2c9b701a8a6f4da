package test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

func TestAGroupSwitchesRegionsOnlyWithItsMembers(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	east := cluster.NewPlain(t, cluster.OneShard, cluster.Three...).Client()
	west := cluster.NewPlain(t, cluster.OneShard, cluster.Three...).Client()
	g := must(order.Create(ctx, east, "group", btrlog.LogOptions{}))(t)
	add(t, east, "a", "a1")
	cluster.Must(t, g.Join(ctx, "a"))
	cluster.Must(t, g.Leave(ctx, "a"))
	add(t, east, "b", "b1")
	cluster.Must(t, g.Join(ctx, "b"))

	options := mirror.Options{Logs: []string{"group", "b"}, Formats: []own.Format{order.Format()}}
	_, err := mirror.Switch(ctx, east, west, options)
	fails(t, err, nil, "stay together", "these too: a;")
	options.Logs = nil
	must(mirror.Switch(ctx, east, west, options))(t)

	g = must(order.Open(ctx, west, "group"))(t)
	add(t, west, "b", "b2")
	cluster.Must(t, g.Leave(ctx, "b"))
	sameOrder(t, must(read(t, g, order.ReadOptions{}))(t), "1=a1 2=b1 3=b2")
}

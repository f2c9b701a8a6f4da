package test

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

func TestPlainReadsAndExportsStopAtAnAcceptedLoss(t *testing.T) {
	c, client, g := smallGroup(t)
	ctx := cluster.Patient(t)
	b := c.Reader(client, "b")
	first := btrlog.LostRange{From: 1, To: 1}
	fails(t, client.Discard(ctx, "b", b.ID(), first), btrlog.ErrHeld)
	cluster.Must(t, client.DiscardLog(ctx, b.Info(), first, btrlog.Terms{Despite: btrlog.DespiteHolds}))
	got, err := read(t, g, order.ReadOptions{})
	sameOrder(t, got, "1=a1 2=a2")
	fails(t, err, btrlog.ErrDataLoss, "log b", "place 4")
	sink := files.New(files.InDirectory(t.TempDir()), files.JSONLines)
	fails(t, export.Run(ctx, client, "b", sink, export.Options{}), btrlog.ErrDataLoss)

	_, err = own.Copy(ctx, client, "group", client, "copy", own.CopyOptions{Formats: []own.Format{order.Format()}})
	fails(t, err, btrlog.ErrInvalid, "it is a group")
}

func TestAGroupGoesOnBehindADiscardedRecord(t *testing.T) {
	c, client, g := smallGroup(t)
	ctx := cluster.Patient(t)
	stranger := client.As(btrlog.Mark{Kind: "group"})
	w := c.Writer(stranger, "group")
	stray := cluster.Fill(t, w, 1)
	add(t, client, "b", "b2")
	fails(t, g.Leave(ctx, "b"), order.ErrNotGroup, fmt.Sprint("btrlog log discard --from ", stray))
	log := c.Reader(client, "group").Info()
	terms := btrlog.Terms{Despite: btrlog.DespiteHolds}
	cluster.Must(t, stranger.DiscardLog(ctx, log, btrlog.LostRange{From: stray, To: stray}, terms))
	cluster.Must(t, g.Leave(ctx, "b"))
	var all []string
	report := func(gap order.Gap) error {
		all = append(all, fmt.Sprint(gap))
		return nil
	}
	for r, err := range g.ReadCrossingGaps(ctx, order.ReadOptions{From: 4}, report) {
		all = append(all, fmt.Sprintf("%d=%s", must(r, err)(t).Place, r.Data))
	}
	equal(t, fmt.Sprint(all), "[4=a3 {5 1000000000000004 group} 1000000000000005=b2]")
}

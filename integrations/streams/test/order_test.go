package test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// sameOrder compares a result of read with the records that a group should have.
func sameOrder(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Fatalf("the group's records differ; each is shown as PLACE=DATA\nwant: %s\n got: %s", want, got)
	}
}

// read returns the records that a group yields, as "PLACE=DATA" with spaces between them.
func read(t *testing.T, g *order.Group, o order.ReadOptions) (string, error) {
	var all []string
	for r, err := range g.Read(cluster.Patient(t), o) {
		if err != nil {
			return strings.Join(all, " "), err
		}
		all = append(all, fmt.Sprintf("%d=%s", r.Place, r.Data))
	}
	return strings.Join(all, " "), nil
}

// smallGroup returns the order a1 a2 b1 a3, without a merger. Only b is still a member.
func smallGroup(t *testing.T) (*cluster.Cluster, *btrlog.Client, *order.Group) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	client := c.Client()
	g := must(order.Create(ctx, client, "group", btrlog.LogOptions{}))(t)
	add(t, client, "a", "a1", "a2")
	add(t, client, "b", "b1")
	cluster.Must(t, g.Join(ctx, "a", "b"))
	cluster.Must(t, g.Leave(ctx, "b", "a"))
	add(t, client, "a", "a3")
	var joins sync.WaitGroup
	for _, log := range []string{"a", "b", "a"} {
		joins.Go(func() { cluster.Must(t, g.Join(ctx, log)) })
	}
	joins.Wait()
	cluster.Must(t, g.Leave(ctx, "a"))
	return c, client, g
}

func TestPlacesHoldsAndTrims(t *testing.T) {
	c, client, g := smallGroup(t)
	ctx := cluster.Patient(t)
	a := c.Reader(client, "a").ID()
	b := c.Reader(client, "b").ID()
	for from, want := range []string{"1=a1 2=a2 3=b1 4=a3", "1=a1 2=a2 3=b1 4=a3", "2=a2 3=b1 4=a3", "3=b1 4=a3",
		"4=a3", "", ""} {
		sameOrder(t, must(read(t, g, order.ReadOptions{From: order.Place(from)}))(t), want)
	}
	equal(t, must(g.Place(ctx, b, 1))(t), 3)
	_, err := g.Place(ctx, a, 4)
	fails(t, err, order.ErrNotMember)
	brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err = g.Place(brief, b, 2)
	fails(t, err, btrlog.ErrUnavailable, "merger")
	_, err = order.Open(ctx, client, "a")
	fails(t, err, order.ErrNotGroup)
	_, err = order.Create(ctx, client, "a", btrlog.LogOptions{})
	fails(t, err, btrlog.ErrExists)
	fails(t, g.Join(ctx, "group"), btrlog.ErrInvalid)
	fails(t, g.Trim(ctx, 6), btrlog.ErrInvalid)
	fails(t, client.Trim(ctx, "a", 2), btrlog.ErrHeld)
	fails(t, client.Trim(ctx, "group", 2), btrlog.ErrHeld)

	cluster.Must(t, g.Trim(ctx, 4))
	cluster.Must(t, client.Trim(ctx, "a", 3))
	fails(t, client.Trim(ctx, "a", 4), btrlog.ErrHeld)
	sameOrder(t, must(read(t, g, order.ReadOptions{}))(t), "4=a3")
	_, err = read(t, g, order.ReadOptions{From: 3})
	fails(t, err, btrlog.ErrTrimmed)
	_, err = g.Place(ctx, a, 2)
	fails(t, err, btrlog.ErrTrimmed)

	cluster.Must(t, g.Trim(ctx, 5))
	add(t, client, "a", "a4")
	cluster.Must(t, client.Trim(ctx, "a", 5))
	epoch := must(client.Info(ctx, "group"))(t).Epoch
	fails(t, g.Join(ctx, "a"), btrlog.ErrTrimmed)
	equal(t, must(client.Info(ctx, "group"))(t).Epoch, epoch) // no merger was fenced
	cluster.Must(t, g.Delete(ctx))
	cluster.Must(t, client.Delete(ctx, "b"))
}

func TestAGoneRecordIsNeverSkipped(t *testing.T) {
	c, client, g := smallGroup(t)
	ctx := cluster.Patient(t)
	cold := order.ReadOptions{ArchiveOnly: true}
	wait.For(t, "all is archived", func() bool { got, _ := read(t, g, cold); return got == "1=a1 2=a2 3=b1 4=a3" })
	endsAtThree := func(kind error) {
		t.Helper()
		got, err := read(t, g, order.ReadOptions{Follow: true})
		fails(t, err, kind, "place 3")
		sameOrder(t, got, "1=a1 2=a2")
	}
	for _, h := range must(client.Info(ctx, "b"))(t).Holds {
		cluster.Must(t, client.ReleaseHold(ctx, "b", h))
	}
	cluster.Must(t, client.Trim(ctx, "b", 2))
	endsAtThree(btrlog.ErrTrimmed)
	cluster.Must(t, client.Delete(ctx, "b"))
	add(t, client, "b", "impostor")
	endsAtThree(btrlog.ErrNotFound)
	for _, node := range cluster.Three {
		c.Stop(node)
	}
	for _, key := range keys(t, c.Store, "arch/"+c.Reader(client, "a").ID().String()) {
		if first, _, _ := cluster.RangeOf(key); first == 1 {
			cluster.Must(t, c.Store.Delete(ctx, key))
		}
	}
	_, err := read(t, g, cold)
	fails(t, err, nil, "place 1")
}

func TestAGroupWithAStrayRecordCanBeDeleted(t *testing.T) {
	client := cluster.New(t, cluster.Three...).Client()
	ctx := cluster.Patient(t)
	g := must(order.Create(ctx, client, "group", btrlog.LogOptions{}))(t)
	add(t, client, "member")
	cluster.Must(t, g.Join(ctx, "member"))
	_, err := client.OpenWriter(ctx, "group", btrlog.WriterOptions{})
	fails(t, err, btrlog.ErrWrongKind)
	cluster.Must(t, client.SetMark(ctx, "group", 0, btrlog.Mark{})) // as in a group of an earlier release
	add(t, client, "group", "stray")
	cluster.Must(t, g.Delete(ctx))
	equal(t, len(must(client.Info(ctx, "member"))(t).Holds), 0)
}

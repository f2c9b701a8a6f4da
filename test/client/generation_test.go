package client_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func openOrders(t *testing.T, client *btrlog.Client, o btrlog.WriterOptions) *btrlog.Writer {
	t.Helper()
	cluster.Must(t, client.CheckOpen(cluster.Patient(t), "orders", o))
	w, err := client.OpenWriter(cluster.Patient(t), "orders", o)
	cluster.Must(t, err)
	return w
}

// wantRefusedOpen also checks that the dry run says the same, and that the epoch stays.
func wantRefusedOpen(t *testing.T, client *btrlog.Client, o btrlog.WriterOptions, kind error, text string) {
	t.Helper()
	ctx := cluster.Patient(t)
	before, err := client.Info(ctx, "orders")
	cluster.Must(t, err)
	_, refusal := client.OpenWriter(ctx, "orders", o)
	if !errors.Is(refusal, kind) || !strings.Contains(refusal.Error(), text) {
		t.Fatalf("an open with %+v: got %v, want %v with %q", o, refusal, kind, text)
	}
	if err := client.CheckOpen(ctx, "orders", o); err == nil || err.Error() != refusal.Error() {
		t.Errorf("the dry run says %v, and the open %v", err, refusal)
	}
	if now, err := client.Info(ctx, "orders"); err != nil || now.UserEpoch != before.UserEpoch {
		t.Errorf("the refused open has raised the epoch from %d to %d: %v", before.UserEpoch, now.UserEpoch, err)
	}
}

// wantGeneration checks that the log shows a generation above 1, and enforces it.
func wantGeneration(t *testing.T, c *cluster.Cluster, client *btrlog.Client, want uint64) {
	t.Helper()
	if got := c.Reader(client, "orders").Info().Generation; got != want {
		t.Fatalf("the log has the generation %d, want %d", got, want)
	}
	wantRefusedOpen(t, client, btrlog.WriterOptions{Generation: want - 1}, btrlog.ErrFenced, "was replaced")
	wantRefusedOpen(t, client, btrlog.WriterOptions{}, btrlog.ErrInvalid, "force the open")
}

func TestAReplacedOwnerFencesNobody(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	cluster.Fill(t, c.Writer(client, "orders"), 1)
	owner := openOrders(t, c.Client(), btrlog.WriterOptions{Generation: 5})

	wantGeneration(t, c, client, 5)
	for _, o := range []btrlog.WriterOptions{
		{Generation: 4, Force: true},
		{Generation: 4, NoAppends: true},
		{Generation: 4, IfSilentFor: time.Hour},
		{Generation: 4, Nodes: cluster.Three},
	} {
		wantRefusedOpen(t, client, o, btrlog.ErrFenced, "generation 4 was replaced by generation 5")
	}
	cluster.Fill(t, owner, 1)

	for _, o := range []btrlog.WriterOptions{{Generation: 5}, {Force: true}} {
		cluster.Fill(t, openOrders(t, client, o), 1)
		wantGeneration(t, c, client, 5)
	}
	openOrders(t, client, btrlog.WriterOptions{Generation: 1 << 63, NoAppends: true})
	wantGeneration(t, c, client, 1<<63)
	cluster.Check(t, c.Reader(client, "orders"), 1, 4)
}

func TestAStrangerGivesAMarkedLogNoGeneration(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	c.Create(client.As(btrlog.Mark{Kind: "shop"}), "orders", btrlog.LogOptions{})
	wantRefusedOpen(t, client, btrlog.WriterOptions{Generation: 1, NoAppends: true}, btrlog.ErrWrongKind, "shop")
}

func TestMovesAndRecoveriesKeepTheGeneration(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	ctx := cluster.Patient(t)
	client := c.Client()
	log := c.Create(client, "orders", btrlog.LogOptions{Nodes: cluster.Three})
	owner := openOrders(t, c.Client(), btrlog.WriterOptions{Generation: 5})
	cluster.Fill(t, owner, 2)

	move := btrlog.MoveOptions{Nodes: []string{"n1", "n2", "n4"}, IfSilentFor: time.Millisecond}
	wait.For(t, "the move", func() bool { return client.MoveLog(ctx, "orders", move) == nil })
	wantGeneration(t, c, client, 5)
	cluster.Fill(t, owner, 2) // it takes its log back
	cluster.Must(t, owner.Reopen(ctx, btrlog.ReopenOptions{Nodes: cluster.Three}))
	wantGeneration(t, c, client, 5)

	cluster.Must(t, client.Discard(ctx, "orders", log.ID, btrlog.LostRange{From: 4, To: 4}))
	wantGeneration(t, c, client, 5)

	// This is a restore, after all disks are lost.
	c.ArchiveAll()
	c.LoseDisks(cluster.Three...)
	c.AcceptLoss(cluster.Three...)
	client = c.Client()
	wantGeneration(t, c, client, 5)
	cluster.Fill(t, openOrders(t, client, btrlog.WriterOptions{Generation: 5}), 1)
}

package client_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

func declare(t *testing.T, c *cluster.Cluster, client *btrlog.Client, log string, d btrlog.Declaration) {
	t.Helper()
	c.Create(client, log, btrlog.LogOptions{})
	cluster.Must(t, c.Writer(client, log).Declare(cluster.Patient(t), d))
}

func belongings(t *testing.T, client *btrlog.Client, log string) btrlog.Belongings {
	t.Helper()
	info, err := client.Info(cluster.Patient(t), log)
	cluster.Must(t, err)
	b, err := client.Belongings(cluster.Patient(t), info)
	cluster.Must(t, err)
	return b
}

func TestPartNamesItsWhole(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	ofShop := btrlog.Declaration{Whole: btrlog.Ref{Name: "shop"}}
	declare(t, c, client, "shop", btrlog.Declaration{Parts: []string{"index", "stranger"},
		Needs: []btrlog.Ref{{Name: "prices"}}})
	declare(t, c, client, "index", ofShop)
	declare(t, c, client, "unlisted", ofShop)
	declare(t, c, client, "stranger", btrlog.Declaration{})
	declare(t, c, client, "prices", btrlog.Declaration{})

	for _, log := range []string{"shop", "index"} {
		b := belongings(t, client, log)
		if b.Logs[0].Name != "shop" || !slices.Equal(b.Parts(), []string{"index"}) ||
			!slices.Equal(b.Missing, []string{"stranger"}) || len(b.Needs) != 1 {
			t.Errorf("log %s has the belongings %+v", log, b)
		}
	}
	for _, log := range []string{"unlisted", "stranger", "prices"} {
		if b := belongings(t, client, log); b.HasParts() {
			t.Errorf("log %s is taken for a part of %s", log, b.Logs[0].Name)
		}
	}

	whole := belongings(t, client, "shop").Logs
	if _, err := own.DeleteLog(ctx, client, whole[1], btrlog.Terms{}); !errors.Is(err, own.ErrPart) {
		t.Fatalf("want ErrPart, got %v", err)
	}
	cluster.Must(t, client.SetHold(ctx, "index", btrlog.Hold{Name: "reader"}))
	if _, err := own.DeleteLog(ctx, client, whole[0], btrlog.Terms{}); !errors.Is(err, btrlog.ErrHeld) {
		t.Fatalf("want the hold of a part to keep the whole, got %v", err)
	}
	_, err := own.DeleteLog(ctx, client, whole[0], btrlog.Terms{Despite: btrlog.DespiteHolds})
	cluster.Must(t, err)
	var left []string
	for log, err := range client.Logs(ctx, "") {
		cluster.Must(t, err)
		left = append(left, log.Name)
	}
	if !slices.Equal(left, []string{"prices", "stranger", "unlisted"}) {
		t.Fatalf("the deletion has left %v", left)
	}

	declare(t, c, client, "shop", btrlog.Declaration{Parts: []string{"unlisted"}})
	if parts := belongings(t, client, "shop").Parts(); len(parts) > 0 {
		t.Errorf("a new log has got the parts %v of an old one", parts)
	}
}

func TestReplacedWriterDeclaresNothing(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	c.Create(client, "shop", btrlog.LogOptions{})
	replaced := c.Writer(client.As(btrlog.Mark{Kind: "shop"}), "shop")
	c.Writer(client, "shop")
	if err := replaced.Declare(cluster.Patient(t), btrlog.Declaration{}); !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("want ErrFenced, got %v", err)
	}
}

func TestOwnerMarksItsLogAndWaitsWithPartsForTheLevel(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	c.SetLevel(release.Level6)
	client := c.Client()
	c.Create(client, "shop", btrlog.LogOptions{})
	writer := c.Writer(client, "shop")

	cfg := own.Config{Log: "shop", Mark: btrlog.Mark{Kind: "shop"}, Force: true}
	cfg.Declares.Parts = []string{"index"}
	if _, err := own.Acquire(ctx, client, cfg); !errors.Is(err, btrlog.ErrNotFinalized) {
		t.Fatalf("want ErrNotFinalized, got %v", err)
	}
	cluster.Fill(t, writer, 1) // it fails if the writer is fenced

	cfg.Declares = btrlog.Declaration{Objects: true}
	for _, level := range []release.Level{release.Level6, release.Level7} {
		c.SetLevel(level)
		log, err := own.Acquire(ctx, client, cfg)
		cluster.Must(t, err)
		cluster.Must(t, log.Close(ctx))
		if info := belongings(t, client, "shop").Logs[0]; info.Mark != cfg.Mark ||
			info.Declared.Objects != (level == release.Level7) {
			t.Fatalf("at level %d, the log has the mark %v and the declaration %+v", level, info.Mark, info.Declared)
		}
	}
}

func TestLogsThatAreOnlyNamedLikeASet(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	names := []string{"shop", "shop.0", "shop.checkpoints"}
	for _, log := range names {
		c.Create(client, log, btrlog.LogOptions{Positions: true})
		_, err := client.OpenWriter(cluster.Patient(t), log, btrlog.WriterOptions{Generation: 1, NoAppends: true})
		cluster.Must(t, err)
	}
	for _, log := range belongings(t, client, "shop").Logs {
		b, err := own.WholeOf(cluster.Patient(t), client, log)
		if err != nil || b.HasParts() {
			t.Errorf("a deletion of %s would take %+v (error: %v)", log.Name, b, err)
		}
	}
}

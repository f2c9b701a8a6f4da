package client_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestMarkKeepsStrangersOut(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	// Through a node, each write is reviewed too.
	plain := c.Client(func(cfg *btrlog.Config) {
		cfg.Store = nil
		cfg.Nodes = []string{c.Address("n1")}
	})
	mark := btrlog.Mark{Kind: "shop", Label: "orders of 2026"}
	owner := plain.As(mark)
	created := c.Create(owner, "orders", btrlog.LogOptions{Positions: true, Nodes: cluster.Three})
	if created.Mark != mark {
		t.Fatalf("want the mark %v, got %v", mark, created.Mark)
	}
	w := c.Writer(owner, "orders")
	cluster.AppendAt(t, w, 10, 20, 30)

	age := time.Hour
	strangers := map[string]*btrlog.Client{"no kind": plain, "another kind": plain.As(btrlog.Mark{Kind: "x"})}
	for who, stranger := range strangers {
		_, open := stranger.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
		_, standby := stranger.OpenWriter(ctx, "orders", btrlog.WriterOptions{IfSilentFor: time.Millisecond})
		_, limit := stranger.UpdateLog(ctx, "orders", btrlog.LogUpdate{RetainAge: &age})
		for what, err := range map[string]error{
			"an open": open, "a standby's open": standby, "a retention limit": limit,
			"another mark":       stranger.SetMark(ctx, "orders", 0, btrlog.Mark{Kind: "x"}),
			"a trim":             stranger.Trim(ctx, "orders", 2),
			"a trim by position": stranger.TrimPosition(ctx, "orders", 20),
		} {
			if !errors.Is(err, btrlog.ErrWrongKind) || !errors.Is(err, btrlog.ErrInvalid) ||
				!strings.Contains(err.Error(), "shop (orders of 2026)") {
				t.Errorf("%s with %s: want ErrWrongKind that names the owner, got %v", what, who, err)
			}
		}
	}
	info, err := plain.UpdateLog(ctx, "orders", btrlog.LogUpdate{FlushAge: &age})
	if err != nil || info.Epoch != w.Info().Epoch || info.TrimBefore != 1 || info.Options.RetainAge != 0 {
		t.Fatalf("want the log untouched by the refusals, got %+v, %v", info, err)
	}
	cluster.Must(t, w.Trim(ctx, 2))
	cluster.Must(t, owner.Trim(ctx, "orders", 3))

	// An operator can still fence the log, but gains no right to trim by that.
	fence, err := plain.OpenWriter(ctx, "orders", btrlog.WriterOptions{NoAppends: true})
	cluster.Must(t, err)
	if err := fence.Trim(ctx, 4); !errors.Is(err, btrlog.ErrWrongKind) {
		t.Errorf("want ErrWrongKind for a trim by the operator's writer, got %v", err)
	}
	cluster.Must(t, plain.Delete(ctx, "orders"))
}

func TestMarkOfAnExistingLog(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	c := cluster.New(t, cluster.Three...)
	plain := c.Client()
	mark := btrlog.Mark{Kind: "shop"}
	c.Create(plain, "orders", btrlog.LogOptions{RetainBytes: 1 << 30})
	cluster.Fill(t, c.Writer(plain, "orders"), 2)
	w := c.Writer(c.Client().As(mark), "orders")

	if err := plain.SetMark(ctx, "orders", 0, mark); !errors.Is(err, btrlog.ErrInvalid) {
		t.Errorf("want ErrInvalid for a mark beside a retention limit, got %v", err)
	}
	cluster.Must(t, plain.SetMark(ctx, "orders", w.Info().ID, btrlog.Mark{Kind: "shop", Trimmable: true}))
	cluster.Must(t, plain.Trim(ctx, "orders", 2))
	if _, err := plain.OpenWriter(ctx, "orders", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrWrongKind) {
		t.Errorf("want ErrWrongKind for a stray open, got %v", err)
	}
	cluster.Fill(t, w, 1) // neither the mark nor the refusal has fenced it
	cluster.Must(t, plain.SetMark(ctx, "orders", 0, btrlog.Mark{}))
	cluster.Fill(t, c.Writer(plain, "orders"), 1)
}

func TestEncryptedLogGetsNoLabel(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	keys, err := btrlog.ParseKeyRing(encrypt.NewKeys(time.Now()).Text())
	cluster.Must(t, err)
	client := c.Client(func(cfg *btrlog.Config) { cfg.Keys = keys }).As(btrlog.Mark{Kind: "shop", Label: "a secret"})
	if got := c.Create(client, "orders", btrlog.LogOptions{}).Mark; got != (btrlog.Mark{Kind: "shop"}) {
		t.Errorf("want only the kind in the metadata, got %v", got)
	}
}

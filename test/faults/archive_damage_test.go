package faults_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// If an archived object is damaged and no node has its records, Scan and Follow return ErrDataLoss
// with the range. Later records remain readable (A5, R18).
func TestDamagedObjectIsALoss(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{SegmentBytes: 64 << 10, Window: 16})
	w := c.Writer(client, "orders")
	record := func(x btrlog.LSN) []byte { return bytes.Repeat(fmt.Appendf(nil, "%8d.", x), 100) }
	const n, archived, hit = 400, 300, 100
	for x := btrlog.LSN(1); x <= n; x++ {
		if _, err := w.Append(t.Context(), record(x)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Sync(t.Context(), n); err != nil {
		t.Fatal(err)
	}
	for name := range c.Nodes {
		wait.For(t, "the nodes have dropped what is archived", func() bool { return c.Dropped(name) >= archived })
	}
	flip(t, c.NodeStore, hit)

	r := c.Reader(c.Client(), "orders")
	var lost *btrlog.Error
	read := func(name string, seq func(func(btrlog.Record, error) bool), next btrlog.LSN) btrlog.LSN {
		t.Helper()
		for rec, err := range seq {
			if err != nil {
				if !errors.As(err, &lost) || !errors.Is(err, btrlog.ErrDataLoss) || lost.From > hit || lost.To < hit {
					t.Fatalf("%s at LSN %d: %v, want ErrDataLoss around LSN %d", name, next, err, hit)
				}
				return lost.To + 1
			}
			if rec.LSN != next || !bytes.Equal(rec.Data, record(next)) {
				t.Fatalf("%s: LSN %d, %.20q; want %d", name, rec.LSN, rec.Data, next)
			}
			next++
		}
		return next
	}
	next := read("scan", r.Scan(t.Context(), 1, n), 1)
	if next > archived {
		t.Fatalf("the loss of one object reaches to LSN %d", next-1)
	}
	if end := read("scan behind the loss", r.Scan(t.Context(), next, n), next); end != n+1 {
		t.Fatalf("the scan behind the loss ended at LSN %d", end-1)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	if got := read("follow", r.Follow(ctx, 1), 1); got != next {
		t.Fatalf("the follower found the loss to end at %d, the scan at %d", got-1, next-1)
	}
	if _, err := r.Read(t.Context(), hit, nil); !errors.Is(err, btrlog.ErrDataLoss) {
		t.Fatalf("read of a record in a damaged object: %v", err)
	}
}

// flip damages the archived objects that hold LSN x.
func flip(t *testing.T, store objstore.Store, x btrlog.LSN) {
	t.Helper()
	flipped := 0
	for o, err := range objstore.All(t.Context(), store, "arch/") {
		if err != nil {
			t.Fatal(err)
		}
		first, last, ok := cluster.RangeOf(o.Key)
		if !ok || x < first || x > last {
			continue
		}
		body, info, err := objstore.ReadAll(t.Context(), store, o.Key, 1<<20)
		if err != nil {
			t.Fatal(err)
		}
		for i := 100; i < len(body); i += 1000 {
			body[i] ^= 1
		}
		if _, err := store.Put(t.Context(), o.Key, body, info.Metadata, objstore.Always()); err != nil {
			t.Fatal(err)
		}
		flipped++
	}
	if flipped == 0 {
		t.Fatalf("no object holds LSN %d", x)
	}
}

// Whatever the store replies to reads of the archive, intact records are neither reported as lost
// nor given up. That also holds through a node.
func TestRefusedReadIsNoLoss(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	refusing := faulty.New(c.NodeStore.Store, faulty.Config{})
	c.NodeStore.Store, c.Store.Store = refusing, refusing
	c.Start("n1")
	client := c.Client()
	id := c.Create(client, "log", btrlog.LogOptions{Replicas: 1, FlushAge: 20 * time.Millisecond}).ID
	w := c.Writer(client, "log")
	cluster.Fill(t, w, 10)
	cluster.Must(t, w.Close(cluster.Patient(t)))
	wait.For(t, "the log is archived", func() bool { return c.ArchivedThrough("n1") == 10 })
	c.Stop("n1")
	c.Wipe("n1")
	c.Start("n1")
	proxied := c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Nodes = nil, []string{c.Address("n1")} })
	recoverLog := func(ctx context.Context, client *btrlog.Client) error {
		info, err := client.Info(cluster.Patient(t), "log")
		cluster.Must(t, err)
		_, err = client.OpenWriter(ctx, "log", btrlog.WriterOptions{Replace: map[string]string{"n1": "n1"},
			AcceptLoss: &btrlog.AcceptLoss{Log: id, Epoch: info.Epoch, Gone: []string{"n1"}, Wait: time.Millisecond}})
		return err
	}

	refusing.Add(faulty.Rule{Ops: faulty.Get, Prefix: "arch/", Fault: faulty.Replied,
		Reply: faulty.Reply{Cloud: "s3", Status: 400, Code: "KMS.DisabledException"}})
	for _, client := range []*btrlog.Client{client, proxied} {
		r, err := client.OpenArchiveReader(cluster.Patient(t), "log")
		cluster.Must(t, err)
		if _, err := r.Read(cluster.Patient(t), 1, nil); !errors.Is(err, btrlog.ErrUnavailable) ||
			!cluster.Mentions("KMS")(err) {
			t.Errorf("Read: %v", err)
		}
	}
	err := cluster.TimesOut(t, time.Second, cluster.Mentions("KMS"),
		func(ctx context.Context) error { return recoverLog(ctx, client) })
	if !errors.Is(err, btrlog.ErrUnavailable) || !cluster.Mentions("KMS")(err) {
		t.Errorf("an open that accepts loss: %v", err)
	}
	refusing.Heal()
	cluster.Must(t, recoverLog(cluster.Patient(t), client))
	cluster.Check(t, c.Reader(client, "log"), 1, 10)
}

//go:build btrlog_synctest

package timed_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// inMemory reports whether a reader can return a record without any request.
func inMemory(r *btrlog.Reader, x btrlog.LSN) bool {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := r.Read(ended, x, nil)
	return err == nil
}

func TestAWalkThroughTheArchiveTakesFewSerialRequests(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := agedLog(t, smallRecords(22_000)...)
		store := &cluster.DistantStore{Store: l.Store}
		client := l.Client(func(cfg *btrlog.Config) { cfg.Store = store })
		for what, step := range map[string]int{"backwards": -1, "forwards": 1, "one transaction's records": -37} {
			r := l.Reader(client, "wal")
			store.WantSerial(t, what, 11, func() {
				first := 1
				if step < 0 {
					first = 20_000
				}
				for x := first; x >= 1 && x <= 20_000; x += step {
					l.read(r, btrlog.LSN(x))
				}
			})
		}
		r := l.Reader(client, "wal")
		store.WantSerial(t, "a backward scan", 10, func() {
			cluster.Must(t, l.wantBackward(r.ScanBackward(t.Context(), 1, 20_000), 20_000, 1))
		})
	})
}

func TestSeveralWalksOfOneReaderAreReadAhead(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const walks, each = 8, 2500
		l := recentLog(t, smallRecords(walks*each)...)
		r := l.Reader(l.Client(), "wal")
		before := l.ByHTTP()
		var walking sync.WaitGroup
		for i := range btrlog.LSN(walks) {
			walking.Go(func() {
				for x := (i + 1) * each; x > i*each; x-- {
					data, err := r.Read(t.Context(), x, nil)
					if err != nil || !l.is(x, data) {
						t.Errorf("LSN %d has %.40q, %v", x, data, err)
						return
					}
				}
			})
		}
		walking.Wait()
		if requests := l.ByHTTP() - before; requests == 0 || requests > 15*walks {
			t.Errorf("%d walks took %d requests", walks, requests)
		}
	})
}

func TestRandomReadsFetchNothingElse(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const reads = 100
		l := recentLog(t, smallRecords(30_000)...)
		client := l.Client()
		r, random := l.Reader(client, "wal"), rand.New(rand.NewPCG(1, 1))
		for range reads {
			x := 1 + btrlog.LSN(random.IntN(int(l.last)))
			l.read(r, x)
			if !inMemory(r, x) {
				t.Fatalf("LSN %d was not kept", x)
			}
		}
		pool := &cluster.Inner(client).Records
		if pool.Bytes() > reads<<10 {
			t.Errorf("%d random reads have left %d bytes", reads, pool.Bytes())
		}
		<-time.After(31 * time.Second)
		if pool.Bytes() != 0 {
			t.Errorf("an idle client keeps %d bytes", pool.Bytes())
		}
	})
}

func TestDestroyedRecordsLeaveTheCache(t *testing.T) {
	for what, d := range map[string]destruction{
		"a trim": {want: btrlog.ErrTrimmed, do: func(ctx context.Context, c *btrlog.Client, _ btrlog.LogID) error {
			return c.Trim(ctx, "wal", 9)
		}},
		"a discard": {want: btrlog.ErrDataLoss, do: func(ctx context.Context, c *btrlog.Client, id btrlog.LogID) error {
			return c.Discard(ctx, "wal", id, btrlog.LostRange{From: 5, To: 10})
		}},
		"a deletion": {want: btrlog.ErrNotFound, do: func(ctx context.Context, c *btrlog.Client, _ btrlog.LogID) error {
			return c.Delete(ctx, "wal")
		}},
	} {
		for _, by := range []string{"this client", "another, while idle", "another, while busy"} {
			for _, memory := range []string{"reader", "writer"} {
				t.Run(what+" by "+by+", in the memory of the "+memory, func(t *testing.T) {
					cluster.Simulate(t, func(t *testing.T) { d.check(t, by, memory) })
				})
			}
		}
	}
}

type destruction struct {
	do   func(context.Context, *btrlog.Client, btrlog.LogID) error
	want error
}

func (d destruction) check(t *testing.T, by, memory string) {
	l := recentLog(t, smallRecords(10)...)
	client, ctx := l.client, t.Context()
	if memory == "reader" {
		client = l.Client()
	}
	r := l.Reader(client, "wal")
	if memory == "writer" && !inMemory(r, 7) {
		t.Fatal("the reader does not use the writer's memory")
	}
	l.read(r, 7)
	destroyer := client
	if by != "this client" {
		destroyer = l.Client()
	}
	cluster.Must(t, d.do(ctx, destroyer, r.ID()))

	switch by {
	case "another, while idle":
		<-time.After(time.Second)
	case "another, while busy":
		for range 100 {
			_, _ = r.Read(ctx, 7, nil) // either result is right
			<-time.After(10 * time.Millisecond)
		}
	}
	for range 2 {
		_, err := r.Read(ctx, 7, nil)
		wantError(t, err, d.want, "")
	}
}

// The client reaches the object store directly, so only the nodes can tell it.
func TestARevocationEmptiesTheCache(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.NewSecure(t)
		admin := c.Client()
		c.Create(admin, "acme.wal", btrlog.LogOptions{FlushAge: -1})
		cluster.Fill(t, c.Writer(admin, "acme.wal"), 3)
		dir := c.CA.Client(t.TempDir(), "shop", auth.Grant{Tenant: "acme", Ops: auth.AnyOnLog})
		tenant := c.Client(func(cfg *btrlog.Config) { cfg.Credentials = btrlog.Credentials{Dir: dir} })
		r := c.Reader(tenant, "acme.wal")
		_, err := r.Read(t.Context(), 2, nil)
		cluster.Must(t, err)
		staysFor := func(d time.Duration) bool {
			for end := time.Now().Add(d); time.Now().Before(end); <-time.After(50 * time.Millisecond) {
				inMemory(r, 2)
			}
			return inMemory(r, 2)
		}
		if !staysFor(3 * time.Second) {
			t.Fatal("the record has left the cache for no reason")
		}

		policy, err := c.Catalog().UpdatePolicy(t.Context(), func(p *auth.Policy) error {
			p.Tenants["acme"] = auth.Tenant{Disabled: true}
			return nil
		})
		cluster.Must(t, err)
		for _, n := range c.Nodes {
			wait.For(t, "the new policy", func() bool { return n.Status().Security.PolicyRevision == policy.Revision })
		}
		if staysFor(time.Second) {
			t.Error("the record is served a second after the revocation")
		}
	})
}

func TestReadsFromTheNodesGoOnWithoutTheStore(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		l := recentLog(t, smallRecords(10)...)
		store := &mutedStore{Store: l.Store}
		r := l.Reader(l.Client(func(cfg *btrlog.Config) { cfg.Store = store }), "wal")
		l.read(r, 7)
		store.muted.Store(true)
		for range 300 {
			<-time.After(300 * time.Millisecond)
			began := time.Now()
			l.read(r, 7)
			if took := time.Since(began); took > 500*time.Millisecond {
				t.Fatalf("a read took %v", took)
			}
		}
		store.muted.Store(false)
	})
}

func TestTheCacheKeepsAnEncryptedLogEncrypted(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1")
		keys := cluster.NewKeys(t)
		withKeys := func(cfg *btrlog.Config) { cfg.Keys = keys }
		client := c.Client(withKeys)
		c.Create(client, "wal", btrlog.LogOptions{Replicas: 1, Positions: true})
		w := c.Writer(client, "wal")
		for x := btrlog.LSN(1); x <= 200; x++ {
			_, err := w.AppendAt(t.Context(), btrlog.Position(10*x), cluster.Payload(x))
			cluster.Must(t, err)
		}
		cluster.Must(t, w.Sync(t.Context(), 200))

		r := c.Reader(c.Client(withKeys), "wal")
		for range 2 { // a read that decrypted in the cache would spoil the second round
			for x := btrlog.LSN(200); x > 0; x-- {
				data, err := r.Read(t.Context(), x, []byte("before "))
				if err != nil || string(data) != "before "+string(cluster.Payload(x)) {
					t.Fatalf("LSN %d has %q, %v", x, data, err)
				}
			}
		}
		next := btrlog.LSN(200)
		for record, err := range r.ScanBackward(t.Context(), 0, 0) {
			cluster.Must(t, err)
			if string(record.Data) != string(cluster.Payload(next)) || record.Position != btrlog.Position(10*next) {
				t.Fatalf("got %+v, want LSN %d", record, next)
			}
			next--
		}
		if next != 0 {
			t.Errorf("the scan has ended above LSN %d", next)
		}
	})
}

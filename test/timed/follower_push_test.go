package timed_test

import (
	"bytes"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// replica is a follower of the log "orders" that takes a record when the test says so.
type replica struct {
	t    *testing.T
	pull func() (btrlog.Record, error, bool)
	stop func()
	last btrlog.LSN
}

func newReplica(c *cluster.Cluster, client *btrlog.Client) *replica {
	r := &replica{t: c.T}
	r.pull, r.stop = iter.Pull2(c.Reader(client, "orders").Follow(cluster.Patient(c.T), 1))
	c.T.Cleanup(r.stop)
	return r
}

// gets takes the records up to an LSN, which have the given size.
func (r *replica) gets(last btrlog.LSN, size int) {
	r.t.Helper()
	for r.last < last {
		r.last++
		rec, err, _ := r.pull()
		if err != nil || rec.LSN != r.last || !bytes.Equal(rec.Data, cluster.Record(r.last, size)) {
			r.t.Fatalf("followed to LSN %d with %d bytes, want LSN %d: %v", rec.LSN, len(rec.Data), r.last, err)
		}
		clear(rec.Data) // no other follower may see that
	}
}

// deliver commits one record, and has the replicas take it.
func deliver(t *testing.T, w *btrlog.Writer, size int, replicas ...*replica) {
	t.Helper()
	last := cluster.AppendSizes(cluster.Patient(t), t, w, size)
	for _, r := range replicas {
		r.gets(last, size)
	}
}

// awaitPushes returns once several records in a row have reached the replicas without HTTP.
func awaitPushes(c *cluster.Cluster, w *btrlog.Writer, size int, replicas ...*replica) {
	c.T.Helper()
	wait.For(c.T, "records to be pushed", func() bool {
		before := c.ByHTTP()
		for range 5 {
			deliver(c.T, w, size, replicas...)
		}
		return c.ByHTTP() == before
	})
}

// wantWithin checks a duration, but only on the simulated clock.
func wantWithin(t *testing.T, limit time.Duration, what string, step func()) {
	t.Helper()
	began := time.Now()
	step()
	if took := time.Since(began); took > limit && slowlock.LetsTimePass {
		t.Errorf("%s takes %v, want at most %v", what, took, limit)
	}
}

func ordersOn(c *cluster.Cluster, o btrlog.LogOptions) (*btrlog.Client, *btrlog.Writer) {
	client := c.Client()
	c.Create(client, "orders", o)
	return client, c.Writer(client, "orders")
}

func TestRecordsArePushed(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		writers, w := ordersOn(c, btrlog.LogOptions{})
		shared := c.Client()
		replicas := []*replica{newReplica(c, writers), newReplica(c, shared), newReplica(c, shared)}
		for _, size := range []int{128, 9000, 50_000} {
			awaitPushes(c, w, size, replicas...)
		}
		for _, size := range []int{200_000, 20, 200_000, 20} { // the large ones fit no push
			wantWithin(t, 20*time.Millisecond, "a delivery", func() { deliver(t, w, size, replicas...) })
		}

		<-time.After(5 * time.Second) // longer than a subscription lasts
		wantWithin(t, 20*time.Millisecond, "a delivery after a rest", func() { deliver(t, w, 20, replicas...) })
		replicas[1].stop()
		wantWithin(t, 20*time.Millisecond, "a delivery to the rest", func() { deliver(t, w, 20, replicas[2]) })
	})
}

// A writer that does not wait for its follower must not pay for a push after each commit.
func TestCommitsInAHurrySharePushes(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const commits = 200
		c := cluster.New(t, cluster.Three...)
		_, w := ordersOn(c, btrlog.LogOptions{})
		client := c.Client()
		r := newReplica(c, client)
		awaitPushes(c, w, 100, r)
		var taking sync.WaitGroup
		last, before := r.last+commits, cluster.Inner(client).Transport.Stats().Received
		taking.Go(func() {
			for range commits {
				if lsn, err := w.Append(t.Context(), cluster.Record(w.Committed()+1, 100)); err == nil {
					_ = w.Sync(t.Context(), lsn) // the follower misses a record that fails
				}
			}
		})
		r.gets(last, 100)
		taking.Wait()
		pushes := cluster.Inner(client).Transport.Stats().Received - before
		if pushes > commits*2/3 && slowlock.LetsTimePass {
			t.Errorf("%d commits took %d pushes", commits, pushes)
		}
	})
}

func TestFollowersSpreadOverTheNodes(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		_, w := ordersOn(c, btrlog.LogOptions{})
		var replicas []*replica
		for range 24 {
			replicas = append(replicas, newReplica(c, c.Client()))
		}
		wait.For(t, "no node to have all followers", func() bool {
			deliver(t, w, 100, replicas...)
			most, all := 0, 0
			for _, n := range c.Nodes {
				followers := 0
				for _, shard := range n.Status().Detail {
					followers += shard.Parked
				}
				most, all = max(most, followers), all+followers
			}
			return all >= len(replicas) && most < len(replicas)
		})
	})
}

// Both followers share a client, and so a subscription. The slow one misses more than is kept.
func TestSlowFollowerDelaysNobody(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const size = 30_000
		c := cluster.New(t, cluster.Three...)
		_, w := ordersOn(c, btrlog.LogOptions{})
		client := c.Client()
		quick, slow := newReplica(c, client), newReplica(c, client)
		awaitPushes(c, w, size, quick, slow)
		for range 100 {
			wantWithin(t, 20*time.Millisecond, "a delivery", func() { deliver(t, w, size, quick) })
		}
		slow.gets(w.Committed(), size)
		awaitPushes(c, w, size, quick, slow)
	})
}

func TestFollowerBehindATrim(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const size = 30_000
		c := cluster.New(t, cluster.Three...)
		client, w := ordersOn(c, btrlog.LogOptions{})
		quick, slow := newReplica(c, client), newReplica(c, client)
		awaitPushes(c, w, size, quick, slow)
		for range 100 {
			deliver(t, w, size, quick)
		}
		before := w.Committed()
		cluster.Must(t, client.Trim(cluster.Patient(t), "orders", before))
		awaitPushes(c, w, size, quick)

		for { // it may get what it had received before the trim
			rec, err, _ := slow.pull()
			var e *btrlog.Error
			if errors.Is(err, btrlog.ErrTrimmed) && errors.As(err, &e) && e.From == slow.last+1 && e.To == before-1 {
				return
			}
			slow.last++
			if err != nil || rec.LSN != slow.last || rec.LSN >= before {
				t.Fatalf("followed to LSN %d, want LSN %d or a trim before %d: %v", rec.LSN, slow.last, before, err)
			}
		}
	})
}

// The old nodes keep running, and look like those of an idle log.
func TestSubscriptionFollowsAMove(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, "n1", "n2", "n3", "n4", "n5", "n6")
		client, w := ordersOn(c, btrlog.LogOptions{Nodes: cluster.Three})
		r := newReplica(c, c.Client())
		awaitPushes(c, w, 100, r)
		w, err := client.OpenWriter(cluster.Patient(t), "orders",
			btrlog.WriterOptions{Replace: map[string]string{"n1": "n4", "n2": "n5", "n3": "n6"}})
		cluster.Must(t, err)
		wantWithin(t, 4*time.Second, "the first delivery", func() { deliver(t, w, 100, r) })
		awaitPushes(c, w, 100, r)
	})
}

// hanger is an observer that can hold a node's shards.
type hanger struct{ until atomic.Pointer[chan struct{}] }

func (h *hanger) Batch(int, int, int, time.Duration) {
	if until := h.until.Load(); until != nil {
		<-*until
	}
}

// A follower leaves a node only if that fails, so one of the three is its node when it does.
func TestSubscriberLeavesANodeThatFails(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		hangers := map[string]*hanger{}
		c := cluster.NewPlain(t, func(cfg *node.Config) {
			hangers[string(cfg.ID)] = new(hanger)
			cfg.Observer = hangers[string(cfg.ID)]
		}, cluster.Three...)
		_, w := ordersOn(c, btrlog.LogOptions{})
		r := newReplica(c, c.Client())
		for _, name := range cluster.Three {
			awaitPushes(c, w, 100, r)
			func() {
				released := make(chan struct{})
				defer close(released)
				hangers[name].until.Store(&released)
				wantWithin(t, 250*time.Millisecond, "a delivery beside a hung node", func() { deliver(t, w, 100, r) })
				awaitPushes(c, w, 100, r)
			}()
		}
		for _, name := range cluster.Three {
			c.Stop(name)
			wantWithin(t, 250*time.Millisecond, "a delivery beside a stopped node", func() { deliver(t, w, 100, r) })
			c.Start(name)
			awaitPushes(c, w, 100, r)
		}
	})
}

func TestAwaitNeedsNoHTTP(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		_, w := ordersOn(c, btrlog.LogOptions{})
		r := c.Reader(c.Client(), "orders")
		wait.For(t, "Await to do without HTTP", func() bool {
			before, want := c.ByHTTP(), w.Committed()+1
			got := make(chan btrlog.LSN)
			go func() {
				lsn, _ := r.Await(cluster.Patient(t), want) // zero if it fails
				got <- lsn
			}()
			<-time.After(5 * time.Millisecond)
			wantWithin(t, 20*time.Millisecond, "Await", func() {
				cluster.Fill(t, w, 1)
				if lsn := <-got; lsn != want {
					t.Fatalf("Await returns LSN %d, want %d", lsn, want)
				}
			})
			return c.ByHTTP() == before
		})
	})
}

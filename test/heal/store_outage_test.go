package heal_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// outage is a store that begins to fail at a chosen write.
type outage struct {
	*faulty.Store
	writes atomic.Int64 // how many still succeed
	began  atomic.Bool
	over   chan struct{}
	client *btrlog.Client
	log    protocol.LogID
}

// eachOutage runs a test with a store that is down, one that hangs and one that is read-only. The
// test gets a writer on n1, n2 and n3, whose client has that store.
func eachOutage(t *testing.T, test func(*testing.T, *cluster.Cluster, *outage, *btrlog.Writer)) {
	const writes = faulty.PutAlways | faulty.PutIfAbsent | faulty.PutIfMatch
	for _, kind := range []string{"down", "hanging", "read-only"} {
		t.Run(kind, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				c := cluster.New(t, "n1", "n2", "n3", "n4")
				o := &outage{over: make(chan struct{})}
				o.writes.Store(1 << 30)
				delay := func(ctx context.Context, op faulty.Op, _ string) error {
					if op&writes != 0 && o.writes.Add(-1) == -1 {
						switch kind {
						case "down":
							o.Add(faulty.Rule{Fault: faulty.Unavailable})
						case "read-only":
							o.Add(faulty.Rule{Ops: writes, Fault: faulty.Denied})
						}
						o.began.Store(true)
					}
					if kind == "hanging" && o.began.Load() {
						select {
						case <-o.over:
						case <-ctx.Done():
						}
					}
					return ctx.Err()
				}
				o.Store = faulty.New(c.Store, faulty.Config{Delay: delay})
				client := c.Client(func(cfg *btrlog.Config) { cfg.Store = o })
				info := c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
				o.client = client
				o.log = protocol.LogID(info.ID)
				w := c.Writer(client, "log")
				cluster.Fill(t, w, 3)
				test(t, c, o, w)
			})
		})
	}
}

func (o *outage) end() {
	o.Heal()
	close(o.over)
}

// moveInto has the writer obey an order to leave n1, and lets the store fail after the given number
// of its writes.
func moveInto(t *testing.T, o *outage, w *btrlog.Writer, writes int64) {
	o.writes.Store(writes)
	order := wire.Order{Log: o.log, Epoch: protocol.Epoch(w.Info().Epoch), Nodes: []string{"n2", "n3", "n4"}, Qw: 2}
	// Like the healer, repeat the order. The writer drops it if the nodes miss its roll call.
	wait.For(t, "the move meets the outage", func() bool {
		if !o.began.Load() && !cluster.Inner(o.client).Obey(order) {
			t.Fatal("the writer does not claim the order")
		}
		return o.began.Load()
	})
}

// goesOn checks that the writer commits again, and that the log is whole.
func goesOn(t *testing.T, c *cluster.Cluster, w *btrlog.Writer) {
	t.Helper()
	cluster.Check(t, c.Reader(c.Client(), "log"), 1, cluster.Fill(t, w, 3))
}

// isStopped waits until an append fails with an error that has all the given words.
func isStopped(t *testing.T, w *btrlog.Writer, words ...string) {
	t.Helper()
	wait.Until(t, wait.Patience, func() string {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		lsn, err := w.Append(ctx, cluster.Payload(w.Info().Next))
		if err == nil {
			err = w.Sync(ctx, lsn)
		}
		for _, word := range words {
			if err == nil || !strings.Contains(err.Error(), word) {
				return fmt.Sprintf("%q in the error: %v", word, err)
			}
		}
		return ""
	})
}

func TestStoreFailsBeforeAMoveHasFenced(t *testing.T) {
	eachOutage(t, func(t *testing.T, c *cluster.Cluster, o *outage, w *btrlog.Writer) {
		moveInto(t, o, w, 1) // the move has acquired its epoch
		cluster.Fill(t, w, 20)
		o.end()
		goesOn(t, c, w)
	})
}

func TestStoreFailsBeforeTheInstall(t *testing.T) {
	eachOutage(t, func(t *testing.T, c *cluster.Cluster, o *outage, w *btrlog.Writer) {
		moveInto(t, o, w, 2)
		isStopped(t, w, "move to n2, n3, n4", "waits for the object store "+o.String())
		o.end()
		goesOn(t, c, w)
	})
}

// Nobody repeats the call of Reopen.
func TestWriterOutlastsItsFailedReopen(t *testing.T) {
	eachOutage(t, func(t *testing.T, c *cluster.Cluster, o *outage, w *btrlog.Writer) {
		o.writes.Store(2)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		failed := make(chan error, 1)
		go func() { failed <- w.Reopen(ctx, btrlog.ReopenOptions{Replace: map[string]string{"n1": "n4"}}) }()
		wait.For(t, "the move meets the outage", o.began.Load)
		cancel()
		if <-failed == nil {
			t.Fatal("the move has succeeded without the store")
		}
		isStopped(t, w, "move to n2, n3, n4", o.String())
		o.end()
		goesOn(t, c, w)
	})
}

func TestDisplacedWriterNamesTheStore(t *testing.T) {
	eachOutage(t, func(t *testing.T, c *cluster.Cluster, o *outage, w *btrlog.Writer) {
		o.writes.Store(0)
		healer := c.Client()
		wait.For(t, "maintenance moves the log", func() bool {
			return healer.MoveLog(cluster.Patient(t), "log", btrlog.MoveOptions{IfSilentFor: time.Millisecond}) == nil
		})
		isStopped(t, w, "a move of the log has displaced", "waits for the object store "+o.String())
		wait.For(t, "the reopen meets the outage", o.began.Load) // or it would begin after its end
		o.end()
		goesOn(t, c, w)
	})
}

// The client reaches the store, but the nodes do not, so they cannot promise the move's epoch.
func TestMoveThatTheNodesCannotConfirm(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t)
		var down atomic.Bool
		var missed atomic.Int64
		store := faulty.New(c.NodeStore, faulty.Config{Delay: func(_ context.Context, _ faulty.Op, key string) error {
			if !down.Load() {
				return nil
			}
			if key == "logs/log.json" {
				missed.Add(1)
			}
			return errors.New("test: down")
		}})
		c.Configure = func(cfg *node.Config) { cfg.Store = store }
		for _, name := range []string{"n1", "n2", "n3", "n4"} {
			c.Start(name)
		}
		client := c.Client()
		c.Create(client, "log", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}})
		w := c.Writer(client, "log")
		cluster.Fill(t, w, 3)
		down.Store(true)
		moved := make(chan error, 1)
		go func() {
			moved <- w.Reopen(cluster.Patient(t), btrlog.ReopenOptions{Replace: map[string]string{"n1": "n4"}})
		}()
		wait.For(t, "the nodes look for the move's epoch", func() bool { return missed.Load() > 0 })
		cluster.Fill(t, w, 20)
		stop := writeOn(t, w)
		down.Store(false)
		cluster.Must(t, <-moved)
		stop()
		goesOn(t, c, w)
	})
}

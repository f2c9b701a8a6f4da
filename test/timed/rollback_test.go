//go:build btrlog_synctest

package timed_test

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// severable is a store that a node can no longer write to.
type severable struct {
	objstore.Store
	isSevered atomic.Bool
}

func (*severable) ListsPromptly() {}

func (s *severable) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, when objstore.Condition,
) (objstore.Info, error) {
	if s.isSevered.Load() {
		return objstore.Info{}, &objstore.Error{Op: "put", Key: key, Kind: objstore.ErrUnavailable}
	}
	return s.Store.Put(ctx, key, body, meta, when)
}

// rollback is a cluster in which only n1 and n2 have the last records of a log, and a snapshot of
// n1's disk lacks them. The writer is gone, and has closed nothing.
type rollback struct {
	*cluster.Cluster
	store    *severable
	snapshot string
	last     btrlog.LSN
}

func newRollback(t *testing.T) *rollback {
	r := &rollback{Cluster: cluster.New(t), snapshot: t.TempDir()}
	r.store = &severable{Store: &cluster.DistantStore{Store: r.NodeStore}}
	r.NodeStore.ArchiveDown.Store(true) // the bucket must not save the records
	r.Configure = func(cfg *node.Config) {
		cfg.Store = r.store
		cfg.Listen = strings.Replace(cfg.Listen, "127.0.0.1", "127.0.0."+string(cfg.ID[1:]), 1)
	}
	for _, name := range cluster.Three {
		r.Start(name)
	}
	client := r.Client()
	r.Create(client, "log", btrlog.LogOptions{})
	w := r.Writer(client, "log")
	cluster.Fill(t, w, 5)
	<-time.After(time.Second)
	cluster.Must(t, os.CopyFS(r.snapshot, os.DirFS(r.Dirs["n1"])))

	r.Stop("n3")
	r.last = cluster.Fill(t, w, 5)
	cluster.Must(t, client.Close())
	<-time.After(2 * time.Second) // for a heartbeat
	return r
}

// crash stops n1 in such a way that the store learns nothing of it.
func (r *rollback) crash() {
	r.store.isSevered.Store(true)
	r.Stop("n1")
	r.store.isSevered.Store(false)
}

// wantNoLoss lets a writer meet only n1 and n3, which both lack the last records.
func (r *rollback) wantNoLoss() {
	t := r.T
	r.Stop("n2")
	r.Start("n3")
	client := r.Client()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if w, err := client.OpenWriter(ctx, "log", btrlog.WriterOptions{}); err == nil && w.Info().Recovered != r.last {
		t.Fatal(violation.Errorf("the log goes on after %d, but %d was committed", w.Info().Recovered, r.last))
	}

	r.Start("n2")
	cluster.Check(t, r.Reader(client, "log"), 1, cluster.Fill(t, r.Writer(client, "log"), 1))
}

func TestAStopOutdatesASnapshotOfTheDisk(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		r := newRollback(t)
		r.Stop("n1")
		original := r.Dirs["n1"]

		r.Dirs["n1"] = r.snapshot
		if err := r.TryStart("n1"); !errors.Is(err, identity.ErrTwin) {
			t.Errorf("a start on the snapshot: %v", err)
		}
		r.Dirs["n1"] = original
		r.Start("n1")
		r.wantNoLoss()
	})
}

func TestPeersTellACrashedNodeThatItsDiskWasRolledBack(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		r := newRollback(t)
		r.crash()
		r.Dirs["n1"] = r.snapshot
		r.Start("n1")
		r.wantNoLoss()
	})
}

func TestASilentPeerDelaysNoStartAndIsHeardLater(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		r := newRollback(t)
		r.crash()
		start := func() time.Duration {
			began := time.Now()
			r.Start("n1")
			return time.Since(began)
		}
		usual := start()
		wait.For(t, "n1 to know the log", func() bool { return r.Holds("n1", r.last) })
		if damaged := cluster.Total(r.Nodes["n1"].Metrics(), "btrlog_node_damaged_logs", ""); damaged != 0 {
			t.Fatalf("after a crash, the true directory doubts %v logs", damaged)
		}

		r = newRollback(t)
		r.crash()
		r.Dirs["n1"] = r.snapshot
		n2 := netip.MustParseAddr("127.0.0.2")
		r.Network().SetCuts(func(a, b netip.Addr) bool { return a == n2 || b == n2 })
		if took := start(); took > usual {
			t.Errorf("beside a silent peer, a start takes %v instead of %v", took, usual)
		}

		r.Network().SetCuts(func(_, _ netip.Addr) bool { return false })
		if err := r.Nodes["n1"].Wait(cluster.Patient(t)); !errors.Is(err, node.ErrRolledBack) {
			t.Fatalf("the node ends with %v", err)
		}
		r.Stop("n2") // the verdict must outlast its witness
		r.Start("n1")
		r.Start("n2")
		r.wantNoLoss()
	})
}

package heal_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// withDeniedTombstone returns a cluster with the live log "orders", whose store denies the read of
// the tombstone before it.
func withDeniedTombstone(t *testing.T) (*cluster.Cluster, *faulty.Store) {
	c := newHealingCluster(t, -1)
	store := faulty.New(c.NodeStore.Store, faulty.Config{})
	c.NodeStore.Store = store
	c.Store.Store = store
	for _, name := range []string{"a1", "b1", "c1", "c2"} {
		c.Start(name)
	}
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"a1", "b1", "c1"}})
	cluster.Fill(t, c.Writer(client, "orders"), 1)
	c.Create(client, "old-job", btrlog.LogOptions{})
	cluster.Must(t, client.Delete(cluster.Patient(t), "old-job"))
	// Any index that has read the tombstone need not read it again, so it gets a new version.
	store.Add(faulty.Rule{Ops: faulty.Get, Prefix: "logs/old-job", Fault: faulty.Denied})
	rewrite(t, store, "logs/old-job.json")
	return c, store
}

func rewrite(t *testing.T, store objstore.Store, key string) {
	_, err := store.Put(t.Context(), key, []byte("unreadable anyway"), nil, objstore.Always())
	cluster.Must(t, err)
}

func TestADeniedRecordStopsNoListing(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, _ := withDeniedTombstone(t)
		viaNodes := c.Client(func(cfg *btrlog.Config) {
			cfg.Store = nil
			cfg.Nodes = []string{c.Address("a1"), c.Address("b1")}
		})
		for _, client := range []*btrlog.Client{c.Client(), viaNodes} {
			var names []string
			for log, err := range client.Logs(cluster.Patient(t), "") {
				names = append(names, log.Name)
				if denied := errors.Is(err, meta.ErrUnreadable); denied != (log.Name == "old-job") {
					t.Errorf("log %q is listed with the error %v", log.Name, err)
				}
			}
			if !slices.Equal(names, []string{"old-job", "orders"}) {
				t.Errorf("the listing has %q, want both logs", names)
			}
		}
	})
}

func TestADeniedRecordStopsNoMoveAndIsNeverSafe(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, _ := withDeniedTombstone(t)
		if r := verb(c, heal.Request{Verb: heal.Drain, Node: "c1", Force: true}); r.Refused != "" {
			t.Fatal(r.Refused)
		}
		client := c.Client()
		awaitNodes(t, client, "orders", "a1 b1 c2")
		if err := client.RetireNode(cluster.Patient(t), "c1"); err == nil || !strings.Contains(err.Error(), "old-job") {
			t.Errorf("retiring a node that the record may name returned %v", err)
		}
	})
}

func TestAStoreThatDeniesAllReadsBlamesNoRecord(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, store := withDeniedTombstone(t)
		logs := index.New(c.Catalog(), "")
		cluster.Must(t, logs.Refresh(t.Context(), index.Listing{}))
		if log := logs.Find("old-job"); log == nil || !errors.Is(log.Err(), meta.ErrUnreadable) {
			t.Errorf("the index has %+v for the denied record, want it as unreadable", log)
		}
		store.Add(faulty.Rule{Ops: faulty.Get, Fault: faulty.Denied})
		defer store.Heal()
		if _, err := logs.Read(t.Context(), "orders"); !errors.Is(err, meta.ErrUnavailable) {
			t.Errorf("the read returned %v, want ErrUnavailable", err)
		}
	})
}

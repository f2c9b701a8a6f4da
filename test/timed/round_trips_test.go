package timed_test

import (
	"iter"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestOpensTakeFewSerialRequests(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
		store := &cluster.DistantStore{Store: c.Store}
		connect := func() *btrlog.Client { return c.Client(func(cfg *btrlog.Config) { cfg.Store = store }) }

		first := connect()
		store.WantSerial(t, "a create", 4, func() { c.Create(first, "a", btrlog.LogOptions{}) })
		marking := first.As(btrlog.Mark{Kind: "test"})
		c.Create(marking, "c", btrlog.LogOptions{}) // it reads the cluster's level, once
		store.WantSerial(t, "a create with a mark", 4, func() { c.Create(marking, "b", btrlog.LogOptions{}) })

		// The first log of a client also stores the list of its nodes.
		var w *btrlog.Writer
		store.WantSerial(t, "a client's very first open", 5, func() { w = c.Writer(first, "a") })
		store.WantSerial(t, "a log's first open", 4, func() { c.Writer(marking, "b") })
		cluster.Fill(t, w, 3)

		second := connect()
		store.WantSerial(t, "a new client's takeover", 4, func() { w = c.Writer(second, "a") })
		cluster.Fill(t, w, 3)
		store.WantSerial(t, "a warm client's takeover", 3, func() { w = c.Writer(first, "a") })
		cluster.Check(t, c.Reader(first, "a"), 1, 6)
	})
}

func TestAStartTakesFewSerialRequests(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
		name := cluster.Three[0]
		c.Stop(name)
		store := &cluster.DistantStore{Store: c.NodeStore}
		c.Configure = func(cfg *node.Config) {
			cluster.OneShard(cfg)
			cfg.Store = store
		}
		store.WantSerial(t, "a restart", 12, func() { c.Start(name) })
	})
}

func TestARestartTakesFewSerialRequests(t *testing.T) {
	for what, most := range map[string]int{"recent": 5, "archived": 8} {
		t.Run(what, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				fill, records := recentLog, 1000 // the nodes keep a window of records after a takeover
				if what == "archived" {
					fill, records = agedLog, 6000
				}
				l := fill(t, smallRecords(records)...)
				store := &cluster.DistantStore{Store: l.Store}
				store.WantSerial(t, "the way to the first record", most, func() {
					client := l.Client(func(cfg *btrlog.Config) { cfg.Store = store })
					l.Writer(client, "wal")
					next, stop := iter.Pull2(l.Reader(client, "wal").Scan(t.Context(), 0, 0))
					t.Cleanup(stop)
					if record, err, _ := next(); err != nil || !l.is(1, record.Data) {
						t.Errorf("the first record has %.40q, %v", record.Data, err)
					}
				})
			})
		})
	}
}

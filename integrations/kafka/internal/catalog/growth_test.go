package catalog

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// watchedStore runs a function before each write of a key that contains a name.
type watchedStore struct {
	objstore.Store
	name   string
	before func()
}

func (s watchedStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if strings.Contains(key, s.name) {
		s.before()
	}
	return s.Store.Put(ctx, key, body, meta, cond)
}

func TestAGrowthLeavesNoLogsOfADeletedTopic(t *testing.T) {
	for name, c := range map[string]struct {
		deletes, loses, crashes bool
		logs                    int
	}{
		"a deletion":             {deletes: true},
		"a deletion and a crash": {deletes: true, crashes: true},
		"a crash":                {crashes: true, logs: 2},
		"a topic that is lost":   {loses: true, logs: 2},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := cluster.Patient(t)
			nodes := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
			open := func(client *btrlog.Client) *Catalog {
				opened := &Catalog{Client: client.As(btrlog.Mark{Kind: Kind}), Name: "kafka", Logger: cluster.Logger(t)}
				cluster.Must(t, opened.Open(ctx))
				t.Cleanup(func() { opened.Close(ctx) })
				go func() { _ = opened.Follow(ctx) }()
				return opened
			}
			other := open(nodes.Client())
			topic := &Topic{Name: "orders", ID: [16]byte{1}, Logs: "kafka-01-", Partitions: 1}
			set := func(value any) {
				cluster.Must(t, other.change(ctx, func(*View) (table.Changes, error) {
					return table.Changes{topicKey + topic.Name: value}, nil
				}))
			}
			cluster.Must(t, other.createPartitions(ctx, topic, 0, 1))
			set(topic)

			// The growth stops before it creates its log, and a crash stops it for good behind
			// that.
			arrived, proceeds := make(chan bool), make(chan bool)
			pause := sync.OnceFunc(func() {
				close(arrived)
				<-proceeds
			})
			grower := open(nodes.Client(func(cfg *btrlog.Config) {
				cfg.Store = watchedStore{Store: cfg.Store, name: topic.Log(1), before: pause}
			}))
			session := &Session{Gateway: Gateway{ID: 1, Session: 1}, catalog: grower}
			cluster.Must(t, other.replace(ctx, session.Gateway, true))
			var growing sync.WaitGroup
			growing.Go(func() { _ = session.Grow(ctx, topic, 2, func(*View, int32) error { return nil }) })
			<-arrived

			if c.deletes {
				cluster.Must(t, other.Delete(ctx, topic))
			}
			if c.loses {
				set(nil)
			}
			cluster.Must(t, other.Sweep(ctx))
			if c.crashes {
				grower.turn <- struct{}{}
				defer growing.Wait()
				defer func() { <-grower.turn }()
			}
			close(proceeds)
			if c.crashes {
				wait.For(t, "the new log", func() bool {
					_, err := other.Client.Info(ctx, topic.Log(1))
					return err == nil
				})
				cluster.Must(t, other.replace(ctx, Gateway{ID: 1, Epoch: 1}, false))
			} else {
				growing.Wait()
				cluster.Must(t, other.Refresh(ctx))
			}

			cluster.Must(t, other.Sweep(ctx))
			logs := 0
			for _, err := range other.Client.Logs(ctx, topic.Logs) {
				cluster.Must(t, err)
				logs++
			}
			if orphans := len(other.View().orphans); logs != c.logs || orphans > 0 {
				t.Errorf("the topic has %d logs and %d orphans, want %d and none", logs, orphans, c.logs)
			}
		})
	}
}

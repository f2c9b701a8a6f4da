package catalog

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestAGrowthLeavesNoLogsOfADeletedTopic(t *testing.T) {
	ctx := cluster.Patient(t)
	client := cluster.NewPlain(t, cluster.OneShard, cluster.Three...).Client().As(btrlog.Mark{Kind: Kind})
	c := &Catalog{Client: client, Name: "kafka", Logger: cluster.Logger(t)}
	cluster.Must(t, c.Open(ctx))
	defer c.Close(ctx)
	go func() { _ = c.Follow(ctx) }()

	topic := &Topic{Name: "orders", ID: [16]byte{1}, Logs: "kafka-01-", Partitions: 1}
	growInVain := func() (logs int) {
		err := c.Grow(ctx, topic, 3, func(*View, int32) error { return nil })
		if !errors.Is(err, kerr.UnknownTopicOrPartition) {
			t.Fatalf("got %v, want an unknown topic", err)
		}
		cluster.Must(t, c.Sweep(ctx))
		for _, err := range client.Logs(ctx, topic.Logs) {
			cluster.Must(t, err)
			logs++
		}
		return logs
	}

	cluster.Must(t, c.createPartitions(ctx, topic, 0, 1))
	if logs := growInVain(); logs != 3 {
		t.Fatalf("a topic that the catalog has only lost keeps %d of its 3 logs", logs)
	}

	announce := func(*View) (table.Changes, error) { return table.Changes{topicKey + topic.Name: topic}, nil }
	cluster.Must(t, c.change(ctx, announce))
	cluster.Must(t, c.Delete(ctx, topic))
	cluster.Must(t, c.Sweep(ctx))
	if logs := growInVain(); logs != 0 {
		t.Errorf("the deleted topic has %d logs", logs)
	}
}

package test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func (l *local) scrape() string {
	return get(l.t, http.DefaultClient, "http://"+l.cfg.Metrics+"/metrics", "")
}

// epochs adds up those of a topic's logs. Each open raises one.
func (l *local) epochs(client *btrlog.Client, topic string) (sum btrlog.Epoch) {
	for log, err := range client.Logs(l.t.Context(), strings.TrimSuffix(l.logOf(topic), "0")) {
		sum += must(log, err).Epoch
	}
	return sum
}

func TestAScrapeOpensNoPartitionAndMissesNone(t *testing.T) {
	t.Parallel()
	partitions := 200 * *scale
	nodes := cluster.New(t, cluster.Three...)
	l := startOn(nodes, kafka.Config{Metrics: testport.Address(t), MaintainEvery: time.Hour})
	l.create("t", int32(partitions))
	offsets := commit("g", "t", 0, "")
	batches := produce("t", batchOf("a", "b"))
	for i := int32(1); i < int32(partitions); i++ {
		offsets.Topics[0].Partitions = append(offsets.Topics[0].Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: i})
		batches.Topics[0].Partitions = append(batches.Topics[0].Partitions,
			kmsg.ProduceRequestTopicPartition{Partition: i, Records: batches.Topics[0].Partitions[0].Records})
	}
	l.commit(offsets)
	// On a busy machine, so many opens outlast one request. A client then sends the rest again.
	wait.For(t, "a batch in each partition", func() bool {
		rest := &batches.Topics[0].Partitions
		for _, p := range l.ask(batches).(*kmsg.ProduceResponse).Topics[0].Partitions {
			if p.ErrorCode == kerr.NotLeaderForPartition.Code {
				continue
			}
			code(t, "producing", p.ErrorCode, nil)
			*rest = slices.DeleteFunc(*rest, func(sent kmsg.ProduceRequestTopicPartition) bool {
				return sent.Partition == p.Partition
			})
		}
		return len(*rest) == 0
	})
	l.restart()
	client := nodes.Client()
	before := l.epochs(client, "t")
	started := time.Now()
	text := l.scrape()
	t.Logf("the first scrape of %d partitions took %v", partitions, time.Since(started))
	for i := range partitions {
		contains(t, text, fmt.Sprintf(`btrlog_kafka_consumer_lag{group="g",topic="t",partition="%d"} 2`, i))
	}
	wait.For(t, "a scrape that asks the store about no idle partition", func() bool {
		requests := nodes.Store.Requests.Load()
		l.scrape()
		return nodes.Store.Requests.Load()-requests < 20
	})
	equal(t, "the opens of the partitions' logs", l.epochs(client, "t"), before)

	// The first client's request makes the gateway open all the others too.
	l.produce("t", batchOf("c"))
	wait.For(t, "the opens", func() bool { return l.epochs(client, "t") == before+btrlog.Epoch(partitions) })
	contains(t, l.scrape(), `partition="0"} 3`)
}

func TestAPartitionWhoseLogCannotBeOpenedHasNoLeader(t *testing.T) {
	t.Parallel()
	nodes := cluster.New(t, cluster.Three...)
	l := startOn(nodes, kafka.Config{Metrics: testport.Address(t)})
	l.create("t", 1)
	contains(t, l.scrape(), `btrlog_kafka_partitions_without_leader{cause="log"} 0`)
	cluster.Must(t, nodes.Client().Delete(t.Context(), l.logOf("t")))
	l.tryProduce("t", batchOf("a"))
	contains(t, l.scrape(), `btrlog_kafka_partitions_without_leader{cause="log"} 1`)
}

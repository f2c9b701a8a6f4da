package test

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func startOnFiveNodes(t *testing.T) *local {
	t.Parallel()
	nodes := cluster.NewPlain(t, mover.Enable, "n1", "n2", "n3", "n4", "n5")
	return startOn(nodes, kafka.Config{MaintainEvery: 200 * time.Millisecond})
}

func (w *wire) createReplicated(topic string, factor int16, settings ...string) int16 {
	req := lab.NewTopic(topic, 1, settings...)
	req.Topics[0].ReplicationFactor = factor
	return w.ask(req).(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode
}

func (w *wire) setQuorum(topic, value string) int16 {
	req := alter(topic, catalog.MinInSync, value)
	return w.ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode
}

func (l *local) shapeOf(topic string, partition int) catalog.Shape {
	log := fmt.Sprintf("kafka-%x-%d", l.describe(topic).TopicID, partition)
	return catalog.ShapeOf(must(l.nodes.Client().Info(l.t.Context(), log)).Options)
}

func TestATopicIsAsSafeAsItAsks(t *testing.T) {
	l := startOnFiveNodes(t)
	code(t, "more replicas than nodes", l.createReplicated("t", 6), kerr.InvalidReplicationFactor)
	code(t, "a quorum above the factor", l.createReplicated("t", 3, "min.insync.replicas=4"), kerr.InvalidConfig)
	code(t, "five replicas", l.createReplicated("t", 5, "min.insync.replicas=4"), nil)
	growth := &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 2}}}
	code(t, "the growth", l.ask(growth).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode, nil)
	for partition := range 2 {
		equal(t, "the log's shape", l.shapeOf("t", partition), catalog.Shape{Copies: 5, Quorum: 4})
	}
}

func TestAChangeOfATopicResizesItsLogs(t *testing.T) {
	l := startOnFiveNodes(t)
	l.create("t", 1)
	l.produce("t", batchOf("before"))
	code(t, "a quorum above the copies", l.setQuorum("t", "4"), kerr.InvalidConfig)
	code(t, "more replicas than nodes", l.reassign("t", []int32{0, 1, 2, 3, 4, 5}), kerr.InvalidReplicationFactor)
	code(t, "five replicas", l.reassign("t", []int32{0, 1, 2, 3, 4}), nil)
	equal(t, "the log's shape", l.shapeOf("t", 0), catalog.Shape{Copies: 5, Quorum: 3})
	code(t, "a higher quorum", l.setQuorum("t", "5"), nil)
	equal(t, "the log's shape", l.shapeOf("t", 0), catalog.Shape{Copies: 5, Quorum: 5})
	code(t, "a lower quorum", l.setQuorum("t", "2"), nil)
	wait.For(t, "a majority is enough again", func() bool { return l.shapeOf("t", 0).Quorum == 3 })
	l.produce("t", batchOf("after"))
	equal(t, "the records", len(l.readAll("t")), 2)
}

func TestATopicShowsNoMoreThanItsLogsHave(t *testing.T) {
	l := startOnFiveNodes(t)
	code(t, "five replicas", l.createReplicated("t", 5, "min.insync.replicas=3"), nil)
	l.produce("t", batchOf("tea"))
	shows := func(want string) {
		t.Helper()
		wait.Until(t, wait.Patience, func() string {
			p := l.describe("t").Partitions[0]
			described := l.ask(settings("t", catalog.MinInSync)).(*kmsg.DescribeConfigsResponse)
			quorum := *described.Resources[0].Configs[0].Value
			got := fmt.Sprintf("%d of %d, at least %s", len(p.ISR), len(p.Replicas), quorum)
			if got != want {
				return fmt.Sprintf("the topic shows %s, want %s", got, want)
			}
			return ""
		})
	}
	shows("5 of 5, at least 3")

	client := l.nodes.Client()
	must(client.UpdateLog(t.Context(), l.logOf("t"), btrlog.LogUpdate{Resize: &btrlog.Resize{Replicas: 3}}))
	shows("3 of 3, at least 2")
	l.nodes.Stop(must(client.Info(t.Context(), l.logOf("t"))).Nodes[0].Name)
	shows("2 of 3, at least 2")
}

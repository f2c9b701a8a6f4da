package test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
)

func (w *wire) reassign(topic string, replicas ...[]int32) int16 {
	in := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: topic}
	for i, ids := range replicas {
		in.Partitions = append(in.Partitions,
			kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: int32(i), Replicas: ids})
	}
	req := &kmsg.AlterPartitionAssignmentsRequest{Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{in}}
	return w.ask(req).(*kmsg.AlterPartitionAssignmentsResponse).Topics[0].Partitions[0].ErrorCode
}

func TestATopicShowsTheReplicationFactorThatWasAskedFor(t *testing.T) {
	l := startLocal(t)
	req := lab.NewTopic("t", 2)
	req.Topics[0].ReplicationFactor = 3
	equal(t, "the factor in the reply", l.ask(req).(*kmsg.CreateTopicsResponse).Topics[0].ReplicationFactor, 3)
	l.ask(alter("t", "retention.ms", "-1"))
	l.restart()
	p := l.describe("t").Partitions[1]
	equal(t, "the replicas, with a single gateway", p.Replicas, []int32{0, 1, 2})
	equal(t, "the replicas that are in sync", p.ISR, p.Replicas)

	code(t, "an assignment that changes nothing", l.reassign("t", []int32{0, 1, 2}), nil)
	code(t, "a move", l.reassign("t", []int32{1, 0, 2}, []int32{1, 0, 2}), kerr.InvalidReplicaAssignment)
	code(t, "fewer replicas for one partition", l.reassign("t", []int32{0}), kerr.InvalidReplicaAssignment)
	code(t, "cancelling", l.reassign("t", nil), kerr.NoReassignmentInProgress)
	code(t, "fewer replicas for the topic", l.reassign("t", []int32{0, 1}, []int32{0, 1}), nil)
	equal(t, "the replicas after that", l.describe("t").Partitions[0].Replicas, []int32{0, 1})
	listed := l.ask(kmsg.NewPtrListPartitionReassignmentsRequest()).(*kmsg.ListPartitionReassignmentsResponse)
	equal(t, "the reassignments in progress", len(listed.Topics), 0)
}

// settingsOfKafka3 has those that the differential test cannot learn from Kafka 4.
var settingsOfKafka3 = []string{"message.format.version=3.0-IV1", "message.downconversion.enable=True",
	"message.timestamp.difference.max.ms=60000"}

func TestSettingsOfKafka3(t *testing.T) {
	l := startLocal(t)
	throttled := "leader.replication.throttled.replicas=" + strings.Repeat("0:1,", 500) + "0:2"
	l.create("t", 1, append(slices.Clone(settingsOfKafka3), throttled)...)
	code(t, "a record that is an hour old", l.tryProduce("t", later(-3600_000, batchOf("a"))), kerr.InvalidTimestamp)
}

func TestLogDirsHaveTheSizesOfPartitionsThatWereNotOpen(t *testing.T) {
	l := startLocal(t)
	l.create("t", 2)
	req := produce("t", batchOf(strings.Repeat("x", 5000)))
	l.ask(req)
	l.restart()
	dirs := l.ask(&kmsg.DescribeLogDirsRequest{Version: 4}).(*kmsg.DescribeLogDirsResponse).Dirs
	equal(t, "the sizes", dirs[0].Topics[1], kmsg.DescribeLogDirsResponseDirTopic{
		Topic: "t",
		Partitions: []kmsg.DescribeLogDirsResponseDirTopicPartition{
			{Partition: 0, Size: int64(len(req.Topics[0].Partitions[0].Records))},
			{Partition: 1},
		},
	})
}

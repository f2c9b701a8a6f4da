package test

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

func TestAHeldPartitionKeepsItsChunksWhenItsTopicIsDeleted(t *testing.T) {
	l := startLocal(t)
	ctx := cluster.Patient(t)
	client := l.nodes.Client()
	l.create("held", 1, "cleanup.policy=compact", eager)
	log := must(client.Info(ctx, l.logOf("held")))
	hold := btrlog.Hold{Name: "reader", From: 1}
	cluster.Must(t, client.SetHold(ctx, log.Name, hold))
	l.produce("held", batchOf("a=1", "b=1", "a=2"))
	wait.For(t, "a compaction", func() bool { return len(l.readAll("held")) == 2 })

	remove := func(topic string) {
		request := kmsg.NewPtrDeleteTopicsRequest()
		request.Version = 5
		request.TopicNames = []string{topic}
		equal(t, "the error code", l.ask(request).(*kmsg.DeleteTopicsResponse).Topics[0].ErrorCode, 0)
	}
	awaitDeletion := func(name string) {
		wait.For(t, "the deletion of "+name, func() bool {
			_, err := client.Info(ctx, name)
			return errors.Is(err, btrlog.ErrDeleted)
		})
	}
	remove("held")
	// Once two later topics are swept, a whole sweep has come upon the held one.
	for _, topic := range []string{"second", "third"} {
		l.create(topic, 1)
		name := l.logOf(topic)
		remove(topic)
		awaitDeletion(name)
	}
	chunks := own.PlainObjects(client, log.ID, "kafka")
	equal(t, "the held log has lost its chunks", must(chunks.Empty(ctx)), false)

	cluster.Must(t, client.ReleaseHold(ctx, log.Name, hold))
	awaitDeletion(log.Name)
	wait.For(t, "the chunks are gone", func() bool { return must(chunks.Empty(ctx)) })
}

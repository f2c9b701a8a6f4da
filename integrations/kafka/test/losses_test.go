package test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// loseNodes ends the gateway, and restores the cluster from what the bucket has.
func (l *local) loseNodes() {
	l.stop()
	l.nodes.LoseDisks(cluster.Three...)
	l.nodes.AcceptLoss(cluster.Three...)
	l.restart()
}

// archiveSoFar makes all records safe, and none after them.
func (l *local) archiveSoFar() {
	l.stop()
	l.nodes.ArchiveAll()
	l.nodes.NodeStore.ArchiveDown.Store(true)
	l.restart()
}

func TestNumbersJumpPastAllThatALossHasTaken(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	l.produce("t", batchOf("a", "b"))
	code(t, "a commit", l.commit(commit("g", "t", 1, "")), nil)
	l.archiveSoFar()
	kept := []record{{offset: 0, value: "a"}, {offset: 1, value: "b"}}

	// The second loss takes the jumps of the first.
	for range 2 {
		l.restart()
		offset := l.produce("t", batchOf("lost"))
		epoch := l.describe("t").Partitions[0].LeaderEpoch
		producer := l.newProducer()
		code(t, "a commit", l.commit(commit("g", "t", offset+1, "")), nil)
		l.loseNodes()
		l.nodes.NodeStore.ArchiveDown.Store(true)

		equal(t, "the records after the loss", l.readAll("t"), kept)
		equal(t, "the committed offset", l.committed("g", "t").Offset, 1)
		next := l.produce("t", batchOf("new"))
		if got := l.describe("t").Partitions[0].LeaderEpoch; next <= offset || got <= epoch {
			t.Fatalf("offset %d and epoch %d follow the lost %d and %d; want higher ones", next, got, offset, epoch)
		}
		if got := l.newProducer(); got <= producer {
			t.Fatalf("the producer id %d follows the lost %d; want a higher one", got, producer)
		}

		// This consumer has read the lost record.
		at := kgo.NewOffset().At(offset + 1).WithEpoch(epoch)
		consumer := must(kgo.NewClient(kgo.SeedBrokers(l.cfg.Listen), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: at}})))
		fetches := consumer.PollFetches(cluster.Patient(t))
		consumer.Close()
		cluster.Must(t, fetches.Err())
		equal(t, "the consumer's next offset", fetches.Records()[0].Offset, next)
	}
}

func TestATopicOutlastsTheLossOfItsCreation(t *testing.T) {
	t.Parallel()
	l := startOn(cluster.NewForLargeRecords(t), kafka.Config{MaintainEvery: 50 * time.Millisecond})
	operator := l.nodes.Client().As(btrlog.Mark{Kind: "kafka"})
	l.create("t", 2)
	l.produce("t", batchOf("a"))
	l.stop()

	// The catalog keeps only that the creation has begun, which alone would get the logs deleted.
	catalog := l.nodes.Reader(operator, "kafka-catalog")
	var lost btrlog.LostRange
	for r, err := range catalog.Scan(t.Context(), 0, 0) {
		if strings.Contains(string(must(r, err).Data), `"topic/t"`) {
			lost.From = r.LSN
		}
		lost.To = r.LSN
	}
	cluster.Must(t, operator.Discard(t.Context(), "kafka-catalog", catalog.ID(), lost))
	l.cfg.Takeover = 3 * time.Second // that the gateway has left is lost too
	l.restart()
	equal(t, "the partitions", len(l.describe("t").Partitions), 2)
	equal(t, "the records", l.readAll("t"), []record{{offset: 0, value: "a"}})
}

func TestAStrayRecordCanBeDiscarded(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	l.produce("t", batchOf("a"))
	log := l.logOf("t")
	l.stop()
	ctx := cluster.Patient(t)
	stranger := l.nodes.Client().As(btrlog.Mark{Kind: "kafka"})
	stray := func(log string) (discard func()) {
		w := l.nodes.Writer(stranger, log)
		lsn := cluster.Fill(t, w, 1)
		return func() {
			cluster.Must(t, stranger.Discard(ctx, log, w.Info().ID, btrlog.LostRange{From: lsn, To: lsn}))
		}
	}
	discard := stray("kafka-catalog")
	contains(t, kafka.Run(ctx, l.nodes.Client(), l.cfg).Error(), "kafka-catalog", "btrlog log discard --from")
	discard()
	stray(log)()
	l.restart()
	base := l.produce("t", batchOf("b"))
	equal(t, "the records", l.readAll("t"), []record{{offset: 0, value: "a"}, {offset: base, value: "b"}})

	// A trim takes the note of the loss, but the offsets before the jump stay valid.
	l.ask(deleteRecords("t", 1))
	wait.For(t, "a trim past the gap", func() bool { return len(must(stranger.Info(ctx, log)).Lost) == 0 })
	l.restart()
	equal(t, "the records after the trim", l.readAll("t"), []record{{offset: base, value: "b"}})
}

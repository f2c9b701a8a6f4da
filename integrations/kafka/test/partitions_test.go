package test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/realdata"
)

func TestFetchInsideABatchReturnsItWholeDespiteTheLimit(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	for range 3 {
		l.produce("t", batchOf("a", "b", "c"))
	}
	for range 2 {
		got, _ := records(l.fetch("t", 4, 1), 0)
		equal(t, "the records of a fetch of one byte at offset 4", got, []record{
			{offset: 3, value: "a"},
			{offset: 4, value: "b"},
			{offset: 5, value: "c"},
		})
		l.restart()
	}
}

func TestNoOffsetIsZeroByAccident(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	l.produce("t", batchOf("a", "b"))
	code(t, "producing to an unknown topic", l.tryProduce("none", batchOf("a")), kerr.UnknownTopicOrPartition)
	equal(t, "the end of an unknown topic", l.offset("none", latest).Offset, -1)
	equal(t, "the high watermark of an unknown topic", l.fetch("none", 0, 9).HighWatermark, -1)
	equal(t, "the offset for a time behind the last record", l.offset("t", began+9).Offset, -1)
	equal(t, "the offset of a group that has committed none", l.committed("g", "t").Offset, -1)
	equal(t, "a group's offset in an unknown topic", l.committed("g", "none").Offset, -1)
	l.ask(deleteRecords("t", -1))
	l.awaitTrim("t")
	l.restart()
	equal(t, "the first offset after all records were deleted", l.offset("t", earliest).Offset, 2)
	equal(t, "the end after all records were deleted", l.offset("t", latest).Offset, 2)
	equal(t, "the offset of the next record", l.produce("t", batchOf("c")), 2)
}

func (l *local) awaitTrim(topic string) {
	l.t.Helper()
	client := l.nodes.Client()
	log := l.logOf(topic)
	wait.For(l.t, "a trim", func() bool { return must(client.Info(l.t.Context(), log)).TrimBefore > 1 })
}

func TestOnlyDeletedRecordsAreOutOfRange(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	l.produce("t", batchOf("a"))
	l.produce("t", batchOf("b", "c", "d"))
	l.ask(deleteRecords("t", 2))
	l.awaitTrim("t")
	l.restart()
	code(t, "fetching a deleted offset", l.fetch("t", 1, 999).ErrorCode, kerr.OffsetOutOfRange)
	code(t, "fetching behind the end", l.fetch("t", 5, 999).ErrorCode, kerr.OffsetOutOfRange)
	equal(t, "the records that were not deleted", l.readAll("t"), []record{
		{offset: 2, value: "c"},
		{offset: 3, value: "d"},
	})

	// Records that are gone for any other reason must stop a consumer.
	log := l.logOf("t")
	l.stop()
	w := l.nodes.Writer(l.nodes.Client().As(btrlog.Mark{Kind: "kafka"}), log)
	cluster.Must(t, w.Trim(t.Context(), w.Committed()))
	l.restart()
	code(t, "fetching what was trimmed by hand", l.fetch("t", 2, 999).ErrorCode, kerr.KafkaStorageError)
}

func TestATopicIsDurableOnceAnnouncedAndNewOnceDeleted(t *testing.T) {
	f := startFleet(t, 1, "--takeover=1s", "--maintain-every=200ms")
	name := strings.Repeat("n", 249)
	auto := metadata(name)
	auto.AllowAutoTopicCreation = true
	id := f.dial(0).ask(auto).(*kmsg.MetadataResponse).Topics[0].TopicID
	f.gateways[0].Kill()
	cluster.Must(t, f.gateways[0].Start(t.Context()))
	w := f.dial(0)
	equal(t, "the topic's id after a kill", w.describe(name).TopicID, id)
	w.produce(name, batchOf("old"))
	code(t, "committing an offset", w.commit(commit("g", name, 1, "")), nil)
	w.ask(deleteTopic(name))
	w.create(name, 1)
	equal(t, "the end of a new topic with the old name", w.offset(name, latest).Offset, 0)
	equal(t, "the group's offset in that new topic", w.committed("g", name).Offset, -1)
	client := must(btrlog.Connect(t.Context(), btrlog.Config{StoreURL: f.StoreURL()}))
	wait.For(t, "the old log's deletion", func() bool {
		_, err := client.Info(t.Context(), fmt.Sprintf("kafka-%x-0", id))
		return err != nil
	})
	cluster.Must(t, client.Close())
}

func TestLargeBatchesInFlight(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1, "max.message.bytes=17000000")
	var want []record
	for i, size := range []int{16_000_000, 1, 4<<20 - 75, 9 << 20, 100} {
		value := make([]byte, size)
		realdata.Fill(value, realdata.Kind(i), *seed)
		l.send(produce("t", batchOf("k="+string(value))))
		want = append(want, record{offset: int64(i), key: "k", value: string(value)})
	}
	for i := range want {
		base, _ := l.produced(l.reply(produce("t", batchOf())))
		equal(t, "the offset of a pipelined batch", base, int64(i))
	}
	equal(t, "the large records", l.readAll("t"), want)

	// A gateway dies after the first of a batch's two records.
	log := l.logOf("t")
	l.stop()
	w := l.nodes.Writer(l.nodes.Client().As(btrlog.Mark{Kind: "kafka"}), log)
	part := must(w.Read(t.Context(), w.Committed(), nil))
	part[11] = 2 // the number of parts, in the record's head
	must(w.AppendAt(t.Context(), w.CommittedPosition(), part))
	cluster.Must(t, w.Close(t.Context()))
	l.restart()
	l.produce("t", batchOf("next"))
	l.restart()
	equal(t, "the records around half a batch", l.readAll("t"), append(want, record{offset: 5, value: "next"}))
}

func TestProducersAreRememberedAcrossTrimsAndRestarts(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	id := l.newProducer()
	for i := range int32(8) {
		l.produce("t", from(id, 2*i, "a", "b"))
		if i == 5 {
			l.ask(deleteRecords("t", -1))
			l.awaitTrim("t")
		}
	}
	l.restart()
	if next := l.newProducer(); next <= id {
		t.Fatalf("the producer id after a restart is %d; want one above %d", next, id)
	}
	for sequence := int32(6); sequence <= 16; sequence += 2 {
		equal(t, "the offset for a producer's sequence", l.produce("t", from(id, sequence, "a", "b")), int64(sequence))
	}
	code(t, "a batch behind a gap", l.tryProduce("t", from(id, 19, "gap")), kerr.OutOfOrderSequenceNumber)
	code(t, "a batch too old to be remembered", l.tryProduce("t", from(id, 0, "a", "b")), kerr.OutOfOrderSequenceNumber)
	equal(t, "the end after one new batch", l.offset("t", latest).Offset, 18)
}

func TestOffsetsByTimesThatFall(t *testing.T) {
	l := startLocal(t)
	random := rand.New(rand.NewPCG(*seed, 0))
	l.create("t", 1)
	var times []int64
	for i := range int64(100) {
		b := batchOf(strings.Repeat("x", 60_000), "y")
		b.FirstTimestamp += 5*i - random.Int64N(200)
		l.produce("t", b)
		times = append(times, b.FirstTimestamp, b.FirstTimestamp+1)
	}
	l.restart()
	for at := began - 200; at < began+510; at += 13 {
		first := slices.IndexFunc(times, func(time int64) bool { return time >= at })
		equal(t, fmt.Sprint("the first offset at or after the time ", at), l.offset("t", at).Offset, int64(first))
	}
	highest := slices.Index(times, slices.Max(times))
	equal(t, "the offset with the highest timestamp", l.offset("t", highestTime).Offset, int64(highest))
}

func TestRetention(t *testing.T) {
	l := startLocal(t)
	l.create("kept", 1, "retention.ms=1", "retention.bytes=1", "cleanup.policy=compact")
	l.create("size", 1, "retention.bytes=1000000")
	l.create("age", 1)
	for _, topic := range []string{"kept", "size", "age"} {
		for i := range 10 {
			b := batchOf(fmt.Sprint(i, "=", strings.Repeat("x", 300_000)))
			b.FirstTimestamp -= int64(10-i) * 3600_000
			l.produce(topic, b)
		}
	}
	l.ask(alter("age", "retention.ms", fmt.Sprint(3*3600_000)))
	for topic, start := range map[string]int64{"size": 6, "age": 8} {
		wait.For(t, "retention by "+topic, func() bool { return l.offset(topic, earliest).Offset == start })
		l.awaitTrim(topic)
	}
	l.restart()
	equal(t, "the records left in a topic that is only compacted", len(l.readAll("kept")), 10)
	equal(t, "the records left by retention.bytes", len(l.readAll("size")), 4)
	equal(t, "the records left by retention.ms", len(l.readAll("age")), 2)
}

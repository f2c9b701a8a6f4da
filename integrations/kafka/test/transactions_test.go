package test

import (
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The world has the checker of transactions; see docs/TESTING.md. These cases are not in it.

func TestAbortsHoldInTheArchiveAndUnderRetention(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	x := l.transactor("x")
	long := l.transactor("long")
	var want []string
	for i := range 400 {
		x.write("t", fmt.Sprint(i, " ", strings.Repeat("x", 40_000)))
		x.end(i%8 == 0)
		if i%8 == 0 {
			want = append(want, fmt.Sprint(i))
		}
		if i%100 == 0 {
			long.write("t", "long")
		}
	}
	equal(t, "the records before the open transaction", l.readCommitted("t", 0), "0")
	long.end(false)
	l.stop()
	l.nodes.ArchiveAll()
	l.restart()
	equal(t, "the archived records", l.readCommitted("t", 0), strings.Join(want, " "))

	const start = 2*199 + 2 // of transaction 199
	l.ask(deleteRecords("t", start))
	l.awaitTrim("t")
	l.restart()
	equal(t, "the records after a trim", l.readCommitted("t", start), strings.Join(want[25:], " "))
}

func TestACompactionDoesNotExposeWhatWasReadAhead(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1, "cleanup.policy=compact")
	x := l.transactor("x")
	x.write("t", "k=kept")
	x.end(true)
	for range 20 {
		x.write("t", "k=aborted "+strings.Repeat("x", 100_000))
	}
	x.end(false)
	x.write("t", "k=open")
	l.restart()

	_, next := l.fetchCommitted("t", 0, 300<<10)
	l.ask(alter("t", "max.compaction.lag.ms", "1"))
	l.awaitTrim("t")
	equal(t, "the rest for a consumer that lags", l.readCommitted("t", next), "")
	equal(t, "the records for a new consumer", l.readCommitted("t", 0), "kept")
	x.wire = l.wire
	x.end(true)
	wait.For(t, "the next compaction", func() bool { return l.readCommitted("t", 0) == "open" })
}

func TestTheCoordinatorRemembersEpochsAcrossItsSweeps(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	zombie := l.transactor("quiet")
	quiet := l.transactor("quiet")
	quiet.write("t", "a")
	for range 4500 {
		l.tryInit("busy")
	}
	l.restart()
	zombie.wire = l.wire
	quiet.wire = l.wire
	awaitCode(t, "the earlier instance", kerr.ProducerFenced, func() int16 { return zombie.tryEnd(false) })
	quiet.end(true)
	equal(t, "the records", l.readCommitted("t", 0), "a")
}

// Each case loses the second of two transactions in some logs.
func TestATransactionIsSettledAfterALoss(t *testing.T) {
	for _, c := range []struct {
		lost       string
		a, b       string
		offset     int64
		rest, says string
	}{
		{lost: "decision", a: "1 2", b: "1 2", offset: 2},
		{lost: "offsets", a: "1 2", b: "1 2", offset: 2},
		{lost: "decision offsets", a: "1", b: "1", offset: 1, rest: "aborted", says: `left_in="a-0, b-0"`},
		{lost: "decision offsets b", a: "1", b: "1", offset: 1, rest: "aborted", says: "left_in=a-0"},
		{lost: "b", a: "1 2", b: "1", offset: 2, rest: "kept", says: "lost_in=b-0"},
		{lost: "decision a b", a: "1", b: "1", offset: 2, rest: "kept", says: `left_in="the offsets in`},
	} {
		t.Run(c.lost, func(t *testing.T) {
			t.Parallel()
			l := startOn(cluster.NewForLargeRecords(t), kafka.Config{MaintainEvery: time.Hour})
			l.create("a", 1)
			l.create("b", 1)
			logs := map[string]string{
				"a": l.logOf("a"), "b": l.logOf("b"), "decision": "kafka-transactions",
				"offsets": logOfGroup("g"),
			}
			operator := l.nodes.Client().As(btrlog.Mark{Kind: "kafka"})
			ends := map[string][]btrlog.LSN{}
			for n := range int64(2) {
				l.restart()
				x := l.transactor("x")
				x.write("a", fmt.Sprint(n+1))
				x.write("b", fmt.Sprint(n+1))
				x.consumed("g", "a", n+1)
				x.end(true)
				l.stop()
				for name := range strings.FieldsSeq(c.lost) {
					ends[logs[name]] = append(ends[logs[name]], l.nodes.Writer(operator, logs[name]).Committed())
				}
			}
			for log, end := range ends {
				lost := btrlog.LostRange{From: end[0] + 1, To: end[1]}
				cluster.Must(t, operator.Discard(t.Context(), log, l.nodes.Reader(operator, log).ID(), lost))
			}

			messages := must(os.Create(filepath.Join(t.TempDir(), "messages")))
			said := func() string { return string(must(os.ReadFile(messages.Name()))) }
			l.cfg.Logger = slog.New(slog.NewTextHandler(messages, nil))
			l.cfg.Metrics = testport.Address(t)
			l.restart()
			l.readCommitted("b", 0)
			l.awaitStableOffset("g", "a")
			wait.For(t, "the recovery", func() bool { return strings.Contains(said(), "are settled") })
			equal(t, "whether damage is reported", strings.Contains(said(), "transactional_id=x"), c.rest != "")
			if c.rest != "" {
				contains(t, said(), c.says)
				// A late request for the recovery may have repeated it.
				counted := regexp.MustCompile(`damaged_transactions_total{rest="` + c.rest + `"} [1-9]`)
				equal(t, "whether it is counted", counted.MatchString(l.scrape()), true)
			}

			l.cfg.Metrics = ""
			l.restart()
			x := l.transactor("x")
			x.write("a", "3")
			x.write("b", "3")
			x.end(true)
			equal(t, "the records of a", l.readCommitted("a", 0), c.a+" 3")
			equal(t, "the records of b", l.readCommitted("b", 0), c.b+" 3")
			equal(t, "the offset", l.awaitStableOffset("g", "a"), c.offset)
		})
	}
}

func TestARecoveryRestoresTheLastOffsetOfATransaction(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	operator := l.nodes.Client().As(btrlog.Mark{Kind: "kafka"})
	x := l.transactor("x")
	x.consumed("g", "t", 10)
	l.stop()
	lost := btrlog.LostRange{From: l.nodes.Writer(operator, logOfGroup("g")).Committed() + 1}

	l.restart()
	x.wire = l.wire
	x.consumed("g", "t", 20)
	x.end(true)
	l.stop()
	w := l.nodes.Writer(operator, logOfGroup("g"))
	lost.To = w.Committed()
	cluster.Must(t, operator.Discard(t.Context(), logOfGroup("g"), w.Info().ID, lost))
	l.restart()
	equal(t, "the offset", l.awaitStableOffset("g", "t"), 20)
}

func TestTheOffsetThatWasStagedLastCounts(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	x, y := l.transactor("x"), l.transactor("y")
	restart := func() {
		l.restart()
		x.wire = l.wire
		y.wire = l.wire
	}

	y.write("t", "y begins first")
	x.consumed("g", "t", 10)
	y.consumed("g", "t", 20)
	y.end(true)
	restart()
	x.end(true)
	equal(t, "the offset after commits in reverse order", l.awaitStableOffset("g", "t"), 20)

	x.consumed("g", "t", 30)
	y.consumed("g", "t", 40)
	restart()
	y.end(true)
	x.end(true)
	equal(t, "the offset with a takeover before both", l.awaitStableOffset("g", "t"), 40)

	x.consumed("g", "t", 50)
	y.consumed("g", "t", 60)
	x.end(true)
	y.end(true)
	equal(t, "the offset after commits in order", l.awaitStableOffset("g", "t"), 60)

	x.consumed("g", "t", 70)
	y.consumed("g", "t", 80)
	y.end(false)
	x.end(true)
	equal(t, "the offset after an abort of the later one", l.awaitStableOffset("g", "t"), 70)
}

func TestASecondLossCannotUndoARecovery(t *testing.T) {
	l := startLocal(t)
	l.create("a", 1)
	l.create("b", 1)
	a, b := l.logOf("a"), l.logOf("b")
	operator := l.nodes.Client().As(btrlog.Mark{Kind: "kafka"})
	loseFrom := func(log string, from btrlog.LSN) {
		l.stop()
		w := l.nodes.Writer(operator, log)
		cluster.Must(t, operator.Discard(t.Context(), log, w.Info().ID,
			btrlog.LostRange{From: from, To: w.Committed()}))
	}
	x := l.transactor("x")
	x.write("a", "half")
	x.write("b", "half")
	x.end(true)
	loseFrom(b, 1)
	loseFrom("kafka-transactions", 1)
	l.restart()
	l.transactor("x")
	equal(t, "the records after the first loss", l.readCommitted("a", 0), "")

	loseFrom(a, 3) // behind the batch and its marker
	l.restart()
	equal(t, "the records after the second loss", l.readCommitted("a", 0), "")
}

func logOfGroup(name string) string {
	return fmt.Sprint("kafka-groups-", crc32.ChecksumIEEE([]byte(name))%12)
}

// Such a producer keeps its epoch and its sequence, also after the partition has forgotten it.
func TestAMarkerGivesAnOlderProducerNoSequence(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	x := l.transactor("x")
	x.sequences["t"] = 7
	add := &kmsg.AddPartitionsToTxnRequest{TransactionalID: "x", ProducerID: x.id,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{0}}}}
	l.ask(add)
	l.ask(&kmsg.EndTxnRequest{TransactionalID: "x", ProducerID: x.id})
	l.awaitMarkers("x")
	l.ask(add)
	write := x.writeRequest("t", "a")
	write.Version = 11
	offset, _ := l.produced(l.ask(write))
	equal(t, "the offset behind the marker", offset, 1)
}

func TestAbortsHoldAroundALossInTheMiddle(t *testing.T) {
	l := startLocal(t)
	l.create("t", 1)
	log := l.logOf("t")
	l.produce("t", batchOf("0", "1", "2"))
	x := l.transactor("x")
	const aborts = 130
	for range aborts {
		x.write("t", "aborted")
		x.end(false)
	}
	l.ask(deleteRecords("t", 1)) // writes the state that becomes a page
	x.write("t", "kept")
	x.end(true)
	l.ask(deleteRecords("t", 2))
	l.stop()

	// The loss takes the last abort's marker, and the page.
	l.rebuildWithout(log, btrlog.LostRange{From: 2*aborts + 1, To: 2*aborts + 2})
	l.restart()
	equal(t, "the records", l.readCommitted("t", 2), "2 kept")
}

// rebuildWithout writes a partition's log anew, because only the end of a log can be discarded.
func (l *local) rebuildWithout(log string, lost btrlog.LostRange) {
	ctx := l.t.Context()
	operator := l.nodes.Client().As(btrlog.Mark{Kind: "kafka"})
	var all []btrlog.Record
	for r, err := range l.nodes.Reader(operator, log).Scan(ctx, 0, 0) {
		r.Data = slices.Clone(r.Data)
		all = append(all, must(r, err))
	}
	cluster.Must(l.t, operator.Delete(ctx, log))
	id := l.nodes.Create(operator, log, btrlog.LogOptions{Positions: true}).ID
	write := func(records []btrlog.Record) {
		w := l.nodes.Writer(operator, log)
		for _, r := range records {
			equal(l.t, "an LSN", must(w.AppendAt(ctx, r.Position, r.Data)), r.LSN)
		}
		cluster.Must(l.t, w.Close(ctx))
	}
	write(all[:lost.To])
	cluster.Must(l.t, operator.Discard(ctx, log, id, lost))
	write(all[lost.To:])
}

func (w *wire) listTransactions() (ids []string) {
	r := w.ask(kmsg.NewPtrListTransactionsRequest()).(*kmsg.ListTransactionsResponse)
	for _, listed := range r.TransactionStates {
		ids = append(ids, listed.TransactionalID)
	}
	slices.Sort(ids)
	return ids
}

func (w *wire) forceAbort(x *transactor, topic string) int16 {
	req := &kmsg.WriteTxnMarkersRequest{Markers: []kmsg.WriteTxnMarkersRequestMarker{{ProducerID: x.id,
		ProducerEpoch: x.epoch, Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: topic,
			Partitions: []int32{0}}}}}}
	return w.ask(req).(*kmsg.WriteTxnMarkersResponse).Markers[0].Topics[0].Partitions[0].ErrorCode
}

func TestTenantsHaveTheirOwnTransactionalIDs(t *testing.T) {
	d := startDev(t, "--secure")
	d.run("btrlog key new keys")
	d.serveGateway("--key-file keys")
	acme := d.login("acme", "--tenant acme")
	other := d.login("other", "--tenant other")
	admin := d.login("root", "--ops admin")
	acme.create("acme.t", 2)
	x := acme.transactor("job")
	x.write("acme.t", "secret-value")
	other.transactor("job")
	d.login("prefixed", "--prefix shop.").transactor("acme/job")
	equal(t, "a tenant's ids", other.listTransactions(), []string{"job"})
	equal(t, "all ids", admin.listTransactions(), []string{"acme/job", "other/job", "shop.*/acme/job"})
	code(t, "a reader's transaction", d.login("reader", "--tenant acme --ops read").tryInit("job").ErrorCode,
		kerr.TransactionalIDAuthorizationFailed)
	code(t, "a tenant's marker", acme.forceAbort(x, "acme.t"), kerr.ClusterAuthorizationFailed)
	forged := admin.ask(&kmsg.EnvelopeRequest{RequestData: []byte("{}")}).(*kmsg.EnvelopeResponse)
	code(t, "a client that passes for a gateway", forged.ErrorCode, kerr.ClusterAuthorizationFailed)
	x.end(true)
	equal(t, "the records", acme.readCommitted("acme.t", 0), "secret-value")
	equal(t, "the files that show anything", d.run("grep -rlE 'secret-value|acme/job' . || true"), "")

	// With two gateways, one partition is away from the coordinator.
	d.serve("btrlog kafka --id 1 --credentials k1 --key-file keys --listen " + testport.Address(t))
	admin.create("spread", 2)
	admin.awaitLeaders(2)
	d.run("btrlog cert issue --client shop --tenant acme --out shop")
	client := newClient(t, d.Kafka, kgo.DialTLSConfig(d.certified("shop")), kgo.TransactionalID("job"),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic("acme.t"))
	ctx := cluster.Patient(t)
	cluster.Must(t, client.BeginTransaction())
	cluster.Must(t, client.ProduceSync(ctx, &kgo.Record{Partition: 0}, &kgo.Record{Partition: 1}).FirstErr())
	cluster.Must(t, client.EndTransaction(ctx, kgo.TryCommit))
}

func TestKafkasToolAbortsATransactionAsAWhole(t *testing.T) {
	l := startLocal(t)
	l.create("a", 1)
	l.create("b", 1)
	x := l.transactor("stuck")
	x.write("a", "open")
	x.write("b", "open")
	l.produce("b", batchOf("behind"))
	for _, step := range [][2]string{
		{"list", "Ongoing"},
		{"describe --transactional-id stuck", "a-0"},
		{"describe-producers --topic a --partition 0", fmt.Sprint(x.id)},
		{"abort --topic a --partition 0 --start-offset 0", ""},
	} {
		tool := "org.apache.kafka.tools.TransactionsCommand --bootstrap-server " + l.cfg.Listen + " " + step[0]
		contains(t, run(t, lab.Java(strings.Fields(tool)...), ""), step[1])
	}
	l.awaitMarkers("stuck")
	equal(t, "the records of the other topic", l.readCommitted("b", 0), "behind")
	code(t, "a commit after that", x.tryEnd(true), kerr.ProducerFenced)
}

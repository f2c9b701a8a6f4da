package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var values = func() []byte {
	all := make([]byte, 4<<20)
	must(rand.Read(all))
	return all
}()

func value(i int) []byte { return values[i<<10%len(values):][:1<<10] }

// latency returns the median of lone records, in microseconds.
func (p producer) latency(ctx context.Context) float64 {
	var times []float64
	for i := range 1500 {
		began := time.Now()
		check(p.ProduceSync(ctx, &kgo.Record{Value: value(i)}).FirstErr())
		times = append(times, float64(time.Since(began).Microseconds()))
	}
	return stats.Median(times)
}

// rate returns MB/s. It fills two segments of each partition, so that archiving is on the clock.
func (p producer) rate(ctx context.Context) float64 {
	const mebibytes = 512
	began := time.Now()
	p.write(ctx, mebibytes)
	return mebibytes << 20 / 1e6 / time.Since(began).Seconds()
}

// write spreads records over all partitions, and waits for them.
func (p producer) write(ctx context.Context, mebibytes int) {
	for i := range mebibytes << 10 {
		p.Produce(ctx, &kgo.Record{Partition: int32(i) % p.partitions, Value: value(i)},
			func(_ *kgo.Record, err error) { check(err) })
	}
	check(p.Flush(ctx))
}

// kafkaSettings lets the kernel size the sockets' buffers, as it does for the gateway.
const kafkaSettings = `default.replication.factor=3
min.insync.replicas=2
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1
`

type measurement func(producer, context.Context) float64

func (b *bench) speed() {
	kafka := must(b.StartKafka(ctx, 3, kafkaSettings, "-Xms1g", "-XX:+AlwaysPreTouch",
		"-XX:TieredStopAtLevel=4", "-XX:CompileThresholdScaling=0.25"))
	sides := []producer{newProducer(b.seeds, "gateway", 16), newProducer(kafka, "synced", 16, "flush.messages=1"),
		newProducer(kafka, "default", 16)}
	inTurn := func(unit string, warmUp, rounds int, measure measurement) (synced, usual stats.Ratio) {
		var all [3][]float64
		for range warmUp + rounds {
			for i, p := range sides {
				settle()
				ctx, cancel := context.WithTimeout(ctx, wait.Patience)
				all[i] = append(all[i], measure(p, ctx))
				cancel()
			}
		}
		for i, p := range sides {
			fmt.Printf("%s: %.0f %s\n", p.topic, all[i][warmUp:], unit)
		}
		return stats.Compare(all[0][warmUp:], all[1][warmUp:]), stats.Compare(all[0][warmUp:], all[2][warmUp:])
	}
	synced, usual := inTurn("µs", 7, 5, producer.latency) // until then, Java's compiler slows all sides
	b.rows.AtMost("p50 of a produce over Kafka's with flush.messages=1", synced, 0.6, 0.4)
	b.rows.Printed("the same over Kafka's default", usual.Ratio)
	synced, usual = inTurn("MB/s", 1, 3, producer.rate) // each round takes 5 GB of the disk
	b.rows.AtLeast("MB/s over Kafka's with flush.messages=1", synced, 1, 0)
	b.rows.Printed("the same over Kafka's default", usual.Ratio)
	for _, p := range sides {
		p.Close()
	}
}

// settle keeps one side's background writes out of the other's time.
func settle() {
	syscall.Sync()
	time.Sleep(time.Second)
}

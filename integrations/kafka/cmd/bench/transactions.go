package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// syncedTransactions makes Kafka as durable as the gateway, in the log of its coordinator too. It
// also shortens the pause of a batch that waits for the last transaction's markers.
const syncedTransactions = `log.flush.interval.messages=1
transaction.state.log.replication.factor=3
transaction.state.log.min.isr=2
transaction.state.log.num.partitions=3
add.partitions.to.txn.retry.backoff.ms=2
add.partitions.to.txn.retry.backoff.max.ms=5000
`

// transactions compares those of one record for each of three partitions.
func (b *bench) transactions() {
	const producers, rounds = 16, 5
	kafka := must(b.StartKafka(ctx, 3, kafkaSettings+syncedTransactions, "-Xms1g", "-XX:TieredStopAtLevel=4",
		"-XX:CompileThresholdScaling=0.25"))
	var clients [2][]*kgo.Client
	for side, seeds := range [][]string{b.seeds, kafka} {
		newProducer(seeds, "transactions", 3).Close()
		for i := range producers {
			client := must(kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.DefaultProduceTopic("transactions"),
				kgo.TransactionalID(fmt.Sprint("producer-", i)), kgo.ProducerLinger(0),
				// With the usual pauses after a refusal, Kafka would only seem slow.
				kgo.ConcurrentTransactionsBackoff(time.Millisecond), kgo.MetadataMinAge(10*time.Millisecond),
				kgo.RetryBackoffFn(func(int) time.Duration { return time.Millisecond }),
				kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordPartitioner(kgo.ManualPartitioner())))
			defer client.Close()
			clients[side] = append(clients[side], client)
		}
	}
	transact(clients[0], time.Second)
	transact(clients[1], 80*time.Second) // for Java's compiler

	var times, rates [2][]float64
	for range rounds {
		for side, all := range clients {
			settle()
			p50, _ := transact(all[:1], 2*time.Second)
			_, rate := transact(all, 3*time.Second)
			times[side] = append(times[side], p50)
			rates[side] = append(rates[side], rate)
		}
	}
	p50 := stats.Compare(times[0], times[1])
	rate := stats.Compare(rates[0], rates[1])
	b.rows.AtMost(fmt.Sprintf("p50 of a transaction over Kafka's: %.1f over %.1f ms", p50.A, p50.B), p50, 0.5, 0)
	b.rows.AtLeast(fmt.Sprintf("transactions a second over Kafka's: %.0f over %.0f", rate.A, rate.B), rate, 1.5, 0)
}

// transact returns the median time in milliseconds, and the rate of all clients together.
func transact(clients []*kgo.Client, length time.Duration) (p50, rate float64) {
	ctx, cancel := context.WithTimeout(ctx, length+wait.Patience)
	defer cancel()
	times := make([][]float64, len(clients))
	errs := make([]error, len(clients))
	began := time.Now()
	var all sync.WaitGroup
	for i, client := range clients {
		all.Go(func() {
			for time.Since(began) < length && errs[i] == nil {
				start := time.Now()
				errs[i] = commitThree(ctx, client)
				times[i] = append(times[i], time.Since(start).Seconds()*1e3)
			}
		})
	}
	all.Wait()
	check(errors.Join(errs...))
	joined := slices.Concat(times...)
	return stats.Median(joined), float64(len(joined)) / time.Since(began).Seconds()
}

func commitThree(ctx context.Context, client *kgo.Client) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	var records []*kgo.Record
	for i := range 3 {
		records = append(records, &kgo.Record{Partition: int32(i), Value: value(i)})
	}
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return client.EndTransaction(ctx, kgo.TryCommit)
}

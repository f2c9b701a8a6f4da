// Command bench checks the gateway's targets. "make bench WHAT=kafka" runs it.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

var (
	dir  = flag.String("dir", "/var/tmp", "`directory` for the nodes and the brokers")
	only = flag.String("only", "speed,consumer", "`parts` to run")
	ctx  = context.Background()
)

// check panics, so that the servers are still stopped.
func check(err error) { must(0, err) }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	flag.Var(&consumedSizes, "bytes", "in the part consumer, the "+realdata.SizesUsage)
	flag.Parse()
	var rows stats.Rows
	for _, part := range []struct {
		name     string
		gateways int
		farStore bool
		run      func(*bench)
	}{
		{name: "speed", gateways: 3, run: (*bench).speed},
		{name: "consumer", gateways: 1, farStore: true, run: (*bench).consumer},
	} {
		if strings.Contains(*only, part.name) {
			(&bench{rows: &rows, farStore: part.farStore}).run(part.gateways, part.run)
		}
	}
	fmt.Print(rows.Table())
	check(result.Result{Rows: rows}.Save())
	if err := rows.Missed(); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// bench is three nodes on disk, with their archive on tmpfs, and gateways.
type bench struct {
	lab.Lab
	seeds    []string
	rows     *stats.Rows
	farStore bool // see storeDelay
}

func (b *bench) run(gateways int, part func(*bench)) {
	defer build.Cleanup()
	store := must(os.MkdirTemp("/dev/shm", "btrlog-kafka"))
	b.Program = must(build.Program(build.NoClouds))
	b.Dir = must(os.MkdirTemp(*dir, "btrlog-kafka"))
	b.Store = "file://" + store
	if b.farStore {
		server := distant(b.Store)
		defer server.Close()
		b.Store = server.URL
	}
	defer func() {
		b.Close()
		check(os.RemoveAll(b.Dir))
		check(os.RemoveAll(store))
	}()
	check(b.Start(ctx, 3))
	for i := range gateways {
		g := must(b.AddGateway(i, "--store", b.Store))
		check(g.Start(ctx))
		b.seeds = append(b.seeds, g.Address)
	}
	part(b)
}

// producer has the same settings for all servers: acks=all, idempotence, no linger and no
// compression.
type producer struct {
	*kgo.Client
	topic      string
	partitions int32
}

// newProducer creates a topic, and writes to each partition.
func newProducer(seeds []string, topic string, partitions int32, settings ...string) producer {
	p := producer{must(kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MaxBufferedRecords(32<<10), kgo.UnknownTopicRetries(-1), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }))), topic, partitions}
	check(kerr.ErrorForCode(must(lab.NewTopic(topic, partitions, settings...).RequestWith(ctx, p)).Topics[0].ErrorCode))
	p.touch()
	return p
}

// touch writes one record to each partition, and waits for all.
func (p producer) touch() {
	ctx, cancel := context.WithTimeout(ctx, wait.Patience)
	defer cancel()
	var all []*kgo.Record
	for i := range p.partitions {
		all = append(all, &kgo.Record{Partition: i, Value: value(int(i))})
	}
	check(p.ProduceSync(ctx, all...).FirstErr())
}

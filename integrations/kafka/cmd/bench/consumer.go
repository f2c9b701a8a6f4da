package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // file://
)

var (
	consumedSizes     = realdata.Sizes{128}
	consumedMebibytes = flag.Int("mebibytes", 144, "size of each topic in the part consumer")
)

// storeDelay is the time that each request to a distant object store takes.
const storeDelay = 30 * time.Millisecond

// distant serves a store over HTTP, with storeDelay.
func distant(url string) *bucket.Proxy {
	proxy := bucket.NewStoreProxy(must(objstore.Open(ctx, url)))
	proxy.SetDistance(bucket.Distance{Request: storeDelay})
	return proxy
}

// consumer compares Java's consumer on one gateway and on one broker of Kafka, which serves from
// its page cache. The two take turns at reading a whole topic.
func (b *bench) consumer() {
	const warmUp, rounds = 3, 7
	kafka := must(b.StartKafka(ctx, 1, "", "-XX:TieredStopAtLevel=4"))
	for _, partitions := range []int32{1, 32} {
		topic := fmt.Sprint("consumed-", partitions)
		newProducer(b.seeds, topic, partitions).Close()
		newProducer(kafka, topic, partitions).Close()
		args := []string{"-XX:TieredStopAtLevel=4", "cmd/bench/Consume.java", b.seeds[0], kafka[0], topic,
			fmt.Sprint(*consumedMebibytes << 20 / consumedSizes.Mean()), fmt.Sprint(warmUp + rounds)}
		for _, size := range consumedSizes {
			args = append(args, fmt.Sprint(size))
		}
		cmd := lab.Java(args...)
		cmd.Stderr = os.Stderr

		var ours, theirs []float64
		for line := range strings.Lines(string(must(cmd.Output()))) {
			var gateway, broker float64
			must(fmt.Sscan(line, &gateway, &broker))
			ours = append(ours, gateway)
			theirs = append(theirs, broker)
		}
		r := stats.Compare(ours[warmUp:], theirs[warmUp:])
		what := fmt.Sprintf("Java's consumer over one broker's, partitions=%d, store %v", partitions, storeDelay)
		b.rows.AtLeast(fmt.Sprintf("%s: %.0f over %.0f records/s", what, r.A, r.B), r, 0.6, 1)
	}
}

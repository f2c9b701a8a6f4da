package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // file://
)

// storeDelay is the time that each request to a distant object store takes.
const storeDelay = 30 * time.Millisecond

// distant serves a store over HTTP, with storeDelay.
func distant(url string) *bucket.Proxy {
	proxy := bucket.NewStoreProxy(must(objstore.Open(ctx, url)))
	proxy.SetDistance(bucket.Distance{Request: storeDelay})
	return proxy
}

// archive times a consumer that reads one partition from its beginning, which is only in the store.
func (b *bench) archive() {
	const records = 256 << 10
	p := newProducer(b.seeds, "old", 1)
	p.write(ctx, records>>10)
	p.Close()
	check(b.gateways[0].Stop()) // its successor has no batches in memory
	check(b.gateways[0].Start(ctx))
	consumer := must(kgo.NewClient(kgo.SeedBrokers(b.gateways[0].Address), kgo.ConsumeTopics("old")))
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, wait.Patience)
	defer cancel()
	check(consumer.PollFetches(ctx).Err()) // the partition is open now
	began := time.Now()
	read := 0
	for read < records*3/4 { // the nodes may still have the end
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		read += fetches.NumRecords()
	}
	rate := float64(read<<10) / 1e6 / time.Since(began).Seconds()
	b.rows.AtLeast(fmt.Sprintf("MB/s of one partition from a store of %v", storeDelay), stats.Ratio{Ratio: rate}, 0, 0)
}

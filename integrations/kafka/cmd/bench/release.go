package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/oldlevel"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/objstore"
)

// release compares one gateway with one of the last release, on the same nodes and without
// transactions. The two take turns at going first.
func (b *bench) release() {
	const rounds, mebibytes = 12, 128
	check(oldlevel.Set(ctx, must(objstore.Open(ctx, b.Store)), "", int(release.Oldest)))
	var producers [2]producer
	var consumers [2]*kgo.Client
	for side, program := range []string{b.Program, must(build.LastRelease())} {
		g := must(b.AddGateway(0, "--store", b.Store, "--name", fmt.Sprint("side", side)))
		g.Args[0] = program
		check(g.Start(ctx))
		producers[side] = newProducer([]string{g.Address}, "plain", 8)
		defer producers[side].Close()
		consumers[side] = must(kgo.NewClient(kgo.SeedBrokers(g.Address), kgo.ConsumeTopics("plain"),
			kgo.FetchIsolationLevel(kgo.ReadCommitted())))
		defer consumers[side].Close()
	}

	rateOf := func(work func(context.Context)) float64 {
		ctx, cancel := context.WithTimeout(ctx, wait.Patience)
		defer cancel()
		began := time.Now()
		work(ctx)
		return mebibytes << 20 / 1e6 / time.Since(began).Seconds()
	}
	var produced, fetched [2][]float64
	for turn := range 2 * rounds {
		side := (turn + turn/2) % 2
		produced[side] = append(produced[side], rateOf(func(ctx context.Context) {
			producers[side].write(ctx, mebibytes)
		}))
		settle()
		fetched[side] = append(fetched[side], rateOf(func(ctx context.Context) {
			for left := mebibytes << 10; left > 0; {
				fetches := consumers[side].PollRecords(ctx, left)
				check(fetches.Err())
				left -= fetches.NumRecords()
			}
		}))
	}
	for i, rates := range [][2][]float64{produced, fetched} {
		r := stats.Compare(rates[0], rates[1])
		what := []string{"produce", "fetch"}[i]
		b.rows.AtLeast(fmt.Sprintf("%s over the last release: %.0f over %.0f MB/s", what, r.A, r.B), r, 0.95, 0)
	}
}

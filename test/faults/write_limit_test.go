package faults_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore/memory"
)

// The store allows one write a second to an object. The clock is that of package synctest.
func TestTakeoversGetTheirTurnUnderAWriteLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := cluster.NewLimitedStore(memory.New(memory.Options{}))
		catalog := func(seed uint64) *meta.Catalog {
			c, err := meta.New(store, meta.Config{Random: rand.New(rand.NewPCG(seed, 0)).Uint64, Now: time.Now,
				Polls: true})
			cluster.Must(t, err)
			return c
		}
		opener, trimmer := catalog(1), catalog(2)
		_, err := opener.Create(t.Context(), "orders", meta.DefaultOptions())
		cluster.Must(t, err)
		ensemble, _, err := opener.PutEnsemble(t.Context(), protocol.Ensemble{
			{Node: "n1", Incarnation: 1}, {Node: "n2", Incarnation: 2}, {Node: "n3", Incarnation: 3}})
		cluster.Must(t, err)
		takeOver := func(limit time.Duration) {
			for range 30 {
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				log, err := opener.RaiseEpoch(ctx, "orders", meta.Raise{Nonce: opener.Nonce()})
				if err == nil {
					_, err = opener.Install(ctx, "orders",
						meta.Install{Owner: log.Record.Owner(), Ensemble: ensemble, Start: 1 << 20, Known: &log})
				}
				cancel()
				cluster.Must(t, err)
			}
		}
		takeOver(2200 * time.Millisecond) // each of the two writes follows another at once

		ctx, stop := context.WithCancel(t.Context())
		var trims sync.WaitGroup
		defer trims.Wait()
		defer stop()
		trims.Go(func() {
			for before := protocol.LSN(2); ctx.Err() == nil; before++ {
				_, _ = trimmer.Trim(ctx, "orders", 0, before) // it may lose every turn
			}
		})
		takeOver(6 * time.Second)
	})
}

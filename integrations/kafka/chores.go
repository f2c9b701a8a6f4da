package kafka

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
)

// startChores runs the work that no request asks for.
func (g *gateway) startChores(work *sync.WaitGroup) {
	every := func(interval time.Duration, failure string, chore func(context.Context) error) {
		work.Go(func() {
			for catalog.Pause(g.ctx, interval) {
				g.warn(failure, chore(g.ctx))
			}
		})
	}
	every(500*time.Millisecond, "cut off or replaced, and so closing all connections", g.watchSession())
	every(g.MaintainEvery, "retention or compaction has failed, and will be repeated", g.maintain)
	every(min(g.MaintainEvery, 10*time.Second), "cannot delete a topic's logs yet", func(ctx context.Context) error {
		if g.session.Load().Term(0) < 0 {
			return nil
		}
		return g.catalog.Sweep(ctx)
	})
	if g.guard != nil {
		every(5*time.Second, "cannot read tenants and revocations; the last ones stay in force", g.guard.Refresh)
	}
	work.Go(func() {
		for g.ctx.Err() == nil {
			v := g.catalog.View()
			g.release(g.ctx)
			select {
			case <-v.Outdated:
			case <-g.ctx.Done():
			}
		}
	})
}

// watchSession returns a chore that keeps clients away while this gateway cannot commit. They then
// look for the new leaders at once, instead of after their own timeouts.
func (g *gateway) watchSession() func(context.Context) error {
	open := func() context.CancelFunc {
		ctx, cancel := context.WithCancel(g.ctx)
		g.online.Store(&ctx)
		return cancel
	}
	hangUp := open()
	return func(ctx context.Context) error {
		if hangUp != nil && g.counters.connections.Load() == 0 {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, max(g.Takeover, 5*time.Second))
		defer cancel()
		err := g.session.Load().Renew(ctx)
		if err == nil && hangUp == nil {
			hangUp = open()
		} else if err != nil && hangUp != nil {
			hangUp()
			hangUp = nil
		}
		return err
	}
}

func (g *gateway) maintain(ctx context.Context) (failure error) {
	for id, t := range g.catalog.View().ByID {
		for i := int32(0); i < t.Partitions && ctx.Err() == nil && g.catalog.View().ByID[id] != nil; i++ {
			l := g.partition(t, i)
			if l == nil || l.await(ctx) != nil {
				continue
			}
			if now := g.catalog.View().ByID[id]; now != nil { // a pass may take long, and settings change
				if err := l.value.Maintain(ctx, now.Settings.Policy(), time.Now()); err != nil && !l.ended() {
					g.counters.maintenanceFailures.Add(1)
					failure = err
				}
			}
		}
	}
	for i := range catalog.GroupShards {
		if l := g.shard(i); l != nil && l.await(ctx) == nil {
			l.value.Expire(time.Now(), func(topic [16]byte) bool { return g.catalog.View().ByID[topic] != nil })
			failure = errors.Join(failure, l.value.Settle(ctx))
		}
	}
	return failure
}

package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

// policyEvery leaves time for the read, so that a revocation takes effect within five seconds.
const policyEvery = 3 * time.Second

// startTasks runs the work that no request asks for.
func (g *gateway) startTasks(work *sync.WaitGroup) {
	every := func(interval time.Duration, failure string, task func(context.Context) error) {
		work.Go(func() {
			for retry.Sleep(g.ctx, interval) == nil {
				g.warn(failure, task(g.ctx))
			}
		})
	}
	every(500*time.Millisecond, "cut off or replaced, and so closing all connections", g.watchSession())
	every(g.cfg.MaintainEvery, "retention or compaction has failed, and will be repeated", g.maintain)
	every(500*time.Millisecond, "cannot reach the coordinator of transactions", g.watchCoordinator())
	every(min(g.cfg.MaintainEvery, nodesMaxAge), "cannot ask the nodes", g.watchNodes)
	sweepEvery := min(g.cfg.MaintainEvery, 10*time.Second)
	every(sweepEvery, "cannot delete a topic's logs yet", func(ctx context.Context) error {
		if g.session.Load().Term(0) < 0 { // one gateway is enough, so the owner of slot 0 does it
			return nil
		}
		return g.catalog.Sweep(ctx)
	})
	if g.guard != nil {
		every(policyEvery, "cannot read tenants and revocations; the last ones stay in force", g.guard.Refresh)
	}
	if g.guard != nil && g.cfg.Issuers != nil {
		work.Go(func() { g.cfg.Issuers.Run(g.ctx, g.guard.TrustKeys) })
	}
	work.Go(g.openWantedTopics)
	work.Go(g.openAfterTakeovers)
	work.Go(g.followChanges)
}

// followChanges closes the logs that this gateway has lost, after each change of the catalog. If
// another gateway has left, it opens those that it has gained.
func (g *gateway) followChanges() {
	members := 0
	for g.ctx.Err() == nil {
		v := g.catalog.View() // first, so that a change during the release is not missed
		if len(v.Gateways) < members {
			g.ahead.noteTakeover()
		}
		members = len(v.Gateways)
		g.followCopies(v)
		if !g.isLeaving.Load() { // leave closes them, with a context that outlasts g.ctx
			g.release(g.ctx)
		}
		select {
		case <-v.Outdated:
		case <-g.ctx.Done():
		}
	}
}

// watchSession returns a background task that keeps clients away while this gateway is cut off or
// replaced. They then look for the new leaders at once, instead of after their own timeouts.
func (g *gateway) watchSession() func(context.Context) error {
	open := func() context.CancelFunc {
		ctx, cancel := context.WithCancel(g.ctx)
		g.online.Store(&ctx)
		return cancel
	}
	hangUp := open() // nil while clients are kept away
	return func(ctx context.Context) error {
		if hangUp != nil && g.counters.connections.Load() == 0 {
			return nil // an idle gateway commits nothing
		}
		ctx, cancel := context.WithTimeout(ctx, max(g.cfg.Takeover, 5*time.Second))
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

// isOnline reports whether watchSession lets clients in.
func (g *gateway) isOnline() bool { return (*g.online.Load()).Err() == nil }

// maintain applies retention and compaction to this gateway's partitions, one after another, and
// expires old offsets in its shards. It opens the logs that no request has used yet, and goes on
// after a failure.
func (g *gateway) maintain(ctx context.Context) (failure error) {
	now, err := g.checkedClock(ctx)
	if err != nil {
		g.counters.maintenanceFailures.Add(1)
		return err
	}

	exists := func(topic [16]byte) bool { return g.catalog.View().ByID[topic] != nil }
	for id, t := range g.catalog.View().ByID {
		for i := int32(0); i < t.Partitions && ctx.Err() == nil && exists(id); i++ {
			if err := g.maintainPartition(ctx, t, i, now); err != nil {
				g.counters.maintenanceFailures.Add(1)
				failure = err
			}
		}
	}
	for i := range catalog.GroupShards {
		l := g.leadShard(i)
		if l == nil {
			continue
		}
		if shard, err := l.await(ctx); err == nil {
			shard.Expire(now(), exists)
			settling, cancel := context.WithTimeout(ctx, patience)
			failure = errors.Join(failure, shard.Settle(settling))
			cancel()
		}
	}
	return failure
}

// checkedClock returns the clock of one pass. It is never ahead of the nodes' clocks, and does not
// follow a jump of this host's, so that no wrong clock makes records look old.
func (g *gateway) checkedClock(ctx context.Context) (func() time.Time, error) {
	local := time.Now()
	began, err := own.Present(ctx, g.client, local)
	if err != nil {
		return nil, err
	}
	if began.Before(local) {
		g.warn("this host's clock is ahead of the nodes', so retention goes by theirs",
			fmt.Errorf("they differ by %v", local.Sub(began).Round(time.Second)))
	}
	return func() time.Time { return began.Add(time.Since(local)) }, nil
}

// maintainPartition does nothing for another gateway's partition.
func (g *gateway) maintainPartition(ctx context.Context, t *catalog.Topic, index int32, now func() time.Time) error {
	l := g.leadPartition(t, index)
	if l == nil {
		return nil
	}
	p, err := l.await(ctx)
	if err != nil {
		return nil // a failed open is logged where it happens
	}
	t = g.catalog.View().ByID[t.ID] // a pass may take long, and settings change
	if t == nil {
		return nil
	}
	if err := p.Maintain(ctx, t.Settings.Policy(), now()); err != nil && !l.ended() {
		return err
	}
	return nil
}

package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// story kills the active receiver and then a node, slowly enough to watch.
func (d *demo) story(ctx context.Context) error {
	active, err := d.site.Active(ctx)
	if err != nil {
		return err
	}
	receivers, outcome := d.site.Receivers[active:active+1], "the other receiver has taken over"
	if d.control {
		receivers, outcome = d.site.Receivers, "synchronous_commit is local, so commits continue without a copy"
	}
	for _, step := range []struct {
		victims []*drill.Program
		outcome string
	}{
		{nil, "all is well"},
		{receivers, outcome},
		{d.site.Nodes[:1], "two nodes are still a quorum"},
	} {
		if err := d.kill(step.victims...); err != nil {
			return err
		}
		if err := d.ledger.AwaitMore(ctx, d.site, 100); err != nil {
			return err
		}
		if err := retry.Sleep(ctx, time.Second); err != nil {
			return err
		}
		d.say("  %6d commits acknowledged; %s", d.ledger.Acknowledged(), step.outcome)
	}
	return nil
}

// randomFaults kills and restarts programs. It may leave the log without a quorum or a receiver.
// The choices depend only on the seed.
func (d *demo) randomFaults(ctx context.Context, random *rand.Rand) error {
	// Most restores cross several timelines. An occasional backup keeps the restores short.
	if random.IntN(3) == 0 {
		d.events = append(d.events, "back up")
		if err := d.backUp(ctx); err != nil {
			return err
		}
	}
	pause := func() error { return retry.Sleep(ctx, time.Duration(random.Int64N(int64(500*time.Millisecond)))) }
	programs := d.site.Programs()
	for range random.IntN(4) {
		if err := pause(); err != nil {
			return err
		}
		p := programs[random.IntN(len(programs))]
		if err := d.kill(p); err != nil {
			return err
		}
		if random.IntN(2) == 0 {
			d.events = append(d.events, "start "+p.Name)
			d.say("start %s", p.Name)
			if err := p.Start(); err != nil {
				return err
			}
		}
	}
	if err := pause(); err != nil {
		return err
	}
	// These die together with the server, so they cannot finish the appends that are in flight.
	return d.kill(slices.DeleteFunc(programs, func(*drill.Program) bool { return random.IntN(3) > 0 })...)
}

func (d *demo) kill(victims ...*drill.Program) error {
	// A kill must not hide that a program has crashed.
	if err := d.site.Check(); err != nil {
		return err
	}
	var names []string
	for _, p := range drill.Started(victims) {
		if names = append(names, p.Name); slices.Contains(d.site.Nodes, p) {
			d.nodesKilled++
		} else {
			d.receiversKilled++
		}
	}
	if len(names) > 0 {
		d.events = append(d.events, "kill "+strings.Join(names, " + "))
		d.say("kill -9 %s", strings.Join(names, " and "))
	}
	return drill.Kill(victims...)
}

package region

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/stats"
	"github.com/btrlog/btrlog/own"
)

// maxPause is the target for a writer's pause in a switch, beyond its own time of silence.
const maxPause = 5 * time.Second

// follower is a writer that lists both clusters.
type follower struct {
	name    string
	ledger  *ledger.Ledger
	failure func() error // nil if the writer tries again for ever
	// silence is how long the program waits before any takeover.
	silence time.Duration
	pauses  []time.Duration
}

// homes moves the logs under programs that are never restarted or reconfigured. They run in the
// east, so the link lies between them and every second home.
type homes struct {
	load
	owners    *owners
	followers []*follower
}

// runHomes switches there and back and there again, and then loses that home.
func runHomes(ctx context.Context, rig *Rig, rows *stats.Rows) error {
	err := rig.startMirrors("--scan-every=5s", "--takeover-after=1s")
	if err != nil {
		return err
	}
	h := &homes{load: load{Rig: rig, home: rig.East}}
	defer h.Stop()
	err = inOrder(ctx, rig.setContexts, h.start, h.switchOver, h.switchOver, h.checkLedgers, h.switchOver, h.loseHome)
	if err != nil {
		return err
	}
	for _, f := range h.followers {
		beyond := slices.Max(f.pauses) - f.silence
		rows.Printed("longest pause in a switch: "+f.name+", s", slices.Max(f.pauses).Seconds())
		rows.AtMost("of that beyond its time of silence: "+f.name+", s",
			stats.Ratio{Ratio: beyond.Seconds()}, maxPause.Seconds(), 0)
	}
	return nil
}

func (h *homes) start(ctx context.Context) (err error) {
	h.plain, err = startPlainWriter(ctx, h.home)
	if err != nil {
		return err
	}
	h.owners = startOwners(ctx, h.Rig)
	h.followers = []*follower{
		{name: "plain", ledger: h.plain.ledger},
		{name: "own", ledger: h.owners.ledger, silence: own.DefaultTakeoverAfter},
	}
	// A receiver waits only this long once the server has seen its predecessor leave.
	silences := map[string]time.Duration{"postgres": 300 * time.Millisecond, "kafka": 2 * time.Second}
	for _, k := range kinds {
		if silences[k.name] == 0 {
			continue
		}
		in, err := k.place(h.home)
		if err != nil {
			return err
		}
		in.site.listsBoth = true
		h.fleet = append(h.fleet, in)
		h.followers = append(h.followers,
			&follower{name: k.name, ledger: in.ledger, failure: in.clientError, silence: silences[k.name]})
	}
	err = h.fleet.each(ctx, (*instance).create)
	if err != nil {
		return err
	}
	return h.awaitWrites(ctx)
}

func (h *homes) Stop() {
	if h.owners != nil {
		_ = h.owners.stop() // it reports only that it was stopped
	}
	h.load.Stop()
}

// awaitWrites waits until each program has had ten more writes acknowledged.
func (h *homes) awaitWrites(ctx context.Context) error {
	return Together(ctx, h.followers, func(ctx context.Context, f *follower) error {
		goal := f.ledger.Acknowledged() + 10
		return wait.Poll(ctx, "new writes of "+f.name, func() (bool, error) {
			if f.failure != nil && f.failure() != nil {
				return false, fmt.Errorf("%s: %w", f.name, f.failure())
			}
			return f.ledger.Acknowledged() >= goal, nil
		})
	})
}

func (h *homes) switchOver(ctx context.Context) error {
	to := h.home.other
	err := to.AwaitCopies(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	_, err = to.finish(ctx, h.withContexts("mirror", "switch", "--accept-loss", "--from", h.home.name, "--to", to.name))
	if err != nil {
		return err
	}
	report := fmt.Sprintf("switched to the %s in %.1fs; pauses:", to.name, time.Since(began).Seconds())
	h.home = to
	err = h.awaitWrites(ctx)
	if err != nil {
		return err
	}
	for _, f := range h.followers {
		pause := f.ledger.LongestPause(began)
		f.pauses = append(f.pauses, pause)
		report += fmt.Sprintf(" %s %.1fs", f.name, pause.Seconds())
	}
	h.Say("%s", report)
	return nil
}

// checkLedgers finds each write that was ever acknowledged. The home must be the east, because
// PostgreSQL is restored from its copy in the west.
func (h *homes) checkLedgers(ctx context.Context) error {
	now := time.Now()
	err := inOrder(ctx,
		h.home.other.AwaitCopies,
		func(ctx context.Context) error { return h.plain.check(ctx, h.home, "") },
		func(ctx context.Context) error { return h.home.checkLog(ctx, ownedLog, h.owners.ledger, "") })
	if err != nil {
		return err
	}
	err = h.fleet.each(ctx, func(in *instance, ctx context.Context) error {
		gateway, isKafka := in.program.(*kafka)
		if !isKafka {
			return in.useCopy(ctx, now)
		}
		rows, err := gateway.rows(ctx)
		if err == nil {
			_, err = in.ledger.CheckPrefix(rows, now)
		}
		return err
	})
	if err == nil {
		h.Say("no program has lost an acknowledged write")
	}
	return err
}

// loseHome kills the west. The programs that stand by in an outage must follow the promotion. The
// plain writer does not, because it waits for its commit as long as its client's timeout allows.
func (h *homes) loseHome(ctx context.Context) error {
	survivor := h.home.other
	err := survivor.AwaitCopies(ctx)
	if err != nil {
		return err
	}
	h.CutLink()
	h.home.Nodes.Kill()
	h.home.Mirror.Kill()
	_, err = survivor.finish(ctx, h.withContexts("mirror", "promote", "--accept-loss", "--to", survivor.name))
	if err != nil {
		return err
	}
	promoted := time.Now()
	standbys := homes{followers: h.followers[1:]}
	err = standbys.awaitWrites(ctx)
	if err != nil {
		return err
	}
	report := "lost the " + h.home.name + "; from the promotion to the next write:"
	for _, f := range standbys.followers {
		report += fmt.Sprintf(" %s %.1fs", f.name, f.ledger.LongestPause(promoted).Seconds())
	}
	h.Say("%s", report)
	return nil
}

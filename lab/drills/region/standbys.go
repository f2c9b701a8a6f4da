package region

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// maxTakeover is the target for the time from the start of a switch or a promotion to a standby's
// commits.
const maxTakeover = 30 * time.Second

// standbys moves the logs towards programs that wait in the other region, and gives those no
// command.
type standbys struct {
	*Rig
	rows *stats.Rows
	// listBoth means that the standbys know both clusters. Otherwise they follow only the copy.
	listBoth bool

	home            *Region
	active, waiting fleet
}

func runStandbysOnCopies(ctx context.Context, rig *Rig, rows *stats.Rows) error {
	return (&standbys{Rig: rig, rows: rows}).run(ctx)
}

func runStandbysOfBoth(ctx context.Context, rig *Rig, rows *stats.Rows) error {
	return (&standbys{Rig: rig, rows: rows, listBoth: true}).run(ctx)
}

func (s *standbys) run(ctx context.Context) error {
	if err := s.startMirrors("--scan-every=5s", "--takeover-after=1s"); err != nil {
		return err
	}
	s.home = s.East
	defer func() { _ = append(s.active, s.waiting...).destroy() }() // their clients report only that
	return inOrder(ctx, s.setContexts, s.start, s.switchOver, s.loseHome)
}

func (s *standbys) start(ctx context.Context) error {
	for _, k := range standbyKinds {
		in, err := k.place(s.home)
		if err != nil {
			return err
		}
		s.active = append(s.active, in)
	}
	return s.active.each(ctx, (*instance).create)
}

// startStandbys returns when they have had some writes to follow.
func (s *standbys) startStandbys(ctx context.Context, beforePromotion bool) error {
	if err := s.home.other.AwaitCopies(ctx); err != nil {
		return err
	}
	for _, k := range standbyKinds {
		in, err := k.place(s.home.other)
		if err != nil {
			return err
		}
		// A database that follows the home may get ahead of a promotion's gap, and then keeps its
		// file.
		in.site.listsBoth = s.listBoth && (!beforePromotion || k.name != "sqlite")
		s.waiting = append(s.waiting, in)
	}
	err := s.waiting.each(ctx, func(in *instance, ctx context.Context) error {
		return in.program.(standby).standBy(ctx)
	})
	if err != nil {
		return err
	}
	return s.active.each(ctx, (*instance).awaitWrites)
}

func (s *standbys) switchOver(ctx context.Context) error {
	if err := s.startStandbys(ctx, false); err != nil {
		return err
	}
	began := time.Now()
	to := s.home.other
	command := s.withContexts("mirror", "switch", "--accept-loss", "--from", s.home.name, "--to", to.name)
	_, err := to.finish(ctx, command)
	if err != nil {
		return err
	}
	if err := s.active.each(ctx, (*instance).awaitRedirection); err != nil {
		return err
	}
	return s.awaitTakeovers(ctx, "switch", began, arrival{completeUpTo: time.Now()})
}

// loseHome only cuts the region off, so its programs go on and acknowledge what is then lost.
func (s *standbys) loseHome(ctx context.Context) error {
	if err := s.startStandbys(ctx, true); err != nil {
		return err
	}
	s.CutLink()
	if err := s.active.each(ctx, (*instance).awaitWrites); err != nil {
		return err
	}

	began := time.Now()
	to := s.home.other
	promotion, err := to.finish(ctx, s.withContexts("mirror", "promote", "--accept-loss", "--to", to.name))
	if err != nil {
		return err
	}
	report := promotion.Output()
	promised := promise.FindStringSubmatch(report)
	if promised == nil {
		return fmt.Errorf("the promotion names no time up to which the logs are complete:\n%s", report)
	}
	completeUpTo, err := time.Parse(time.RFC3339, promised[1])
	if err != nil {
		return err
	}
	return s.awaitTakeovers(ctx, "promotion", began, arrival{promoted: true, completeUpTo: completeUpTo})
}

// awaitTakeovers also checks each standby's rows against the ledger of its predecessor.
func (s *standbys) awaitTakeovers(ctx context.Context, move string, began time.Time, a arrival) error {
	former := map[string]*instance{}
	for _, in := range s.active {
		former[in.name] = in
	}
	err := s.waiting.each(ctx, func(in *instance, ctx context.Context) error {
		return in.succeed(ctx, former[in.name], a)
	})
	if err != nil {
		return err
	}

	for _, in := range s.waiting {
		follows := "the copy"
		if in.site.listsBoth {
			follows = "the home"
		}
		what := fmt.Sprintf("from a %s to ten commits of a standby that follows %s: %s, s", move, follows, in.name)
		s.rows.AtMost(what, stats.Ratio{Ratio: in.succeeded.Sub(began).Seconds()}, maxTakeover.Seconds(), 0)
	}

	s.home = s.home.other
	stale := s.active
	s.active = s.waiting
	s.waiting = nil
	return stale.destroy()
}

package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
)

// shortPass is the time below which another pass before the seal would not shorten the pause.
const shortPass = 2 * time.Second

// Switched describes what [Switch] has done to one log.
type Switched struct {
	Log string
	// Already means that an earlier call had moved the log.
	Already bool
	// Next is the first LSN that the log's new home has given out, or will.
	Next btrlog.LSN
	// Trims, if not zero, is the LSN below which a dry run has found records that only the copy
	// still has. The switch would trim them.
	Trims btrlog.LSN
}

// Switch moves the home of logs to the cluster that has their copies, and loses nothing. It brings
// the copies up to date while the writers go on. Then it seals and fences the originals, copies the
// rest, and makes the copies writable and the originals copies. Trims and deletions that still
// wait for a mirror's delay happen now; see [Options.AcceptLoss]. At no time do both clusters admit
// a writer.
//
// Switch needs no running mirror, but all rights on the logs in both clusters. If it fails after
// the seal, the logs have no writer until it is repeated, or taken back with [CancelSwitch]. Both
// are safe, also after a crash. It takes the parts of the chosen logs and what they declare to
// need, and refuses to separate any other logs that refer to each other.
func Switch(ctx context.Context, from, to *btrlog.Client, o Options) ([]Switched, error) {
	ctx = retry.HideCause(ctx)
	l, err := openLink(ctx, from, to, o.Formats)
	if err != nil {
		return nil, err
	}

	s := &switcher{link: l, options: &o, transfers: make(slots, transfersAtOnce)}
	defer s.close(ctx)
	logs, err := s.choose(ctx)
	if err != nil {
		return nil, s.outcome(err)
	}
	checked, err := s.check(ctx, logs)
	if err != nil {
		return nil, s.outcome(err)
	}
	isHere := func(m *move) bool { return m.original().ID != 0 && m.original().Role.Kind != meta.Copy }
	if o.DryRun || !slices.ContainsFunc(checked, isHere) {
		return s.forecast(ctx, checked)
	}

	displacing := slices.DeleteFunc(checked, func(m *move) bool { return !m.displaces })
	if err := each(ctx, displacing, logsAtOnce, func(ctx context.Context, i int) error {
		return about(displacing[i].name, displacing[i].deleteOrphan(ctx))
	}); err != nil {
		return nil, s.outcome(err)
	}

	// The bulk is copied before the seal, so that the writers pause only for the rest.
	if err := s.prepare(ctx, logs); err != nil {
		return nil, s.outcome(err)
	}

	if err := s.sealAll(ctx); err != nil {
		return nil, s.outcome(err)
	}

	// Only a pass that begins after all writers are fenced is sure to reach the logs' ends.
	o.step("copying the last records")
	if err := s.pass(ctx); err != nil {
		return nil, s.outcome(err)
	}

	// No log opens before all are complete, because their records may refer to each other.
	o.step("opening the logs in their new home")
	if err := s.eachMove(ctx, s.moves, (*move).handOver); err != nil {
		return nil, s.outcome(err)
	}
	return s.results(), nil
}

type switcher struct {
	link      *link
	options   *Options
	transfers slots
	names     choice // those of the options, and of what belongs to them
	moves     []*move
	reports   []meta.MirrorReport // of the mirrors that run in the switch's direction
	// listed has the versions at the start, so that the pause need not read each tombstone again.
	listed map[string]meta.Version
	// wasPaused means that an earlier call has left logs sealed.
	wasPaused bool
}

// choose returns the logs that are to move.
func (s *switcher) choose(ctx context.Context) ([]meta.Log, error) {
	// The versions are listed before the logs are chosen. In the other order, a log that was
	// created in between would be neither chosen nor new to sealAll.
	s.listed = map[string]meta.Version{}
	for listed, err := range s.link.from.list(ctx, choice(s.options.Logs).prefix()) {
		if err != nil {
			return nil, err
		}
		s.listed[listed.Name] = listed.Version
	}

	logs, names, err := s.link.from.chosenWhole(ctx, s.options.Logs)
	s.names = names
	return logs, err
}

// check looks at all logs before any of them is changed, and announces the plan.
func (s *switcher) check(ctx context.Context, logs []meta.Log) ([]*move, error) {
	s.wasPaused = slices.ContainsFunc(logs, func(log meta.Log) bool { return log.Record.Role.Kind == meta.Sealed })
	moves := make([]*move, len(logs))
	plan := make([]Planned, len(logs))
	err := each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) error {
		name := logs[i].Record.Name
		return about(name, despiteRaces(ctx, func() (err error) {
			moves[i] = &move{link: s.link, name: name}
			plan[i], err = moves[i].plan(ctx)
			return err
		}))
	})
	if err != nil {
		return nil, err
	}

	// Only the plans can tell the seal of a promotion from that of a switch.
	s.wasPaused = slices.ContainsFunc(moves, func(m *move) bool { return m.isPaused() && !m.replaced })

	for i := range plan {
		switch {
		case plan[i].Loss == "" || plan[i].Action != ActionMove || s.options.AcceptLoss:
		case moves[i].displaces:
			plan[i].refuse(errLastCopy)
		case s.wasPaused: // the writers of a switch that was begun must not wait for a second consent
		case moves[i].original().Mark.Kind == "":
			plan[i].refuse(errWaitingLoss)
		}
	}
	if err := s.link.refuseSharers(ctx, plan); err != nil {
		return nil, err
	}
	left, err := s.link.leftOut(ctx, s.names)
	if err != nil {
		return nil, err
	}
	for _, name := range left {
		plan = append(plan, Planned{Log: name, State: Home, Action: ActionRefuse,
			Problem: "it belongs with the chosen logs; choose it too"})
	}
	err = s.options.announce(plan)
	if len(left) > 0 {
		return nil, errLeftOut(left)
	}
	return moves, err
}

// forecast returns the results of a dry run.
func (s *switcher) forecast(ctx context.Context, moves []*move) ([]Switched, error) {
	done := make([]Switched, len(moves))
	err := each(ctx, moves, logsAtOnce, func(ctx context.Context, i int) error {
		original, replica := moves[i].original(), moves[i].replica()
		if original.ID == 0 || original.Role.Kind == meta.Copy && replica.ID != original.ID {
			return nil
		}
		done[i] = Switched{Log: original.Name, Already: original.Role.Kind == meta.Copy}
		if done[i].Already {
			done[i].Next = max(btrlog.LSN(replica.Role.Next), 1)
			return nil
		}
		if replica.ID == original.ID && replica.TrimBefore < original.TrimBefore {
			done[i].Trims = btrlog.LSN(original.TrimBefore)
		}
		_, end, err := s.link.from.endOf(ctx, original)
		done[i].Next = btrlog.LSN(end + 1)
		return about(original.Name, err)
	})
	return slices.DeleteFunc(done, func(log Switched) bool { return log.Log == "" }), err
}

// prepare does all that needs no pause.
func (s *switcher) prepare(ctx context.Context, logs []meta.Log) error {
	s.reports, _ = s.link.runningMirrors(ctx) // without them, the switch only takes longer
	if err := s.add(ctx, logs); err != nil {
		return err
	}
	// While logs are sealed, their writers wait already.
	if slices.ContainsFunc(s.moves, (*move).isPaused) {
		return nil
	}

	// No mirror may run, and the new home must refuse whom the old one does.
	revocations, err := (&carrier{link: s.link}).carry(ctx)
	if err != nil {
		return err
	}
	if revocations.revision != 0 && revocations.problem != "" {
		return stuckf("no log was moved: %s", revocations.problem)
	}

	flowing := slices.DeleteFunc(slices.Clone(s.moves), func(m *move) bool { return !m.flows })
	s.options.step("bringing the copies of %s up to date", countLogs(len(flowing)))
	for last := time.Duration(0); ; {
		began := time.Now()
		if err := s.pass(ctx); err != nil {
			return err
		}
		took := time.Since(began)
		if took < shortPass || last != 0 && took > last/2 {
			return nil
		}
		last = took
	}
}

// add finds out how far each log has come, and creates the copies that are missing.
func (s *switcher) add(ctx context.Context, logs []meta.Log) error {
	var added []*move
	for _, log := range logs {
		name := log.Record.Name
		mirrored := slices.ContainsFunc(s.reports, func(r meta.MirrorReport) bool { return choice(r.Logs).has(name) })
		undelayed := upkeep{link: s.link, waits: waits{delay: new(delay)}}
		added = append(added, &move{link: s.link, name: name, mirrored: mirrored, upkeep: undelayed})
	}
	s.moves = append(s.moves, added...)
	return s.eachMove(ctx, added, (*move).open)
}

// sealAll ends the writers. A writer may have created another log just before, so it looks again.
func (s *switcher) sealAll(ctx context.Context) error {
	s.options.step("sealing the logs; their writers must now move")
	names := s.names
	for sealed := 0; sealed < len(s.moves); {
		if err := s.eachMove(ctx, s.moves[sealed:], (*move).seal); err != nil {
			return err
		}
		sealed = len(s.moves)

		known := map[string]bool{}
		for _, m := range s.moves {
			known[m.name] = m.original().ID != 0
		}
		logs, err := s.link.from.logs(ctx, names.prefix(), func(listed meta.Listed) bool {
			return names.has(listed.Name) && !known[listed.Name] && s.listed[listed.Name] != listed.Version
		})
		if err != nil {
			return err
		}
		if err := s.add(ctx, withoutMirrors(logs)); err != nil {
			return err
		}
	}
	return nil
}

// pass copies all that the logs had when it began. It reads the tail of a log before the tails of
// those that it needs, and appends in the opposite order.
func (s *switcher) pass(ctx context.Context) error {
	tiers := inTiers(slices.DeleteFunc(slices.Clone(s.moves), func(m *move) bool { return !m.flows }))
	all := slices.Concat(tiers...)

	// The indexes are read before the tails, so that the pass copies every record that they name.
	if err := s.eachMove(ctx, all, (*move).look); err != nil {
		return err
	}

	for _, tier := range slices.Backward(tiers) {
		if err := s.eachMove(ctx, tier, (*move).readTail); err != nil {
			return err
		}
	}

	// A disaster may end the pass anywhere, and no copy may then refer to records that have not
	// arrived.
	for _, tier := range tiers {
		err := s.eachMove(ctx, tier, func(m *move, ctx context.Context) error { return m.complete(ctx, s.transfers) })
		if err != nil {
			return err
		}
	}
	return nil
}

// inTiers sorts logs so that each needs only logs of earlier tiers.
func inTiers(rest []*move) (tiers [][]*move) {
	for len(rest) > 0 {
		var free, waiting []*move
		for _, m := range rest {
			if m.need != nil && slices.ContainsFunc(rest, m.needs) {
				waiting = append(waiting, m)
			} else {
				free = append(free, m)
			}
		}
		if len(free) == 0 { // they need each other, so no order is right
			return append(tiers, waiting)
		}
		tiers = append(tiers, free)
		rest = waiting
	}
	return tiers
}

// eachMove runs one step for many logs. If a mirror gets in the way, the log's step starts over.
func (s *switcher) eachMove(ctx context.Context, moves []*move, step func(*move, context.Context) error) error {
	return each(ctx, moves, logsAtOnce, func(ctx context.Context, i int) error {
		m := moves[i]
		failed := false
		return about(m.name, despiteRaces(ctx, func() error {
			if failed {
				if err := m.open(ctx); err != nil {
					return err
				}
			}
			failed = true
			return step(m, ctx)
		}))
	})
}

func (s *switcher) close(ctx context.Context) {
	_ = each(ctx, s.moves, logsAtOnce, func(ctx context.Context, i int) error { // it never fails
		s.moves[i].close(ctx)
		return nil
	})
}

// outcome adds to an error what has become of the writers.
func (s *switcher) outcome(err error) error {
	if s.wasPaused || slices.ContainsFunc(s.moves, (*move).isPaused) {
		return fmt.Errorf("%w; the switch is unfinished and has lost nothing, but logs may have no writer until "+
			"you repeat it, or take it back with --cancel", err)
	}
	return fmt.Errorf("%w; the switch has stopped no writer", err)
}

func (s *switcher) results() (done []Switched) {
	for _, m := range s.moves {
		if m.original().ID != 0 && m.replica().ID == m.original().ID {
			next := max(btrlog.LSN(m.replica().Role.Next), 1)
			done = append(done, Switched{Log: m.name, Already: !m.moved, Next: next})
		}
	}
	return done
}

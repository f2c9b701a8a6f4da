package mirror

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Surplus is a run of records that a log's home does not have.
type Surplus struct {
	Log      btrlog.LogInfo
	From, To btrlog.LSN
	// Records yields them as they are stored, so those of an encrypted log stay encrypted.
	Records iter.Seq2[btrlog.Record, error]
}

// Rejoined describes what [Rejoin] has done to one log.
type Rejoined struct {
	Log string
	// Already means that the log was a copy without surplus.
	Already bool
	// Warning, if not empty, says why the copy is not whole yet.
	Warning string
	// From and To enclose the records that it has given up. Both are zero if there were none.
	From, To btrlog.LSN
	// Holds names the holds that kept any of those, separated by commas. They do not stop a rejoin.
	Holds string
}

// note adds a range that a log gives up. The log ends at the given LSN.
func (r *Rejoined) note(log *meta.LogRecord, lost protocol.Lost, end protocol.LSN) {
	if r.From == 0 || btrlog.LSN(lost.From) < r.From {
		r.From = btrlog.LSN(lost.From)
	}
	r.To = max(r.To, btrlog.LSN(min(lost.To, end)))
	r.Holds = holdsThrough(log, protocol.LSN(r.To))
}

// Rejoin makes the former home of promoted logs a copy of their new home. It seals each log there,
// passes the records that only it has to save, and then gives them up. It does the same for a copy
// that has diverged. It also takes the logs that belong with the chosen ones. It leaves a log that
// only the former home has, and names it in the plan.
//
// The function save must not return before the records are durable. It may be called for several
// logs at once, and again for the same records after a crash. Rejoin is safe to repeat.
func Rejoin(
	ctx context.Context, home, former *btrlog.Client, o Options, save func(context.Context, Surplus) error,
) ([]Rejoined, error) {
	l, err := openLink(ctx, home, former, o.Formats)
	if err != nil {
		return nil, err
	}
	r := rejoiner{link: l, options: &o, save: save, saves: make(slots, transfersAtOnce)}
	done, err := r.plan(ctx)
	if err != nil {
		return nil, fmt.Errorf("nothing was changed: %w", err)
	}
	if o.DryRun || len(done) == 0 {
		return done, nil
	}

	o.step("rejoining %s", countLogs(len(done)))
	failures := make([]error, len(done))
	err = each(ctx, done, logsAtOnce, func(ctx context.Context, i int) error {
		name := done[i].Log
		failures[i] = about(name, despiteRaces(ctx, func() (err error) {
			done[i], err = r.rejoin(ctx, name)
			return err
		}))
		return nil
	})
	done = slices.DeleteFunc(done, func(r Rejoined) bool { return r.Log == "" })
	return done, firstOf(append(failures, err))
}

type rejoiner struct {
	link    *link
	options *Options
	save    func(context.Context, Surplus) error
	saves   slots
}

// admit returns an error unless the view's original may be the home of its replica.
func (r *rejoiner) admit(cause pairs.Cause, v *view) error {
	home, former := v.original.Record.Role, v.replica.Record.Role
	switch {
	case home.Kind != meta.Writable, former.Kind == meta.Promoting && former.Term >= home.Term:
		return r.link.stuckBy(pairs.Unfinished, v)
	case former.Term > home.Term:
		return stuckf("%s is not its newer home; are the two sides swapped?", r.link.from.home)
	case isRival(cause) && !r.options.Overrule:
		return r.link.stuckBy(cause, v)
	}
	return nil
}

// hasRejoined reports whether a rejoin has nothing left to do, also after one that has died.
func hasRejoined(cause pairs.Cause, v *view) bool {
	role := v.replica.Record.Role
	unmarked := cause == pairs.Incomplete && role.Broken != meta.Incomplete
	return cause.Flows() && role.Term == v.original.Record.Role.Term && !unmarked
}

// isRival reports whether two homes of a log have the same term.
func isRival(cause pairs.Cause) bool { return cause == pairs.TwoEqualHomes || cause == pairs.OtherHome }

// rejoin returns the zero Rejoined for a log that either side has deleted meanwhile.
func (r *rejoiner) rejoin(ctx context.Context, name string) (Rejoined, error) {
	l := r.link
	v, err := l.view(ctx, name)
	if err != nil || v.replica.Record.ID == 0 || v.replica.Record.ID != v.original.Record.ID {
		return Rejoined{}, err
	}
	home := &v.original.Record
	cause, _, err := l.examine(ctx, v)
	if err == nil {
		err = r.admit(cause, v)
	}
	if err != nil {
		return Rejoined{}, err
	}
	if hasRejoined(cause, v) { // its mirror is not fenced without need
		return Rejoined{Log: name, Already: true}, nil
	}

	// The seal comes first, or a writer could add new surplus behind what is given up.
	if v.replica.Record.Role.Term < home.Role.Term || isRival(cause) {
		if v.replica, err = l.to.seal(ctx, &v.replica.Record, l.from, home.Role); err != nil {
			return Rejoined{}, err
		}
	}

	done := Rejoined{Log: name}
	if err := r.dropSurplus(ctx, v, &done); err != nil {
		return Rejoined{}, err
	}

	// The role changes last. A log that is still sealed after a crash gets no records from a
	// mirror, and the next call takes it up again.
	role := r.rejoinedRole(home, &v.replica.Record)
	if role.Broken == meta.Incomplete {
		done.Warning = l.advice(pairs.Incomplete, v)
	}
	if _, err := l.to.setRole(ctx, &v.replica.Record, role); err != nil {
		return Rejoined{}, err
	}
	return done, nil
}

func (r *rejoiner) rejoinedRole(home, replica *meta.LogRecord) meta.Role {
	was := replica.Role
	role := was
	if was.Kind != meta.Copy {
		role = r.link.from.copyRole(home)
		role.Next = max(role.Next, was.Next)
		role.Intact = min(was.Intact, home.Role.Shared)
		role.Seed = was.Seed
		// Its objects may be ahead of its records, until a mirror has compared them.
		role.Broken = meta.Seeding
	}
	if pairs.Lacks(home, replica) {
		markIncomplete(&role, home, replica)
	}
	return role
}

// surplusOf returns the next range that a replica must give up, which ends at the given LSN. Those
// are the records that its home has given up, and then all from the first one that differs.
func (r *rejoiner) surplusOf(ctx context.Context, v *view, end protocol.LSN) (_ protocol.Lost, found bool, _ error) {
	if lost, found := pairs.Surplus(&v.original.Record, &v.replica.Record, end); found {
		return lost, true, nil
	}
	p, err := r.link.prove(ctx, v, end, nil)
	if err == nil {
		err = p.compareEpochOf(ctx, &v.note)
	}
	if err != nil || !p.note.Differs {
		return protocol.Lost{}, false, err
	}
	return protocol.Lost{From: p.note.Doubt.From, To: end}, true, nil
}

// dropSurplus saves and gives up what the home does not have (MR13), and notes that in done. It
// leaves the replica's last record in the view.
func (r *rejoiner) dropSurplus(ctx context.Context, v *view, done *Rejoined) error {
	to := r.link.to
	for {
		fenced, end, err := to.fence(ctx, &v.replica.Record)
		if err != nil {
			return err
		}
		v.replica = fenced

		lost, found, err := r.surplusOf(ctx, v, end)
		if !found {
			return err
		}

		// The discard cannot be undone, so the records are saved first. A crash in between only has
		// them saved again.
		if err := r.saveRange(ctx, &fenced.Record, lost.From, min(lost.To, end)); err != nil {
			return fmt.Errorf("its last records were not saved, so it keeps them: %w", err)
		}
		if err := to.discard(ctx, &fenced.Record, lost); err != nil {
			return err
		}
		done.note(&fenced.Record, lost, end)
	}
}

func (r *rejoiner) saveRange(ctx context.Context, log *meta.LogRecord, from, to protocol.LSN) error {
	if err := r.saves.take(ctx); err != nil {
		return err
	}
	defer r.saves.give()
	reader, err := r.link.to.openReader(ctx, log)
	if err != nil {
		return err
	}
	s := Surplus{
		Log:  reader.Info(),
		From: btrlog.LSN(max(from, log.TrimBefore)),
		To:   btrlog.LSN(pairs.LastRecord(log, from, to)),
	}
	cross := func(gap btrlog.LostRange) error {
		// A second call has given them up meanwhile. What it has saved must not get shorter.
		if _, known := log.LostRanges().At(protocol.LSN(gap.From)); !known {
			return errNewGap(log.Name)
		}
		return nil
	}
	s.Records = reader.CrossingGaps(cross).ScanStored(ctx, s.From, s.To)
	return r.save(ctx, s)
}

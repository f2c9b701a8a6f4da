package mirror

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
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
}

// Rejoin makes the former home of promoted logs a copy of their new home. It seals each log there,
// passes the records that only it has to save, and then gives them up. It also lets a copy follow
// a loss that was accepted at its home.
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
	if err := l.to.admitRoles(ctx); err != nil {
		return nil, err
	}
	logs, err := l.from.chosen(ctx, o.Logs)
	if err != nil {
		return nil, err
	}
	logs = slices.DeleteFunc(logs, func(log meta.Log) bool { return log.Record.Role.Kind != meta.Writable })
	o.step("comparing %s", countLogs(len(logs)))
	done := make([]Rejoined, len(logs))
	failures := make([]error, len(logs))
	r := rejoiner{link: l, save: save, saves: make(slots, transfersAtOnce)}
	err = each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) error {
		name := logs[i].Record.Name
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
	*link
	save  func(context.Context, Surplus) error
	saves slots
}

// rejoin returns the zero Rejoined for a log that the former home never had.
func (r *rejoiner) rejoin(ctx context.Context, name string) (Rejoined, error) {
	original, replica, err := r.loadBoth(ctx, name)
	home := &original.Record
	switch role := replica.Record.Role; {
	case err != nil, replica.Record.ID == 0, replica.Record.ID != home.ID:
		return Rejoined{}, err
	case home.Role.Kind != meta.Writable, role.Kind == meta.Promoting && role.Term >= home.Role.Term:
		return Rejoined{}, errUnfinished
	case role.Term > home.Role.Term, role.Term == home.Role.Term && role.Kind == meta.Writable:
		return Rejoined{}, stuckf("%s is not its newer home, so nothing was changed; are the two sides swapped?",
			r.from.home)
	case role.Term < home.Role.Term:
		if replica, err = r.to.seal(ctx, &replica.Record, r.from, home.Role); err != nil {
			return Rejoined{}, err
		}
	}
	replica, dropped, err := r.dropSurplus(ctx, home, replica)
	if err != nil {
		return Rejoined{}, err
	}
	done := Rejoined{Log: name, Already: replica.Record.Role.Kind == meta.Copy && !dropped}
	role := r.rejoinedRole(home, &replica.Record)
	if role.Broken == meta.Incomplete {
		done.Warning = explain(role.Broken)
	}
	_, err = r.to.setRole(ctx, &replica.Record, role)
	if err != nil {
		return Rejoined{}, err
	}
	return done, nil
}

func (l *link) loadBoth(ctx context.Context, name string) (original, replica meta.Log, err error) {
	if original, err = l.from.load(ctx, name); err != nil {
		return original, replica, err
	}
	replica, err = l.to.load(ctx, name)
	return original, replica, err
}

func (r *rejoiner) rejoinedRole(home, replica *meta.LogRecord) meta.Role {
	was := replica.Role
	if was.Kind == meta.Copy {
		return was
	}
	role := r.from.copyRole(home)
	role.Next = max(role.Next, was.Next)
	role.Intact = min(was.Intact, home.Role.Shared)
	role.Seed = was.Seed
	// Its objects may be ahead of its records, until a mirror has compared them.
	role.Broken = meta.Seeding
	if lacks(home, replica) {
		role.Broken = meta.Incomplete
	}
	return role
}

// dropSurplus saves and gives up what the home does not have, and reports whether there was any.
func (r *rejoiner) dropSurplus(
	ctx context.Context, home *meta.LogRecord, replica meta.Log,
) (_ meta.Log, dropped bool, _ error) {
	// A mirror may be at work on a copy, which is not fenced without need.
	if _, possible := surplus(home, &replica.Record, protocol.MaxLSN); !possible &&
		replica.Record.Role.Kind == meta.Copy {
		return replica, false, nil
	}
	for {
		fenced, end, err := r.to.fence(ctx, &replica.Record)
		if err != nil {
			return fenced, dropped, err
		}
		lost, found := surplus(home, &fenced.Record, end)
		if !found {
			return fenced, dropped, nil
		}
		if err := r.saveRange(ctx, &fenced.Record, lost.From, min(lost.To, end)); err != nil {
			return fenced, dropped, fmt.Errorf("its last records were not saved, so it keeps them: %w", err)
		}
		if err := r.to.discard(ctx, &fenced.Record, lost); err != nil {
			return fenced, dropped, err
		}
		dropped = true
	}
}

func (r *rejoiner) saveRange(ctx context.Context, log *meta.LogRecord, from, to protocol.LSN) error {
	if err := r.saves.take(ctx); err != nil {
		return err
	}
	defer r.saves.give()
	reader, err := r.to.client.OpenReader(ctx, log.Name)
	if err != nil {
		return err
	}
	s := Surplus{
		Log:  reader.Info(),
		From: btrlog.LSN(max(from, log.TrimBefore)),
		To:   btrlog.LSN(lastRecord(log, from, to)),
	}
	cross := func(gap btrlog.LostRange) error {
		// A second call has given them up meanwhile. What it has saved must not get shorter.
		if _, known := log.LostRanges().At(protocol.LSN(gap.From)); !known {
			return fmt.Errorf("%w: log %s has got a new gap", btrlog.ErrFenced, log.Name)
		}
		return nil
	}
	s.Records = reader.CrossingGaps(cross).ScanStored(ctx, s.From, s.To)
	return r.save(ctx, s)
}

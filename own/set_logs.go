package own

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/btrlog/btrlog"
)

// This file finds, creates and checks the logs of a set.

// newSetCandidate returns the candidate for a control log, which rebuilds the state of its set.
func newSetCandidate(ctx context.Context, client *btrlog.Client, cfg *Config) (*candidate, error) {
	// The control log is created last. So a log that is missing beside it was deleted, and an empty
	// one must not take its place.
	control := *cfg
	control.set = nil
	control.State = noRecords{}
	control.Create = nil
	c, err := newCandidate(ctx, client, &control)
	if errors.Is(err, btrlog.ErrNotFound) && cfg.Create != nil && cfg.ID == 0 {
		if err := createSetLogs(ctx, client, cfg); err != nil {
			return nil, err
		}
		control.Create = cfg.Create
		c, err = newCandidate(ctx, client, &control)
	}
	if err != nil {
		return nil, err
	}

	// This finds a cluster whose format level has no generations. A copy refuses every open.
	err = c.client.CheckOpen(ctx, cfg.Log, btrlog.WriterOptions{Generation: math.MaxUint64})
	if err != nil && !errors.Is(err, btrlog.ErrReadOnly) {
		return nil, err
	}

	r := &setReplay{cfg: cfg, control: c.replay, logs: make([]*setLog, cfg.set.Members+1)}
	err = atOnce(ctx, r.logs, func(ctx context.Context, i int) error {
		found, err := newCandidate(ctx, client, cfg.ofSetLog(i))
		r.logs[i] = &setLog{candidate: found}
		return err
	})
	if errors.Is(err, btrlog.ErrNotFound) {
		return nil, explainMissing(ctx, client, cfg, err)
	}
	if err != nil {
		return nil, err
	}
	for _, log := range r.logs {
		r.roster = append(r.roster, log.reader.ID())
	}
	c.replay = r
	return c, nil
}

// explainMissing tells a wrong number of members from a deleted log, by any checkpoint's roster.
func explainMissing(ctx context.Context, client *btrlog.Client, cfg *Config, missing error) error {
	if checkpoints, err := newCandidate(ctx, client, cfg.ofSetLog(cfg.set.Members)); err == nil {
		stored, _ := checkpoints.reader.Read(ctx, checkpoints.reader.Info().TrimBefore, nil)
		if first, err := decodeSetRecord(stored); err == nil && first.roster != nil {
			if err := cfg.checkMembers(first.roster); err != nil {
				return err
			}
		}
	}
	return fmt.Errorf("set %s lacks a log, and cannot open without it; keep its other logs, which are still "+
		"readable: %w", cfg.Log, missing)
}

func (cfg *Config) checkMembers(recorded roster) error {
	if members := len(recorded) - 1; members != cfg.set.Members {
		return fmt.Errorf("%w: set %s has %d members, but SetConfig.Members is %d; the number cannot change",
			btrlog.ErrInvalid, cfg.Log, members, cfg.set.Members)
	}
	return nil
}

// ofSetLog returns the settings of a member. The log of the checkpoints follows the last of them.
func (cfg *Config) ofSetLog(index int) *Config {
	suffix := checkpointsSuffix
	if index < cfg.set.Members {
		suffix = "." + strconv.Itoa(index)
	}
	return &Config{
		Log: cfg.Log + suffix, Mark: cfg.Mark, OnCopy: cfg.OnCopy, Writer: cfg.Writer, Logger: cfg.Logger,
	}
}

// createSetLogs creates all logs but the control log, unless the set has had an owner.
func createSetLogs(ctx context.Context, client *btrlog.Client, cfg *Config) error {
	logs := make([]*candidate, cfg.set.Members+1)
	owned := make([]bool, len(logs))
	err := atOnce(ctx, logs, func(ctx context.Context, i int) error {
		logs[i] = &candidate{cfg: cfg.ofSetLog(i), client: client.As(cfg.Mark)}
		info, err := logs[i].find(ctx)
		if errors.Is(err, btrlog.ErrNotFound) {
			return client.CheckRights(ctx, logs[i].cfg.Log, btrlog.RightAppend)
		}
		if err != nil {
			return err
		}
		owned[i] = info.Generation > 0
		return logs[i].check(info)
	})
	if err != nil || slices.Contains(owned, true) {
		return err
	}

	options := *cfg.Create
	options.Positions = true
	return atOnce(ctx, logs, func(ctx context.Context, i int) error {
		logs[i].cfg.Create = &options
		_, err := logs[i].find(ctx)
		return err
	})
}

// noRecords is the State of a control log. That log only decides who the owner is, so the set loses
// nothing if it is restored to an older state.
type noRecords struct{}

func (noRecords) Reset(context.Context) (btrlog.LSN, error) { return 0, nil }
func (noRecords) Gap(btrlog.LostRange) error                { return nil }

func (noRecords) Apply(btrlog.Record) error {
	return fmt.Errorf("%w: the control log of a set takes no records; check the set's name, or give up a stray "+
		"record with 'btrlog log discard'", btrlog.ErrInvalid)
}

// setLog is a member or the log of the checkpoints, as a replay sees it.
type setLog struct {
	*candidate
	next btrlog.LSN
	lost []btrlog.LostRange // that were on record when the state was reset
}

// refresh reads the log's metadata again, and checks it.
func (l *setLog) refresh(ctx context.Context) error {
	reader, err := l.client.AcceptingLag().OpenReader(ctx, l.cfg.Log)
	if err != nil {
		return err
	}
	if reader.ID() != l.reader.ID() {
		return l.replaced()
	}
	l.reader = reader
	if !reader.Info().Options.Positions {
		return l.refusal(btrlog.ErrInvalid, errors.New("it has no positions, so it is no log of a set; check its name"))
	}
	return l.check(reader.Info())
}

// isNew reports whether a loss was accepted after the state was reset.
func (l *setLog) isNew(lost btrlog.LostRange) bool {
	known := func(lsn btrlog.LSN) bool {
		return slices.ContainsFunc(l.lost, func(r btrlog.LostRange) bool { return r.From <= lsn && lsn <= r.To })
	}
	return !known(lost.From) || !known(lost.To)
}

// crossingGaps returns a reader that goes on behind the losses which the state has allowed for.
func (l *setLog) crossingGaps() *btrlog.Reader {
	return l.reader.CrossingGaps(func(lost btrlog.LostRange) error {
		if l.isNew(lost) {
			return errOutdated
		}
		l.cfg.warnOfGap(lost)
		l.next = lost.To + 1 // the merge has taken all records before it
		return nil
	})
}

// decidedEnd returns the log's tail. If that is undecided, it returns the last LSN that is not.
func (l *setLog) decidedEnd(ctx context.Context) (btrlog.LSN, error) {
	tail, err := Tail(ctx, l.reader)
	if errors.Is(err, btrlog.ErrUndecided) {
		return l.reader.Committed(), nil
	}
	return tail, err
}

// checkRoster compares the logs that the program has found with those that a record names.
func (r *setReplay) checkRoster(recorded roster) error {
	if err := r.cfg.checkMembers(recorded); err != nil {
		return err
	}
	for i, id := range recorded {
		if id != r.roster[i] {
			return r.logs[i].refusal(btrlog.ErrNotFound, fmt.Errorf(
				"%w: the set's records are in the log with the id %v; restore that one", btrlog.ErrReplaced, id))
		}
	}
	return nil
}

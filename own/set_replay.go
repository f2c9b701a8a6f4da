package own

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog"
)

// The state of a set is a function of its logs alone, so that every host arrives at the same one:
//
//  1. It begins with the newest checkpoint.
//  2. An owner's positions are consecutive. A record counts only if it has the next position, so
//     the first one that is missing voids the rest of that owner's records, in all members.
//  3. Before an owner serves, it commits a takeover record in every member, above all positions so
//     far. That names the position which its state had reached, and counts if the replay has
//     reached the same. Its own position is then the last one.
//
// A plain merge by position would not do. It could apply a record that builds on a lost one, and a
// standby would have to wait for every idle member.

// errOutdated means that the logs have changed under the state, by a loss or a later checkpoint.
var errOutdated = errors.New("the state must be rebuilt")

// setReplay is the rebuilder of a set.
type setReplay struct {
	cfg     *Config
	control rebuilder
	logs    []*setLog // in the order of the roster
	roster  roster

	begun bool            // the State was reset, and has had every record since
	base  btrlog.Position // of the checkpoint with which it was reset
	at    btrlog.Position // the last position that counts
}

func (r *setReplay) members() []*setLog   { return r.logs[:len(r.logs)-1] }
func (r *setReplay) checkpoints() *setLog { return r.logs[len(r.logs)-1] }

func (r *setReplay) Rehearse(ctx context.Context) error {
	if err := r.control.Rehearse(ctx); err != nil {
		return err
	}
	return r.run(ctx, func() error {
		ends := make([]btrlog.LSN, len(r.members()))
		err := atOnce(ctx, ends, func(ctx context.Context, i int) (err error) {
			ends[i], err = r.logs[i].decidedEnd(ctx)
			return err
		})
		if err != nil {
			return err
		}
		return r.merge(ctx, mayGrow, r.upTo(ends))
	})
}

func (r *setReplay) Follow(ctx context.Context) error {
	return r.run(ctx, func() error {
		return r.merge(ctx, mayGrow, func(ctx context.Context, i int) records {
			return r.logs[i].crossingGaps().Follow(ctx, r.logs[i].next)
		})
	})
}

func (r *setReplay) upTo(ends []btrlog.LSN) source {
	return func(ctx context.Context, i int) records {
		return scan(ctx, r.logs[i].crossingGaps(), r.logs[i].next, ends[i])
	}
}

// run calls replay, and begins anew if a trim overtakes it, or a loss undoes records.
func (r *setReplay) run(ctx context.Context, replay func() error) error {
	for fruitless := 0; ; {
		base := r.base
		var err error
		if !r.begun {
			err = r.reset(ctx)
		}
		if err == nil {
			err = replay()
		}

		switch {
		case errors.Is(err, errOutdated):
		case !errors.Is(err, btrlog.ErrTrimmed) && !errors.Is(err, errAhead):
			return err
		case r.base != base:
			fruitless = 0
		default:
			fruitless++
		}
		r.begun = false
		if fruitless == maxFruitless {
			return err
		}
	}
}

func (r *setReplay) refresh(ctx context.Context) error {
	return atOnce(ctx, r.logs, func(ctx context.Context, i int) error { return r.logs[i].refresh(ctx) })
}

// reset gives the State the newest checkpoint. The members are read from their oldest records,
// because a hold or a crash may have left any of them untrimmed.
func (r *setReplay) reset(ctx context.Context) error {
	// The trim points are read before the checkpoint, which is therefore at least as new.
	if err := r.refresh(ctx); err != nil {
		return err
	}
	var trimmed btrlog.LogInfo
	for _, log := range r.logs {
		info := log.reader.Info()
		log.next = info.TrimBefore
		log.lost = info.Lost
		if log != r.checkpoints() && info.TrimmedPosition > trimmed.TrimmedPosition {
			trimmed = info
		}
	}

	checkpoint, lsn, err := r.newestCheckpoint(ctx)
	if err != nil {
		return err
	}
	r.base = checkpoint.through
	givenUp := slices.ContainsFunc(r.checkpoints().lost, func(lost btrlog.LostRange) bool { return lost.To > lsn })
	if trimmed.TrimmedPosition > r.base && !givenUp {
		return &btrlog.Error{Kind: btrlog.ErrTrimmed, Op: "replay", Log: trimmed.Name, Err: fmt.Errorf(
			"it is trimmed through position %d, but the set's checkpoint ends at %d; restore all logs of the set",
			trimmed.TrimmedPosition, r.base)}
	}

	if err := r.cfg.set.State.Reset(ctx, checkpoint.data); err != nil {
		return err
	}
	r.at = r.base
	r.begun = true
	return nil
}

// newestCheckpoint returns zeros if there is none.
func (r *setReplay) newestCheckpoint(ctx context.Context) (newest setRecord, lsn btrlog.LSN, _ error) {
	log := r.checkpoints()
	end, err := log.decidedEnd(ctx)
	if err != nil {
		return newest, 0, err
	}
	for record, err := range scan(ctx, log.crossingGaps(), log.reader.Info().TrimBefore, end) {
		if err != nil {
			return newest, 0, err
		}
		record.Data = bytes.Clone(record.Data)
		newest, err = r.decode(log, record)
		if err != nil {
			return newest, 0, err
		}
		lsn = record.LSN
	}
	return newest, lsn, nil
}

func (r *setReplay) decode(log *setLog, record btrlog.Record) (setRecord, error) {
	decoded, err := decodeSetRecord(record.Data)
	if err == nil && (decoded.kind == checkpointRecord) != (log == r.checkpoints()) {
		err = errNoSetRecord
	}
	if err != nil {
		return decoded, log.cfg.atRecord(record, err)
	}
	if decoded.kind == takeoverRecord || decoded.kind == checkpointRecord {
		return decoded, r.checkRoster(decoded.roster)
	}
	return decoded, nil
}

// take deals with the record that has the lowest position of all that are left.
func (r *setReplay) take(ctx context.Context, member int, record btrlog.Record) error {
	log := r.logs[member]
	decoded, err := r.decode(log, record)
	switch {
	case err != nil:
		return err
	case record.Position <= r.at: // the checkpoint has it, or another member had the same takeover
	case decoded.kind == takeoverRecord:
		if err := r.passTakeover(ctx, decoded.through, record.Position); err != nil {
			return err
		}
	case record.Position > r.at+1: // it is void
	case decoded.kind == fillerRecord:
		r.at++
	default:
		record.Data = decoded.data
		if err := r.cfg.set.State.Apply(member, record); err != nil {
			r.begun = false // the record may be applied in part
			return log.cfg.atRecord(record, err)
		}
		r.at++
	}
	log.next = record.LSN + 1
	return nil
}

func (r *setReplay) passTakeover(ctx context.Context, continues, position btrlog.Position) error {
	if continues == r.at {
		r.at = position
		return nil
	}
	if continues < r.at {
		return fmt.Errorf("set %s: %w", r.cfg.Log, errAhead)
	}

	// That owner built on lost records. Its own are void, unless a checkpoint bridges the loss.
	checkpoint, _, err := r.newestCheckpoint(ctx)
	if err == nil && checkpoint.through > r.at {
		return errOutdated
	}
	return err
}

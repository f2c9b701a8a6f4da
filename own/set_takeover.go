package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
)

const (
	// The last generation that was claimed is an object beside the log of the checkpoints.
	claimFolder = "own-set"
	claimName   = "generation"
	// memberBeat is the pause between the heartbeats by which an idle member learns of a fence.
	memberBeat = 500 * time.Millisecond
	// lostPositions is how far the positions jump after a loss, so that none is acknowledged twice.
	lostPositions = 1_000_000_000_000
)

// complete makes the winner of the control log the owner of the set.
func (r *setReplay) complete(ctx context.Context, control *Log) error {
	generation, err := r.claim(ctx, control)
	if err != nil {
		return err
	}

	// From here on, whoever releases the control log releases the others too.
	logs, err := r.openAll(ctx, generation)
	s := &Set{control: control, roster: r.roster, generation: generation, logs: []*Log{control}}
	s.logs = append(s.logs, slices.DeleteFunc(slices.Clone(logs), func(log *Log) bool { return log == nil })...)
	control.set = s
	if err != nil {
		return err
	}

	if err := r.finish(ctx, logs); err != nil {
		return err
	}
	if err := r.declare(ctx, control, logs); err != nil {
		return err
	}
	if s.began, err = r.begin(ctx, logs); err != nil {
		return err
	}
	s.order.last = s.began
	s.checkpoints = logs[len(logs)-1]
	for _, log := range logs[:len(logs)-1] {
		s.members = append(s.members, newMember(log))
	}
	s.watch(ctx)
	return control.Err()
}

// claim returns the generation of a host that has won the control log. The host first raises the
// stored claim by a compare-and-swap, and then confirms that it still has the control log.
//
// If A has confirmed, then any successor B wins after that, and so reads A's claim or a higher one.
// B's generation is therefore higher, and the members refuse A wherever B has been, however long A
// was paused. If B wins earlier, A cannot confirm, and opens nothing.
//
// The members' generations alone would not do, because A may pause before any member has seen its
// own, and B would choose the same. Nor would the control log's epoch, which a restore turns back.
// A restore or a promotion may turn the claim back too. The former owners are then in another
// cluster or gone, so it is enough to stay above what the members have stored.
func (r *setReplay) claim(ctx context.Context, control *Log) (generation uint64, _ error) {
	refreshed := make(chan error, 1)
	go func() { refreshed <- r.refresh(ctx) }() // beside the read of the claim
	awaitRefresh := sync.OnceValue(func() error { return <-refreshed })

	claims := PlainObjects(control.Client(), r.roster[len(r.roster)-1], claimFolder)
	err := claims.Update(ctx, claimName, func(old []byte, _ error) ([]byte, error) {
		if awaitRefresh() != nil {
			return nil, nil //nolint:nilerr // it is returned below, because Update would repeat an outage
		}
		generation, _ = strconv.ParseUint(string(old), 10, 64) // one that is lost counts as zero
		for _, log := range r.logs {
			generation = max(generation, log.reader.Info().Generation)
		}
		generation++
		return strconv.AppendUint(nil, generation, 10), nil
	})
	if err := cmp.Or(awaitRefresh(), err); err != nil {
		return 0, fmt.Errorf("claim a generation of set %s: %w", r.cfg.Log, err)
	}
	return generation, control.Confirm(ctx)
}

// openAll fences the former owners in all logs. After an error, some of the results are nil.
func (r *setReplay) openAll(ctx context.Context, generation uint64) ([]*Log, error) {
	options := r.cfg.Writer
	options.IfSilentFor = 0
	options.Generation = generation
	logs := make([]*Log, len(r.logs))
	return logs, atOnce(ctx, logs, func(ctx context.Context, i int) error {
		w, err := r.logs[i].openWriter(ctx, options)
		if err != nil {
			return err
		}
		logs[i] = &Log{Writer: w}
		go logs[i].beat(memberBeat, nil)
		return nil
	})
}

// finish replays the rest, now that the ends of all logs are decided.
func (r *setReplay) finish(ctx context.Context, logs []*Log) error {
	ends := make([]btrlog.LSN, len(logs))
	overtaken := false
	for i, log := range logs {
		opened := log.Info()
		ends[i] = opened.Recovered
		overtaken = overtaken || opened.Epoch != r.logs[i].reader.Info().Epoch+1
	}
	// Accepting a loss takes an epoch. Without one between the metadata that the claim has read and
	// the fence, that metadata has all losses.
	if overtaken {
		if err := r.refresh(ctx); err != nil {
			return err
		}
	}

	// A state without any position has not seen a roster yet.
	checkpoint := logs[len(logs)-1].CommittedPosition()
	if r.at == 0 || r.at < checkpoint || slices.ContainsFunc(r.logs, (*setLog).mayHaveLost) {
		r.begun = false
	}
	return r.run(ctx, func() error { return r.merge(ctx, fenced, r.upTo(ends)) })
}

// declare follows the replay, which has checked the roster. The parts come first, so that a whole
// never lists a log that does not name it.
func (r *setReplay) declare(ctx context.Context, control *Log, logs []*Log) error {
	whole := btrlog.Ref{Name: r.cfg.Log, ID: control.Info().ID}
	parts := make([]string, len(r.logs))
	early := make([]bool, len(r.logs))
	err := atOnce(ctx, r.logs, func(ctx context.Context, i int) error {
		parts[i] = r.logs[i].cfg.Log
		err := logs[i].Declare(ctx, btrlog.Declaration{Whole: whole})
		if early[i] = errors.Is(err, btrlog.ErrNotFinalized); early[i] {
			return nil // the tools then know the set by its layout
		}
		return err
	})
	if err != nil || slices.Contains(early, true) {
		return err
	}
	return control.Declare(ctx, btrlog.Declaration{Parts: parts})
}

// mayHaveLost reports whether the state may have records that the log lacks (rule 3). With memory
// durability, a power failure can take committed records without leaving a gap.
func (l *setLog) mayHaveLost() bool {
	info := l.reader.Info()
	return info.Options.Durability == btrlog.Memory || slices.ContainsFunc(info.Lost, l.isNew)
}

// begin commits the takeover in all members, and returns its position.
func (r *setReplay) begin(ctx context.Context, logs []*Log) (btrlog.Position, error) {
	// An empty checkpoint fixes the roster in one place, before any member names it.
	members, checkpoints := logs[:len(logs)-1], logs[len(logs)-1]
	if checkpoints.Committed() == 0 {
		if _, err := commitAt(ctx, checkpoints, 0, r.roster.encode(checkpointRecord, 0, nil)); err != nil {
			return 0, err
		}
	}

	highest := r.at
	var jump btrlog.Position = 1
	for i, log := range members {
		highest = max(highest, log.CommittedPosition())
		if slices.ContainsFunc(r.logs[i].lost, func(lost btrlog.LostRange) bool { return lost.To >= log.Committed() }) {
			jump = lostPositions
		}
	}
	if highest > r.at {
		r.cfg.Logger.Warn("leaving out the records behind a missing position; they were not acknowledged, unless an "+
			"operator has accepted a loss", "set", r.cfg.Log, "from", uint64(r.at+1), "to", uint64(highest))
	}

	record := r.roster.encode(takeoverRecord, r.at, nil)
	return highest + jump, atOnce(ctx, members, func(ctx context.Context, i int) error {
		_, err := commitAt(ctx, members[i], highest+jump, record)
		return err
	})
}

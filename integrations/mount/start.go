package mount

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// A replay starts at the checkpoint that the index names, or else at the log's first record. If
// neither will do, it searches the log for the newest checkpoint that does.

var (
	// errNoTree means that the first record is not a snapshot with a tree.
	errNoTree = errors.New("the log has no usable checkpoint")
	// errStepBack means that the replay must start at an earlier checkpoint.
	errStepBack = errors.New("a checkpoint is unusable")
	// errSkipAhead means that the replay must start at the checkpoint in replayer.ahead.
	errSkipAhead = errors.New("a later checkpoint has another history")
	// errReached ends a replay at Config.At.
	errReached = errors.New("the time is reached")
)

// until returns the time of the last change to replay.
func (p *replayer) until() int64 {
	if p.cfg.At.IsZero() {
		return math.MaxInt64
	}
	return nanos(p.cfg.At)
}

// begin loads the checkpoint at which the replay starts, if there is one.
func (p *replayer) begin(ctx context.Context) (err error) {
	if p.before != 0 {
		p.from, err = p.search(ctx)
	} else {
		p.from, err = p.hinted(ctx)
	}
	for err == nil && p.from.Done != 0 {
		if p.loaded, err = p.manifest(ctx, p.from.Checkpoint.Manifest); err != nil {
			break
		}
		if p.from.Checkpoint.Time <= p.until() {
			return p.restoreLoaded()
		}
		// This checkpoint is too late, but its manifest lists the ones before it.
		p.from, err = p.earlier(append(p.loaded.marks, p.from))
	}
	return err
}

// restoreLoaded fills the tree from p.loaded, and makes the replay continue after its cut.
func (p *replayer) restoreLoaded() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.start = btrlog.LSN(p.from.LSN)
	p.next = p.start + 1
	err := p.tree.restore(p.loaded, p.tree.Cache.reserve)
	p.limitCache()
	if err != nil {
		p.damage = fmt.Errorf("loading the checkpoint of LSN %d: %w", p.from.Done, err)
		return errStepBack
	}
	return nil
}

// manifest returns errStepBack if the manifest is missing or damaged.
func (p *replayer) manifest(ctx context.Context, name manifestName) (*manifest, error) {
	objects := p.objects
	objects.Patience = storePatience // for an outage; a large manifest on a slow link may take longer
	m, err := objects.readManifest(ctx, name)
	if err != nil && !isPassing(err) && !errors.Is(err, btrlog.ErrKey) {
		p.damage = err
		err = errStepBack
		p.warn("passing over a checkpoint that has expired or is damaged", p.damage)
	}
	return m, err
}

// markOf returns the mark of a checkpoint record, or the zero mark for any other data.
func markOf(lsn btrlog.LSN, data []byte) mark {
	var r record
	if r.decode(data) != nil || r.kind != kindCheckpoint {
		return mark{}
	}
	return mark{LSN: r.checkpoint.Manifest.Cut, Done: uint64(lsn), Checkpoint: r.checkpoint}
}

// hinted returns the checkpoint that the index names. The index is only a hint, so the result is
// the zero mark if that LSN is gone or holds another record.
func (p *replayer) hinted(ctx context.Context) (mark, error) {
	x, err := p.objects.readIndex(ctx)
	p.floor, p.parents = x.Floor, x.Parents
	if err != nil || x.Latest == 0 {
		return mark{}, err
	}
	data, err := p.reader.Read(ctx, btrlog.LSN(x.Latest), nil)
	if isPassing(err) {
		return mark{}, err
	}
	return markOf(btrlog.LSN(x.Latest), data), nil
}

// earlier returns the last kept checkpoint before Config.At, or none to start at the first record.
func (p *replayer) earlier(marks []mark) (found mark, err error) {
	oldest := max(uint64(p.info.TrimBefore), p.floor)
	for _, m := range marks {
		switch {
		case m.Done == 0 || m.LSN < oldest:
			// This snapshot has no checkpoint, or retention has given it up.
		case m.Checkpoint.Time <= p.until():
			found = m
		case found.Done == 0 && m.LSN == oldest:
			return found, p.tooEarly("its history begins at " + stamp(m.Checkpoint.Time))
		default:
			return found, nil
		}
	}
	return found, nil
}

func (p *replayer) tooEarly(reason string) error {
	return fmt.Errorf("%w: log %s has no state of %s: %s", ErrWrongLog, p.cfg.Log, stamp(p.until()), reason)
}

// search returns the last checkpoint whose record lies before p.before.
func (p *replayer) search(ctx context.Context) (found mark, _ error) {
	var first, next btrlog.LSN
	var told time.Time
	for again := true; again; { // A scan ends at each accepted loss, and the next begins behind it.
		again = false
		for rec, err := range p.reader.Scan(ctx, next, 0) {
			if next, again = afterLoss(err); again {
				break
			}
			if err != nil || uint64(rec.LSN) >= p.before {
				return found, err
			}
			if first == 0 {
				first = rec.LSN
			}
			// A checkpoint is usable only with all records since its cut.
			m := markOf(rec.LSN, rec.Data)
			if m.LSN >= max(uint64(first), p.floor) && m.Checkpoint.Time <= p.until() {
				found = m
			}
			if time.Since(told) > warnInterval {
				told = time.Now()
				p.logger.Info("searching the log for a checkpoint", "lsn", rec.LSN)
			}
		}
	}
	return found, nil
}

// afterLoss returns the LSN that follows a loss, if an operator has accepted it. Only then does the
// error carry an epoch.
func afterLoss(err error) (btrlog.LSN, bool) {
	var lost *btrlog.Error
	if errors.As(err, &lost) && lost.Kind == btrlog.ErrDataLoss && lost.Epoch != 0 {
		return lost.To + 1, true
	}
	return 0, false
}

// origin returns the LSN at which a log's first record belongs. That is 1, unless a restore or a
// promotion has left nothing before its gap. The log is then as good as new.
func origin(log btrlog.LogInfo) btrlog.LSN {
	if ends := own.LostEnds(log); len(ends) > 0 && ends[0].From == 1 {
		return ends[0].To + 1
	}
	return 1
}

// admit looks at a record before it is replayed, and gives a checkpoint its manifest.
func (p *replayer) admit(ctx context.Context, lsn btrlog.LSN, r *record) error {
	t := p.tree
	switch {
	case uint64(lsn) > p.from.Done && r.time > p.until():
		return errReached
	case t.broken && r.kind == kindCheckpoint:
		p.ahead = uint64(lsn) // It may hold what was lost.
	case t.broken || len(t.Marks) == 0:
	case r.kind == kindSnapshot && p.from.Done != 0 && r.follows != t.Last:
		return errStepBack // A mount has gone on from a loss before this checkpoint.
	case r.kind == kindSnapshot && p.cfg.Standby && r.follows != t.Last:
		return fmt.Errorf("%w of records that the standby has applied", btrlog.ErrTrimmed)
	case r.kind == kindKeep && t.Base != 0 && r.keep > t.Base:
		return fmt.Errorf("%w past the last readable checkpoint", btrlog.ErrTrimmed)
	case r.kind != kindCheckpoint:
	case uint64(lsn) == p.from.Done:
		r.manifest = p.loaded
		p.loaded = nil
	default:
		return p.admitCheckpoint(ctx, lsn, r)
	}
	return nil
}

// admitCheckpoint reads the manifest of a checkpoint that follows the one at which the replay
// began.
func (p *replayer) admitCheckpoint(ctx context.Context, lsn btrlog.LSN, r *record) (err error) {
	r.manifest, err = p.manifest(ctx, r.checkpoint.Manifest)
	if errors.Is(err, errStepBack) {
		*r = record{kind: kindLease} // The replay passes over it, as a record that changes nothing.
		return nil
	}
	if err != nil {
		return err
	}
	if slices.ContainsFunc(r.manifest.marks, func(m mark) bool { return m.LSN == p.tree.Base && m.Done == 0 }) {
		// Its writer has passed over the checkpoint before, which must never decide what is dead.
		p.ahead = uint64(lsn)
		return errSkipAhead
	}
	return nil
}

// limitCache applies Config.CacheSize or the log's setting. Callers hold mu.
func (p *replayer) limitCache() {
	p.tree.Cache.limit = p.cfg.settings(p.tree).cacheSlots()
	p.tree.Cache.spare = p.cfg.KeepFree
}

// view replays the committed records up to Config.At, for a caller that will not take the log over.
func (p *replayer) view(ctx context.Context) error {
	for range 4 {
		start := p.start
		tail, err := own.Tail(ctx, p.reader)
		var e *btrlog.Error
		if errors.Is(err, btrlog.ErrUndecided) && errors.As(err, &e) && !p.cfg.At.IsZero() {
			// The undecided records do not matter if the time lies before them.
			if failure := p.advance(ctx, e.From-1); failure != nil {
				err = failure
			}
		} else if err == nil && tail < origin(p.info) {
			return fmt.Errorf("%w: log %s is empty", ErrWrongLog, p.cfg.Log)
		} else if err == nil {
			err = p.advance(ctx, tail)
		}
		t := p.tree
		switch {
		case err != nil && !errors.Is(err, errReached):
			return err
		case p.start == 1 && p.from.Done == 0 && t.Inodes[rootIno].Ctime > p.until():
			return p.tooEarly("it was created at " + stamp(t.Inodes[rootIno].Ctime))
		case p.isWhole():
			if t.broken {
				p.logger.Warn(declaredLost, "last_lsn", t.Last)
			}
			return p.verdict()
		case err != nil:
			return p.tooEarly("records that it needs are trimmed; choose a later time")
		case start == p.start: // See rehearse.
			return p.verdict()
		}
	}
	return p.verdict()
}

// isWhole reports whether the replay has seen all records that the files need.
func (p *replayer) isWhole() bool {
	if p.from.Done != 0 {
		return p.tree.Last >= p.from.Done
	}
	return p.start != 0 && p.tree.Keep >= uint64(p.start)
}

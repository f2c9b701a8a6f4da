package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// collectEagerly lowers the garbage collector's threshold until the caller calls restore. A scan's
// read-ahead would otherwise take twice its size.
func collectEagerly() (restore func()) {
	before := debug.SetGCPercent(20)
	return func() { debug.SetGCPercent(before) }
}

// replayer builds the tree from the log. It ignores the maximum size, so that a lower limit cannot
// make a log unreadable. If an operator has accepted a loss, the tree ends before the lost records.
//
// Foreign records leave a gap like lost ones. The snapshot that closes the gap shows that an
// operator has accepted them.
type replayer struct {
	*files
	cfg    *Config
	info   btrlog.LogInfo
	reader *btrlog.Reader
	cache  *os.File
	root   attrs

	unmounted bool // the last owner has unmounted cleanly

	from    mark      // the checkpoint at which the replay has started, if any
	loaded  *manifest // of that checkpoint, until its record
	floor   uint64    // the checkpoints before it are dead, even if a hold keeps their records
	parents []uint64  // as in the index
	before  uint64    // if set, search for a checkpoint before this LSN
	damage  error     // about the last manifest that was unreadable
	// ahead is a checkpoint record that this replay could not apply, and tried the last such record
	// at which it has started again.
	ahead, tried uint64
	start, next  btrlog.LSN // the first record, and the one to read next; zero before the first
	foreign      error      // about the first foreign record in the open gap
}

func (p *replayer) reset() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tree = newTree(p.cache, p.root)
	p.start = 0
	p.next = 0
	p.foreign = nil
	p.from = mark{}
	return p.cache.Truncate(0)
}

// rehearse replays the committed records before anybody is fenced. A cache that is too small, or a
// record that this release does not understand, then leaves the previous mount in service.
func (p *replayer) rehearse(ctx context.Context) error {
	for range 4 {
		start := p.start
		tail, err := own.Tail(ctx, p.reader.AcceptingLag()) // only the home allows the takeover
		if err == nil && tail < origin(p.info) {
			return nil
		}
		if err == nil {
			err = p.advance(ctx, tail)
		}
		switch {
		case errors.Is(err, btrlog.ErrUndecided):
			return nil
		case errors.Is(err, btrlog.ErrTrimmed): // The previous mount trims faster than this one reads.
			return p.reset()
		case err != nil:
			return err
		case start != 0 && start == p.start, p.from.Done != 0:
			// Only a tail from after the first read includes the record that allowed the trim.
			return p.verdictForWriter()
		}
	}
	return nil
}

const declaredLost = "records were declared lost; the files are as they were before the first of them"

// finish replays the rest of a log that ends with last.
func (p *replayer) finish(ctx context.Context, last btrlog.LSN) error {
	if btrlog.LSN(p.tree.Last) > last { // A log with memory durability can lose committed records.
		if err := p.reset(); err != nil {
			return err
		}
	}
	if last == 0 {
		return nil
	}
	if last < origin(p.info) && p.start == 0 {
		p.cfg.Logger.Warn("all records were declared lost, so the directory begins empty")
		p.tree.Keep = uint64(origin(p.info))
		return nil
	}
	if err := cmp.Or(p.advance(ctx, last), p.verdictForWriter()); err != nil {
		return err
	}
	if p.foreign != nil {
		p.cfg.Logger.Warn("skipping the records of another program", "from_lsn", p.tree.Last+1, "to_lsn", last)
	} else if p.tree.broken {
		p.cfg.Logger.Warn(declaredLost, "last_lsn", p.tree.Last)
	}
	return nil
}

// verdict returns an error if the records so far do not give a tree that may be served.
func (p *replayer) verdict() error {
	if p.foreign != nil && !p.cfg.SkipForeign {
		return fmt.Errorf("%w; if so, mount once with --skip-foreign, which gives those records up", p.foreign)
	}
	if !p.isWhole() {
		return fmt.Errorf("%w: something else has trimmed log %s, so parts of its files are lost",
			ErrWrongLog, p.cfg.Log)
	}
	if err := p.cfg.fits(p.tree); err != nil || !p.tree.Cache.Partial {
		return err
	}
	return p.ensureCache()
}

// verdictForWriter is like verdict, for a mount that takes the log over.
func (p *replayer) verdictForWriter() error {
	if err := p.verdict(); err != nil {
		return err
	}
	return p.checkHost()
}

// advance replays the records through last. It starts again if a trim of the previous mount
// overtakes it.
func (p *replayer) advance(ctx context.Context, last btrlog.LSN) error {
	for overtaken := 0; ; {
		err := p.scan(ctx, last)
		switch {
		case errors.Is(err, syscall.ENOSPC) && p.tree.Cache.Partial:
			return fmt.Errorf("%w; the cache must hold the changes since the last checkpoint, "+
				"so choose a larger disk with --cache", err)
		case errors.Is(err, syscall.ENOSPC):
			return fmt.Errorf("%w; the cache must hold the files at their largest since the start of the kept log, "+
				"so choose a larger disk with --cache", err)
		case p.ahead > p.tried && p.ahead > p.tree.Last &&
			(err == nil || errors.Is(err, errReached) || errors.Is(err, errSkipAhead)):
			p.before = p.ahead + 1
			p.tried = p.ahead
		case errors.Is(err, errStepBack):
			p.before = p.from.Done
		case errors.Is(err, errNoTree) && p.before == 0:
			p.before = math.MaxUint64
		case (errors.Is(err, btrlog.ErrTrimmed) || errors.Is(err, errNoTree)) && overtaken < 2:
			p.before = 0
			overtaken++
		case errors.Is(err, errNoTree):
			return fmt.Errorf("%w: log %s has no usable checkpoint: %w", ErrWrongLog, p.cfg.Log,
				cmp.Or(p.damage, errors.New("it is an unfinished fork, or something else has trimmed it")))
		default:
			return err
		}
		if err := p.reset(); err != nil {
			return err
		}
	}
}

func (p *replayer) scan(ctx context.Context, last btrlog.LSN) error {
	if last != 0 && p.next == 0 {
		if err := p.begin(ctx); err != nil {
			return err
		}
	}
	if last = max(last, btrlog.LSN(p.from.Done)); last != following {
		defer collectEagerly()()
	}
	told := time.Now()
	for last != 0 && p.next <= last {
		records := p.reader.Scan(ctx, p.next, last)
		if last == following {
			records = p.reader.Follow(ctx, p.next)
		}
		for rec, err := range records {
			if err != nil {
				next, accepted := afterLoss(err)
				if accepted && p.start == 0 && next <= origin(p.info) {
					p.next = next
					break
				}
				if !accepted || p.start == 0 {
					return err
				} else if uint64(p.next) <= p.from.Done {
					return errStepBack
				}
				p.next = next
				p.tree.broken = true
				break
			}
			if err := p.apply(ctx, rec.LSN, rec.Data); err != nil {
				return err
			}
			if rec.LSN%256 == 0 && last != following && time.Since(told) > warnInterval {
				told = time.Now()
				p.cfg.Logger.Info("replaying the log", "lsn", rec.LSN, "last", last, "bytes", p.tree.Position)
			}
		}
		if p.next == 0 {
			break
		}
	}
	return nil
}

func (p *replayer) apply(ctx context.Context, lsn btrlog.LSN, data []byte) error {
	var r record
	t := p.tree
	err := r.decode(data)
	if err == nil {
		if err := p.admit(ctx, lsn, &r); err != nil {
			return err
		}
		p.mu.Lock()
		err = t.replayRecord(uint64(lsn), r, len(data), t.Cache.reserve)
		if r.kind == kindSnapshot {
			p.limitCache()
		}
		p.mu.Unlock()
	}
	p.start = cmp.Or(p.start, lsn)
	p.next = lsn + 1
	switch {
	case isForeign(err) && len(t.Marks) > 0 && !decodes(data):
		t.broken = true
		p.foreign = cmp.Or(p.foreign, replayError(p.cfg.Log, lsn, err))
	case err != nil:
		return replayError(p.cfg.Log, lsn, err)
	case !t.broken:
		p.foreign = nil
	case p.foreign != nil && kind(data[0]) != kindLease:
		// A mount understood the record and appended more. Skipping the record would lose that
		// mount's changes.
		return fmt.Errorf("%w; a mount wrote LSN %d after it, so try a newer release", p.foreign, lsn)
	}
	return nil
}

// isForeign reports whether err says that a record is not in the mount's format.
func isForeign(err error) bool { return errors.Is(err, errMalformed) || errors.Is(err, errUnknownKind) }

func decodes(data []byte) bool { return new(record).decode(data) == nil }

// replayError distinguishes a bad record from a failure of the cache. A bad record will make every
// later attempt fail too.
func replayError(log string, lsn btrlog.LSN, err error) error {
	err = fmt.Errorf("replaying LSN %d of log %s: %w", lsn, log, err)
	if isForeign(err) || errors.Is(err, errMisfit) {
		return fmt.Errorf("%w: %w; check whether another program has appended to the log", ErrWrongLog, err)
	}
	return err
}

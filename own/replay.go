package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/btrlog/btrlog"
)

// State is what a program builds from its log. Its methods are called one at a time, and never
// while the program owns the log.
type State interface {
	// Reset forgets all records, and returns the LSN at which the replay must begin. Zero means the
	// oldest record. A program that keeps checkpoints outside the log loads the newest one here.
	Reset(ctx context.Context) (next btrlog.LSN, err error)
	// Apply takes the next committed record. Its Data is valid only during the call. Return an
	// error for a record that the program does not know.
	Apply(record btrlog.Record) error
	// Gap says that the next records were given up by an operator. The gap may cut a transaction,
	// and the records behind it may build on lost ones. It may also begin before the LSN that Reset
	// has returned, if that checkpoint is ahead of the log.
	//
	// The safe answer is to ignore all changes until the next checkpoint, and to write a checkpoint
	// before any change if none has come. A program that cannot go on returns an error.
	Gap(lost btrlog.LostRange) error
}

// Replayer builds a program's state from its log, where [State] is too simple. Its methods are
// called one at a time.
type Replayer interface {
	// Rehearse reads what is committed, before anybody is fenced. An error other than an outage
	// leaves the present owner in service.
	Rehearse(ctx context.Context) error
	// Follow keeps the state of a standby up to date, until it fails or ctx ends.
	Follow(ctx context.Context) error
	// Finish completes the state after the takeover. The log ends at opened.Recovered.
	Finish(ctx context.Context, opened btrlog.WriterInfo) error
}

// errAhead means that the state has records that the log has lost since.
var errAhead = errors.New("the state is ahead of the log")

// maxFruitless limits the replays in a row that a trim overtakes before their first record.
const maxFruitless = 3

// replay is the Replayer for a State.
type replay struct {
	cfg    *Config
	client *btrlog.Client
	reader *btrlog.Reader

	begun       bool         // the State was reset, and has had every record since
	next        btrlog.LSN   // zero means the oldest record
	first, last btrlog.LSN   // that were applied since the reset; zero if none
	crossed     []btrlog.LSN // the beginnings of the gaps that the State knows of
}

type records = iter.Seq2[btrlog.Record, error]

// through replays the committed records up to an LSN.
func (p *replay) through(ctx context.Context, end btrlog.LSN) error {
	return p.run(ctx, func(r *btrlog.Reader) records { return scan(ctx, r, p.next, end) })
}

// scan is [btrlog.Reader.Scan] for a range that may be empty.
func scan(ctx context.Context, r *btrlog.Reader, from, end btrlog.LSN) records {
	if end == 0 || from > end { // Scan would take 0 for the tail
		return func(func(btrlog.Record, error) bool) {}
	}
	return r.Scan(ctx, from, end)
}

func (p *replay) Rehearse(ctx context.Context) error {
	tail, err := Tail(ctx, p.reader)
	if err == nil {
		err = p.through(ctx, tail)
	}
	if err == nil && p.next > tail+1 {
		// The owner may have made the checkpoint since, so only a later tail can refute it.
		tail, err = Tail(ctx, p.reader)
		err = cmp.Or(err, p.checkEnd(tail))
	}
	return err
}

func (p *replay) Follow(ctx context.Context) error {
	return p.run(ctx, func(r *btrlog.Reader) records { return r.Follow(ctx, p.next) })
}

func (p *replay) Finish(ctx context.Context, opened btrlog.WriterInfo) error {
	// This is read after the fence, so no loss can be accepted without fencing this writer.
	info, err := p.client.Info(ctx, p.cfg.Log)
	if err != nil {
		return err
	}
	end := opened.Recovered

	// With memory durability, a power failure can take committed records without leaving a gap.
	if info.Options.Durability == btrlog.Memory || slices.ContainsFunc(info.Lost, p.hasApplied) {
		p.begun = false
	}

	if err := p.through(ctx, end); err != nil {
		return err
	}
	return p.checkEnd(end)
}

// checkEnd refuses a state that goes beyond the end of the log.
func (p *replay) checkEnd(end btrlog.LSN) error {
	if p.next > end+1 {
		return fmt.Errorf("%w: the program's checkpoint has LSN %d, but log %s ends at %d; "+
			"check that the checkpoint belongs to this log", btrlog.ErrInvalid, p.next-1, p.cfg.Log, end)
	}
	return nil
}

// hasApplied reports whether the state has records of a range that was lost later.
func (p *replay) hasApplied(lost btrlog.LostRange) bool {
	return lost.From <= p.last && lost.To >= p.first && !slices.Contains(p.crossed, lost.From)
}

// run applies what read yields. It begins anew if a trim overtakes it, or a loss undoes records.
func (p *replay) run(ctx context.Context, read func(*btrlog.Reader) records) error {
	for fruitless := 0; ; {
		if !p.begun {
			next, err := p.cfg.State.Reset(ctx)
			if err != nil {
				return err
			}
			*p = replay{cfg: p.cfg, client: p.client, reader: p.reader, begun: true, next: next}
		}

		err := p.apply(read(p.reader.CrossingGaps(p.cross)))
		if !errors.Is(err, btrlog.ErrTrimmed) && !errors.Is(err, errAhead) {
			return err
		}

		p.begun = false
		fruitless++
		if p.last != 0 {
			fruitless = 0
		}
		if fruitless == maxFruitless {
			return err
		}
	}
}

func (p *replay) apply(all records) error {
	for record, err := range all {
		if err != nil {
			return err
		}
		if err := p.cfg.State.Apply(record); err != nil {
			p.begun = false // the record may be applied in part
			return p.cfg.atRecord(record, err)
		}

		if p.first == 0 {
			p.first = record.LSN
		}
		p.last = record.LSN
		p.next = record.LSN + 1
	}
	return nil
}

func (p *replay) cross(lost btrlog.LostRange) error {
	if p.hasApplied(lost) {
		return errAhead
	}
	p.cfg.warnOfGap(lost)

	if err := p.cfg.State.Gap(lost); err != nil {
		p.begun = false
		return err
	}

	// A gap lies between records that were applied, so without this note hasApplied would later
	// take it for a new loss.
	p.crossed = append(p.crossed, lost.From)
	p.next = lost.To + 1
	return nil
}

func (cfg *Config) warnOfGap(lost btrlog.LostRange) {
	cfg.Logger.Warn("crossing records that an operator has given up", "log", cfg.Log,
		"from", uint64(lost.From), "to", uint64(lost.To), "skipped", lost.Skipped)
}

// atRecord says which record an error is about.
func (cfg *Config) atRecord(record btrlog.Record, err error) error {
	return fmt.Errorf("LSN %d of log %s: %w", record.LSN, cfg.Log, err)
}

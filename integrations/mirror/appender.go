package mirror

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// heldBytes is how much of a log with memory durability is read before its history is checked.
	heldBytes = 8 << 20
	// longWait is how long a round may stand still before it doubts the records that it has read.
	longWait = time.Second
)

var errNewEpoch = fmt.Errorf("%w: the original has got a new writer", btrlog.ErrFenced)

func errNewGap(name string) error {
	return fmt.Errorf("%w: log %s has got a new gap", btrlog.ErrFenced, name)
}

// appender passes the records of one round to the copy.
type appender struct {
	pair  *pair
	held  []btrlog.Record
	bytes int
	// movedAt is when the round began, or passed on its last record.
	movedAt time.Time
}

func (o *appender) add(ctx context.Context, r btrlog.Record) error {
	if time.Since(o.movedAt) > longWait {
		if err := o.checkGaps(ctx, protocol.LSN(r.LSN)); err != nil {
			return err
		}
	}
	o.movedAt = time.Now()

	if !o.pair.mayLoseRecords() {
		return o.pair.out.Append(ctx, r)
	}
	r.Data = bytes.Clone(r.Data)
	o.held = append(o.held, r)
	o.bytes += len(r.Data) + recordOverhead
	if o.bytes < heldBytes {
		return nil
	}
	return o.flush(ctx)
}

// checkGaps fails if the original has given up records from the given LSN on since the round began.
// A wait for other logs can outlast a restore and its rejoin, and the records that were read before
// it would make the copy diverge again.
func (o *appender) checkGaps(ctx context.Context, from protocol.LSN) error {
	known := o.pair.original()
	now, err := o.pair.link.from.reload(ctx, known)
	if err != nil {
		return err
	}
	for _, lost := range now.Record.Lost {
		if _, isKnown := known.LostRanges().At(max(lost.From, from)); lost.To >= from && !isKnown {
			return errNewGap(known.Name)
		}
	}
	return nil
}

// recordOverhead is about what a held record takes beside its data.
const recordOverhead = 64

// flush appends the held records, if the source's history is still that of the copy's note.
func (o *appender) flush(ctx context.Context) error {
	p := o.pair
	if len(o.held) == 0 {
		return nil
	}

	// The history is read after the records. If it is still that of the note, none of them has
	// taken the place of a lost one.
	original, err := p.link.from.reload(ctx, p.original())
	if err != nil {
		return err
	}
	if !pairs.Describes(&p.view.note, &original.Record) {
		return errNewEpoch
	}
	if err := o.open(ctx); err != nil {
		return err
	}

	for _, r := range o.held {
		if err := p.out.Append(ctx, r); err != nil {
			return err
		}
	}
	o.held = nil
	o.bytes = 0
	return nil
}

// open reads the note behind an open of the copy. Whoever changes it later fences this writer.
func (o *appender) open(ctx context.Context) error {
	p := o.pair
	opened, err := p.out.Open(ctx)
	if err != nil || !opened {
		return err
	}

	note, err := p.link.to.loadNote(ctx, p.replica().ID)
	if err == nil && (note.Source != p.link.from.id || !pairs.Describes(&note, p.original())) {
		err = errNewEpoch
	}
	if err != nil {
		p.out.Close(ctx)
	}
	return err
}

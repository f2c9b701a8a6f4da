package mirror

import (
	"bytes"
	"context"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A log with memory durability can lose records, and get others at their LSNs, while a pair reads
// it or a second process appends to the copy. This file keeps such records out (MR16), and
// test/spec/Proof.tla is its model. A log with disk durability needs none of it.

// heldBytes is how much of such a log is read before its history is checked.
const heldBytes = 8 << 20

var errNewEpoch = fmt.Errorf("%w: the original has got a new writer", btrlog.ErrFenced)

func (p *pair) mayLoseRecords() bool { return p.original().Options.Durability == meta.Memory }

// fenceForProof makes sure that the coming proof sees all records that were read under an earlier
// history. It stores a note that doubts them all, and then ends the copy's writer. Any later writer
// finds that note.
func (p *pair) fenceForProof(ctx context.Context) error {
	old := &p.view.note
	unfenced := old.Doubt.To == protocol.MaxLSN
	if !p.mayLoseRecords() || old.Differs || !unfenced && pairs.Describes(old, p.original()) {
		return nil
	}

	note, first, err := p.link.noteFor(ctx, unsealed(p.view), protocol.MaxLSN)
	if err != nil || note.Inherited && first == (protocol.Range{}) {
		return err
	}
	note.Doubt.To = protocol.MaxLSN
	note.Inherited = false
	if err := p.storeNote(ctx, note); err != nil {
		return err
	}

	// The fence follows the note. In the other order, a writer could open the copy in between,
	// still find the old note, and append records that the proof never sees.
	p.out.Close(ctx)
	fenced, end, err := p.link.to.fence(ctx, p.replica())
	if err != nil {
		return err
	}
	p.view.replica = fenced
	p.end = max(end, p.replica().TrimBefore-1)
	return nil
}

// outlet passes the records of one round to the copy.
type outlet struct {
	pair  *pair
	held  []btrlog.Record
	bytes int
}

func (o *outlet) add(ctx context.Context, r btrlog.Record) error {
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

// recordOverhead is about what a held record takes beside its data.
const recordOverhead = 64

// flush appends the held records, if the source's history is still that of the copy's note.
func (o *outlet) flush(ctx context.Context) error {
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
func (o *outlet) open(ctx context.Context) error {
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

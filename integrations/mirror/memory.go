package mirror

import (
	"context"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A log with memory durability can lose records, and get others at their LSNs, while a pair reads
// it or a second process appends to the copy. This file and the appender keep such records out
// (MR16), and test/spec/Proof.tla is their model.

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

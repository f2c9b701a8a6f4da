package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// A comparison goes in strides, whose length follows the link's speed. A reader fetches far
	// ahead, so one that was stopped by a timer would waste most of that.
	firstStride   = 64
	longestStride = 1 << 20
	strideTime    = 500 * time.Millisecond
	// sampledRecords is how many records at the start of an epoch are compared without a doubt.
	sampledRecords = 4
	// noteProgressEvery is how much of a long comparison a crash can undo.
	noteProgressEvery = 10 * time.Second
)

// proof compares those records of a copy with the original for which no note vouches.
type proof struct {
	link              *link
	original, replica *meta.LogRecord
	end               protocol.LSN // of the copy
	note              meta.CopyNote
	// unproved means that the source has trimmed records in doubt, which may have differed.
	unproved bool

	// The readers are new, because one that has seen a record never learns that it was lost.
	source, target *btrlog.Reader
	tail           protocol.LSN // of the original
	stride         protocol.LSN
}

// prove brings a copy's note up to the original's history, and compares all that is in doubt but
// the inherited records. It changes nothing. During a long comparison, it passes the note to
// progress, unless that is nil.
func (l *link) prove(
	ctx context.Context, v *view, end protocol.LSN, progress func(meta.CopyNote) error,
) (_ *proof, err error) {
	p := &proof{link: l, original: &v.original.Record, replica: &v.replica.Record, end: end}
	var first protocol.Range
	if p.note, first, err = l.noteFor(ctx, v, end); err != nil {
		return nil, err
	}

	// A bucket that was rolled back may repeat its history, so the last record is always in doubt.
	last := pairs.LastRecord(p.replica, p.original.TrimBefore, end)
	if first == (protocol.Range{}) && last != 0 && (p.note.Inherited || p.note.Doubt.To < last) {
		first = protocol.Range{From: last, To: last}
	}
	if !p.note.Inherited {
		if err := p.compareDoubt(ctx, progress); err != nil || p.note.Differs {
			return p, err
		}
	}
	return p, p.compareFirst(ctx, first)
}

// compareEpochOf compares the first records of the last epoch in an earlier note. After a later
// open, nothing else tells whether a rollback has given that epoch out a second time.
func (p *proof) compareEpochOf(ctx context.Context, earlier *meta.CopyNote) error {
	was := earlier.History.Last()
	sample := protocol.Range{From: was.Start, To: min(was.Start+sampledRecords-1, p.end)}
	isOver := earlier.Source == p.link.from.id && was.Epoch != 0 && was.Epoch != p.original.Epoch
	if p.note.Differs || !isOver || sample.From > sample.To || sample.From < p.original.TrimBefore {
		return nil
	}
	return p.compareFirst(ctx, sample)
}

// noteFor is pairs.Prove for a view.
func (l *link) noteFor(
	ctx context.Context, v *view, end protocol.LSN,
) (note meta.CopyNote, first protocol.Range, err error) {
	original := &v.original.Record
	var theirs meta.CopyNote
	if end > 0 && (v.note.Source != l.from.id || v.note.Term != original.Role.Term) {
		if theirs, err = l.from.loadNote(ctx, original.ID); err != nil {
			return note, first, err
		}
	}
	note, first = pairs.Prove(
		pairs.Noted{Cluster: l.from.id, Log: original, Note: &theirs},
		pairs.Noted{Cluster: l.to.id, Log: &v.replica.Record, Note: &v.note}, end)
	return note, first, nil
}

// compareFirst compares a range that is not in the note's Doubt.
func (p *proof) compareFirst(ctx context.Context, doubt protocol.Range) error {
	for doubt != (protocol.Range{}) {
		rest, differs, err := p.compareStride(ctx, doubt, false)
		if err != nil {
			return err
		}
		if differs {
			// An earlier record may differ too, unless the note vouches for all that the source
			// has.
			p.note.Doubt = protocol.Range{From: 1, To: p.end}
			if rest.From > p.tail && !p.note.Inherited {
				p.note.Doubt.From = p.tail + 1
			}
			p.note.Inherited = false
			return p.compareDoubt(ctx, nil)
		}
		doubt = rest
	}
	return nil
}

// compareDoubt goes on until no doubt is left, or a record differs.
func (p *proof) compareDoubt(ctx context.Context, progress func(meta.CopyNote) error) error {
	for noted := time.Now(); p.note.Doubt != (protocol.Range{}); {
		if err := p.advance(ctx); err != nil || p.note.Differs {
			return err
		}
		if progress == nil || time.Since(noted) < noteProgressEvery {
			continue
		}
		if err := progress(p.note); err != nil {
			return err
		}
		noted = time.Now()
	}
	return nil
}

// advance compares one stride of the note's Doubt.
func (p *proof) advance(ctx context.Context) error {
	rest, differs, err := p.compareStride(ctx, p.note.Doubt, p.note.Differs)
	if err != nil {
		return err
	}
	p.note.Doubt = rest
	p.note.Differs = differs
	if differs {
		p.note.Doubt.To = p.end
	}
	p.note.Inherited = p.note.Inherited && !differs && rest != protocol.Range{}
	return nil
}

// compareStride returns the part of a range that is still in doubt. If a record differs, that part
// begins with it. Records that the original has trimmed pass, unless they were found to differ.
func (p *proof) compareStride(
	ctx context.Context, doubt protocol.Range, differed bool,
) (rest protocol.Range, differs bool, _ error) {
	if pairs.LastRecord(p.replica, doubt.From, min(doubt.To, p.original.TrimBefore-1)) != 0 {
		if differed {
			return doubt, true, nil
		}
		p.unproved = true
	}
	run, found := p.firstCommonRun(doubt)
	if !found {
		return protocol.Range{}, false, nil
	}
	if err := p.open(ctx); err != nil {
		return doubt, false, err
	}
	if run.From > p.tail {
		return protocol.Range{From: run.From, To: doubt.To}, true, nil
	}

	run.To = min(run.To, p.tail, run.From+p.stride-1)
	began := time.Now()
	next, differs, err := p.compareRun(ctx, run)
	if err != nil {
		return doubt, false, err
	}
	if time.Since(began) < strideTime {
		p.stride = min(2*p.stride, longestStride)
	} else {
		p.stride = max(p.stride/2, firstStride)
	}
	if next > doubt.To {
		return protocol.Range{}, false, nil
	}
	return protocol.Range{From: next, To: doubt.To}, differs, nil
}

// firstCommonRun returns the first LSNs in a range that neither side has trimmed or lost.
func (p *proof) firstCommonRun(within protocol.Range) (protocol.Range, bool) {
	for ours := range pairs.Runs(p.replica, within) {
		for run := range pairs.Runs(p.original, ours) {
			return run, true
		}
	}
	return protocol.Range{}, false
}

func (p *proof) open(ctx context.Context) (err error) {
	if p.source != nil {
		return nil
	}

	if p.target, err = p.link.to.openReader(ctx, p.replica); err != nil {
		return err
	}
	source, err := p.link.from.openReader(ctx, p.original)
	if err != nil {
		return err
	}
	tail, err := source.Tail(ctx)
	if err != nil {
		return err
	}

	p.source = source
	p.tail = protocol.LSN(tail)
	p.stride = firstStride
	return nil
}

// compareRun returns the first LSN that differs, or the first one that it has not compared.
func (p *proof) compareRun(ctx context.Context, run protocol.Range) (next protocol.LSN, differs bool, _ error) {
	from, to := btrlog.LSN(run.From), btrlog.LSN(run.To)
	nextCopy, stop := iter.Pull2(p.target.ScanStored(ctx, from, to))
	defer stop()
	next = run.From
	for original, err := range p.source.ScanStored(ctx, from, to) {
		if err != nil {
			return p.passLoss(next, err)
		}
		replica, err, more := nextCopy()
		if err != nil {
			return p.passLoss(next, err)
		}
		if !more {
			break
		}
		if original.Position != replica.Position || !bytes.Equal(original.Data, replica.Data) {
			return next, true, nil
		}
		next++
	}
	if next <= run.To {
		return next, false, fmt.Errorf("%w: LSN %d cannot be read on both sides", btrlog.ErrUnavailable, next)
	}
	return next, false, nil
}

// passLoss goes past records that one side cannot read any more. That cluster's own status tells
// of them, and the other side's are then the only ones.
func (p *proof) passLoss(at protocol.LSN, err error) (next protocol.LSN, differs bool, _ error) {
	var loss *btrlog.Error
	switch {
	case errors.Is(err, btrlog.ErrTrimmed):
		return at, false, fmt.Errorf("%w: log %s was trimmed meanwhile", btrlog.ErrFenced, p.original.Name)
	case errors.Is(err, btrlog.ErrDataLoss) && errors.As(err, &loss):
		return max(at, protocol.LSN(loss.To)) + 1, false, nil
	}
	return at, false, err
}

// examine is classify with the ends of both logs, and with a comparison of the records in doubt.
// It changes nothing. It returns the copy's end, or zero if that does not matter.
func (l *link) examine(ctx context.Context, v *view) (_ pairs.Cause, end protocol.LSN, err error) {
	facts := l.facts(v)
	cause := pairs.Classify(facts)
	if !hasCopyToProve(cause) {
		return cause, 0, nil
	}
	if end, _, err = l.to.endOf(ctx, &v.replica.Record); err != nil {
		return cause, 0, err
	}
	facts.Copy.End = end
	facts.Copy.HasEnd = true
	if cause = pairs.Classify(facts); !hasCopyToProve(cause) {
		return cause, end, nil
	}

	p, err := l.prove(ctx, v, end, nil)
	if err == nil {
		err = p.compareEpochOf(ctx, &v.note)
	}
	if err != nil {
		return cause, end, err
	}
	facts.Note = &p.note
	return pairs.Classify(facts), end, nil
}

// hasCopyToProve reports whether a comparison of records may change a state.
func hasCopyToProve(cause pairs.Cause) bool {
	return cause.Flows() && cause != pairs.NoCopy || cause == pairs.Differs
}

package partition

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// This file is a partition's part in the coordinator's recovery after a loss.

// verdictPatience is how long no compaction may count after a survey. It would keep the records of
// a commit that is about to be taken back.
const verdictPatience = 30 * time.Minute

// Survey implements [txn.Participant].
func (p *Partition) Survey(ctx context.Context, afterCommit int64) (s txn.Survey, _ error) {
	var view *state

	// The view includes batches in flight. They must be committed before a verdict relies on them,
	// and before the walk below can read them.
	err := p.synced(ctx, func() error {
		view = p.view()
		if view.Transactions.Commit > afterCommit {
			p.surveyed = time.Now()
		}
		return nil
	})
	if err != nil {
		return s, err
	}

	all := &view.Transactions
	s.Gap = all.Gap
	for _, o := range all.Open {
		d := txn.Decision{Serial: o.Serial, Producer: o.Producer}
		s.Traces = append(s.Traces, txn.Trace{Decision: d, Open: true, Records: o.Records})
	}
	s.Revoked = all.revoked()

	// Only the spans with a later commit are read.
	s.Folded = all.Folded
	from := view.inLog()
	for _, span := range view.Spans {
		if span.Commit > afterCommit {
			break
		}
		from = span.End
		if span.Commit != 0 {
			s.Folded = min(s.Folded, span.Commit)
		}
	}
	if from >= view.End {
		return s, nil
	}
	aborts, err := p.abortsIn(ctx, all, from, view.End)
	if err != nil {
		return s, err
	}
	revoked := indexOf(aborts)

	err = p.walkTails(ctx, from, func(b batch.Batch, t tail) error {
		if t.commit != 0 {
			s.Folded = min(s.Folded, t.commit-1)
		}
		if t.commit > afterCommit {
			trace := t.trace(b)
			trace.Revoked = revoked.has(b)
			trace.Fixed = len(view.Chunks) > 0 && t.first < view.inLog()
			s.Traces = append(s.Traces, trace)
		}
		return nil
	})
	return s, err
}

// revoked returns the numbers of what recoveries have undone here, in order.
func (t *transactions) revoked() (numbers []int64) {
	for _, a := range t.Aborted {
		current := t.openOf(a.Producer)
		lacksMarker := current != nil && current.Serial == a.Revoked
		if a.Revoked != 0 && !lacksMarker {
			numbers = append(numbers, a.Revoked)
		}
	}
	slices.Sort(numbers)
	return numbers
}

func (t tail) trace(marker batch.Batch) txn.Trace {
	d := txn.Decision{
		Serial:   t.serial,
		Producer: producerOf(marker),
		Commit:   t.commit,
		Records:  t.allRecords,
		Shards:   t.shards,
	}
	return txn.Trace{Decision: d, First: t.first, End: marker.End(), Records: t.records}
}

// walkTails visits the batches of transactions from an offset that the log has.
func (p *Partition) walkTails(ctx context.Context, from int64, visit func(batch.Batch, tail) error) error {
	const scanRecords = 4096
	lsn, err := p.seek(ctx, from)
	if err != nil {
		return err
	}
	for e, err := range entries(lsn, p.records(ctx, place{lsn: lsn}, scanRecords)) {
		if err == nil && e.kind == kindBatch {
			if b, t := splitEntry(e.body); b == nil {
				err = table.Foreign(e.first)
			} else if b.InTransaction() {
				err = visit(b, t)
			}
		}
		if err == errEnough {
			break
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Repair implements [txn.Participant]. The records of a commit that is taken back stay in the log,
// like those of any abort.
func (p *Partition) Repair(ctx context.Context, r txn.Repair) error {
	return p.change(ctx, func(s *state) {
		all := &s.Transactions
		all.Aborted = slices.Clone(all.Aborted)
		for _, d := range r.Abandon {
			all.Aborted = append(all.Aborted, aborted{Producer: d.Producer.ID, Revoked: d.Serial})
		}
		for _, t := range r.Revoke {
			a := aborted{Producer: t.Decision.Producer.ID, First: t.First, End: t.End, Revoked: t.Decision.Commit}
			all.Aborted = append(all.Aborted, a)
		}
		if all.Gap == r.Settled {
			all.Gap = txn.Gap{}
		}
	})
}

// noteGap makes the partition wait for a recovery. An earlier gap may still wait too.
func (p *Partition) noteGap(from, end int64) {
	all := &p.state.Transactions
	if !p.HasTransactions && all.Commit == 0 && len(all.Open) == 0 {
		return
	}
	if all.Gap == (txn.Gap{}) {
		all.Gap.From = from
	}
	all.Gap.End = end
}

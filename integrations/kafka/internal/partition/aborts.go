package partition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// The records of an aborted transaction stay in the log, and each reply tells its consumer which to
// drop. A state would grow without bound if it listed them all. So it refers to the earlier states
// that have the older ones. Such a state lies behind its transactions, so no trim takes it before
// them. Chunks have no aborted records.

// pageAborts is how many aborted transactions are worth a page.
const pageAborts = 128

// keepNotes is how far a note of a recovery may fall behind the partition's last commit. The
// numbers of commits follow the time in microseconds.
const keepNotes = int64(30 * 24 * time.Hour / time.Microsecond)

// aborted is the offsets from a transaction's first record up to and including its marker. Without
// offsets, it is only a note of what a recovery has undone. A later recovery needs that if it finds
// the decision to commit, in a promoted copy of the coordinator's log.
type aborted struct {
	Producer int64 `json:"producer"`
	First    int64 `json:"first"`
	End      int64 `json:"end"`
	// Revoked is the commit that a recovery has taken back, or the serial of an open transaction
	// that it has aborted. It is 0 for any other abort.
	Revoked int64 `json:"revoked,omitempty"`
}

// page is an earlier state, and the offsets that its aborted transactions span.
type page struct {
	State btrlog.LSN `json:"state"`
	First int64      `json:"first"`
	End   int64      `json:"end"`
}

// loadedPage spares a consumer that lags a read for each fetch.
type loadedPage struct {
	state  btrlog.LSN
	aborts []aborted
}

// turnPage replaces the aborts that the last state has by a reference to it. Callers have the turn
// and the lock.
func (p *Partition) turnPage() {
	t := &p.state.Transactions
	if p.savedAborts < pageAborts || p.stateEnd > p.writer.Committed() {
		return
	}

	// A revoked commit stays in each state. Its marker still says that it has committed, so after
	// the loss of a page, nothing else would keep its records from consumers.
	var revoked []aborted
	next := page{State: p.stateAt, First: math.MaxInt64}
	for _, a := range t.Aborted[:p.savedAborts] {
		if a.Revoked != 0 {
			revoked = append(revoked, a)
			continue
		}
		next.First = min(next.First, a.First)
		next.End = max(next.End, a.End)
	}
	if p.savedAborts-len(revoked) < pageAborts {
		return
	}

	t.Pages = append(t.Pages, next)
	t.Aborted = slices.Concat(revoked, t.Aborted[p.savedAborts:])
	p.savedAborts = 0
}

// dropBefore follows a change that has taken batches out of the log.
func (t *transactions) dropBefore(offset int64) {
	var kept []aborted
	for _, a := range t.Aborted {
		switch {
		case a.End > offset:
			kept = append(kept, a)
		case a.Revoked != 0 && t.Commit-a.Revoked < keepNotes:
			kept = append(kept, aborted{Producer: a.Producer, Revoked: a.Revoked})
		}
	}
	t.Aborted = kept
	t.Pages = slices.DeleteFunc(slices.Clone(t.Pages), func(p page) bool { return p.End <= offset })
	t.Folded = t.Commit
}

// abortsIn returns the aborted transactions that overlap some offsets, by their first offsets.
func (p *Partition) abortsIn(ctx context.Context, t *transactions, from, end int64) (found []aborted, _ error) {
	take := func(all []aborted) {
		for _, a := range all {
			if a.First < end && a.End > from {
				found = append(found, a)
			}
		}
	}
	take(t.Aborted)
	for _, page := range t.Pages {
		if page.First < end && page.End > from {
			all, err := p.readPage(ctx, page)
			if err != nil {
				return nil, err
			}
			take(all)
		}
	}
	slices.SortFunc(found, func(a, b aborted) int { return cmp.Compare(a.First, b.First) })
	return slices.Compact(found), nil
}

func (p *Partition) readPage(ctx context.Context, at page) ([]aborted, error) {
	slot := &p.pages[at.State%btrlog.LSN(len(p.pages))]
	if loaded := slot.Load(); loaded != nil && loaded.state == at.State {
		return loaded.aborts, nil
	}
	aborts, err := p.abortsOfState(ctx, at.State)
	if errors.Is(err, btrlog.ErrDataLoss) {
		aborts, err = p.abortsOfMarkers(ctx, at)
	}
	if err == nil {
		slot.Store(&loadedPage{state: at.State, aborts: aborts})
	}
	return aborts, err
}

func (p *Partition) abortsOfState(ctx context.Context, lsn btrlog.LSN) ([]aborted, error) {
	h, err := readHead(ctx, p.reader, lsn)
	if err != nil {
		return nil, err
	}
	var s state
	for e, err := range entries(lsn, p.reader.Scan(ctx, lsn, lsn+btrlog.LSN(h.count)-1)) {
		if err != nil {
			return nil, err
		}
		if e.kind == kindState && s.load(e.body) {
			return s.Transactions.Aborted, nil
		}
	}
	return nil, table.Foreign(lsn)
}

// abortsOfMarkers rebuilds a page that was in an accepted loss. A transaction whose marker is lost
// too counts as aborted.
func (p *Partition) abortsOfMarkers(ctx context.Context, at page) (found []aborted, _ error) {
	unended := map[int64]aborted{} // by serial
	view := p.view()
	err := p.walkTails(ctx, max(at.First, view.inLog()), func(b batch.Batch, t tail) error {
		a, isKnown := unended[t.serial]
		if !isKnown {
			a = aborted{Producer: producerOf(b).ID, First: b.Base()}
		}
		a.End = b.End()
		switch {
		case a.First >= at.End && len(unended) == 0:
			return errEnough
		case a.First >= at.End:
		case !b.IsMarker():
			unended[t.serial] = a
		default:
			delete(unended, t.serial)
			if isKnown && t.commit == 0 {
				found = append(found, a)
			}
		}
		return nil
	})
	for _, o := range view.Transactions.Open {
		delete(unended, o.Serial)
	}
	for _, a := range unended {
		found = append(found, a)
	}
	return found, err
}

// Aborts is how a reply lists them.
type Aborts = []kmsg.FetchResponseTopicPartitionAbortedTransaction

var errInDoubt = fmt.Errorf("%w %w", kerr.NotLeaderForPartition, txn.ErrUnsettled)

// inDoubt reports whether a recovery may yet take a commit back.
func (t *transactions) inDoubt() bool { return t.Gap != txn.Gap{} && t.Commit != 0 }

// ReadCommitted is like Read, but stops at the last stable offset. If it returns aborts, the reply
// must get no further batches of this partition.
func (p *Partition) ReadCommitted(
	ctx context.Context, offset, about int64, take func(bytes int) bool,
) (out []byte, list Aborts, _ error) {
	// The aborts are noted after the stable offset, so that none is missing. They are noted before
	// the read, because a compaction may drop them during it.
	stable := p.Stable()
	p.mu.Lock()
	t := p.state.Transactions
	p.mu.Unlock()
	if t.inDoubt() {
		return nil, nil, errInDoubt
	}
	out, err := p.read(ctx, offset, stable, about, take)
	if len(out) == 0 || len(t.Aborted)+len(t.Pages) == 0 {
		return out, nil, err
	}

	end := offset
	for b, rest := batch.Split(out); b != nil; b, rest = batch.Split(rest) {
		end = b.End()
	}
	aborts, err := p.abortsIn(ctx, &t, batch.Batch(out).Base(), end)
	if err != nil {
		return nil, nil, err
	}
	for _, a := range aborts {
		list = append(list, Aborts{{ProducerID: a.Producer, FirstOffset: a.First}}...)
	}
	return closeAborts(out, aborts), list, nil
}

// closeAborts fits batches to their aborts. A consumer drops a producer's records until it meets
// the marker of an abort. So a commit that was taken back gets one, and where a marker is lost or
// compacted, the batches end.
func closeAborts(data []byte, aborts []aborted) []byte {
	slices.SortFunc(aborts, func(a, b aborted) int { return cmp.Compare(a.End, b.End) })
	for b, rest := batch.Split(data); b != nil && len(aborts) > 0; b, rest = batch.Split(rest) {
		switch next := aborts[0]; {
		case b.Base() >= next.End:
			return data[:len(data)-len(rest)-len(b)]
		case b.End() == next.End && b.IsMarker():
			b.MakeAbort()
			aborts = aborts[1:]
		}
	}
	return data
}

// abortIndex has the aborted transactions of each producer, in order.
type abortIndex map[int64][]aborted

func indexOf(aborts []aborted) abortIndex {
	index := abortIndex{}
	for _, a := range aborts {
		index[a.Producer] = append(index[a.Producer], a)
	}
	return index
}

// has reports whether a batch belongs to an aborted transaction.
func (index abortIndex) has(b batch.Batch) bool {
	own := index[producerOf(b).ID]
	i, _ := slices.BinarySearchFunc(own, b.End(), func(a aborted, end int64) int { return cmp.Compare(a.End, end) })
	return i < len(own) && own[i].First <= b.Base()
}

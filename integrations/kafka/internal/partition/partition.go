// Package partition keeps a Kafka partition in a log. A record's position is the offset behind its
// batch, so the committed position is the high watermark.
//
// The log has two kinds of entries: batches, and now and then a state, which has all else that the
// partition knows. Compaction moves the oldest batches to chunks in the object store.
//
//  1. Every record names the last state before it, and the log is never trimmed past that state. An
//     open reads the last record, and replays from there.
//  2. A deletion or a compaction counts once its state is committed. Only then do readers see it.
//     Records are trimmed and objects deleted only when that state is archived too.
package partition

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/own"
)

// replayBytes is about how much an open replays. Each batch counts as a kibibyte more than it has.
const replayBytes = 4 << 20

// Leadership is what a partition needs from its gateway.
type Leadership struct {
	Epoch       int32 // Kafka's leader epoch, for new batches
	AheadMemory *AheadMemory
	// Segments returns the topic's present settings.
	Segments func() Segments
	// HasTransactions means that the gateways have had some, if only in other partitions.
	HasTransactions bool
}

// Partition is safe for concurrent use. It lasts as long as its writer.
type Partition struct {
	client *btrlog.Client
	writer *btrlog.Writer
	reader *btrlog.Reader
	chunks own.Objects
	Leadership

	// turn is held by the one goroutine that appends. It is a channel, so that the wait for it can
	// end with a context. It guards these fields, and is taken before mu.
	turn        chan struct{}
	last        btrlog.LSN // the last record appended, which may be in flight
	stateAt     btrlog.LSN // where the last whole state begins, or 1
	stateEnd    btrlog.LSN // the last record of the state that begins at stateAt
	stateLength int        // the bytes of the last state that this Partition has written
	unsaved     int        // what an open would replay behind that state; see replayBytes
	surveyed    time.Time  // when a recovery last saw commits that it may take back
	savedAborts int        // how many of the aborted transactions that state has too
	changed     bool       // since the last cleanup

	// mu guards the rest, and is never held across I/O. A change of state needs the turn too, so
	// either one is enough to read it.
	mu      sync.Mutex
	state   state   // with the batches in flight
	recent  []place // of the last batches
	hints   []place // where lagging consumers have stopped
	aheads  []*ahead
	closing []closing
	waiters map[chan<- struct{}]struct{}

	skipped [2]int64 // see Skipped; only Open writes it

	failed atomic.Int64 // when a read last failed
	pages  [3]atomic.Pointer[loadedPage]

	// Only Maintain uses these.
	unclean bool     // a cleanup is owed
	waiting *cleanup // for its state to be archived
}

// Open reads the state of a log whose writer was just opened. It writes nothing, unless an operator
// has given up some of the last records; see losses.go.
func Open(
	ctx context.Context, client *btrlog.Client, w *btrlog.Writer, r *btrlog.Reader, l Leadership,
) (*Partition, error) {
	p := &Partition{client: client, writer: w, reader: r, chunks: chunksOf(client, r), Leadership: l,
		turn: make(chan struct{}, 1), last: w.Committed(), stateAt: 1}
	if p.last == 0 {
		return p, nil
	}

	err := p.load(ctx)
	if errors.Is(err, btrlog.ErrDataLoss) {
		err = p.recoverLoss(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("log %s: %w", r.Name(), err)
	}

	if p.state.End != p.End() {
		return nil, fmt.Errorf("log %s ends at offset %d, but its batches at %d", r.Name(), p.End(), p.state.End)
	}
	p.unclean = p.state.inLog() > 0 // the last leader may not have finished its cleanup
	return p, nil
}

// load replays the log from the state that its last record names.
func (p *Partition) load(ctx context.Context) error {
	h, err := readHead(ctx, p.reader, p.last)
	if err != nil {
		return err
	}
	p.stateAt = h.state
	return p.replay(entries(h.state, p.reader.Scan(ctx, h.state, p.last)))
}

// replay applies entries during Open. Only the first may be a state, and each batch must follow the
// one before, unless records between them were lost.
func (p *Partition) replay(all iter.Seq2[entry, error]) error {
	lost := false // since the last batch
	for e, err := range all {
		if err != nil {
			return err
		}
		lost = lost || e.afterLoss
		if e.kind == kindState {
			if e.first != p.stateAt || !p.state.load(e.body) {
				return table.Foreign(e.first)
			}
			p.stateEnd = e.last
			p.savedAborts = len(p.state.Transactions.Aborted)
			continue
		}
		b, t := splitEntry(e.body)
		if b == nil || b.Base() < p.state.End || b.Base() > p.state.End && !lost {
			return table.Foreign(e.first)
		}
		lost = false
		p.note(b, t, e.first, 0)
	}
	return nil
}

// End returns the high watermark.
func (p *Partition) End() int64 { return int64(p.writer.CommittedPosition()) }

// Start returns the first offset that was not deleted.
func (p *Partition) Start() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.Start
}

// Bytes returns the size of the batches that are kept.
func (p *Partition) Bytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return size(p.state.Chunks) + size(p.state.Spans)
}

func (p *Partition) takeTurn(ctx context.Context) error {
	select {
	case p.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *Partition) endTurn() { <-p.turn }

// Receipt has a batch's offset and highest timestamp, and the LSN for Sync. A repeated batch gets
// the values of its first copy.
type Receipt struct {
	Base, Time int64
	LSN        btrlog.LSN
	Repeated   bool
}

// Append gives a batch the next offsets, and queues it in the log. The batch must have passed
// [batch.Batch.Check]. Append changes its header, and does not keep its bytes.
//
// The batch is durable, and visible to consumers, only once it is committed; call Sync with the
// receipt's LSN. After an error, this call has added no batch.
func (p *Partition) Append(ctx context.Context, b batch.Batch, ticket Ticket) (Receipt, error) {
	if err := p.takeTurn(ctx); err != nil {
		return Receipt{}, err
	}
	defer p.endTurn()

	// A repetition is recognised first. Its transaction may have ended since, and the batch would
	// then be refused although the log has it.
	earlier, err := p.state.admit(b)
	if err != nil {
		return Receipt{}, err
	}
	if earlier != nil {
		// The first copy may still be in flight, so the caller must wait for all that is.
		return Receipt{Base: earlier.Base, Time: earlier.Time, LSN: p.last, Repeated: true}, nil
	}

	if err := p.state.admitToTransaction(b, ticket); err != nil {
		return Receipt{}, err
	}
	if err := p.append(ctx, b, tail{serial: ticket.Serial}); err != nil {
		return Receipt{}, err
	}
	return Receipt{Base: b.Base(), Time: b.MaxTime(), LSN: p.last}, nil
}

// append queues a batch that has been admitted. Callers have the turn.
func (p *Partition) append(ctx context.Context, b batch.Batch, t tail) error {
	// A new state keeps the next open short. A large one is written less often.
	if p.unsaved > max(replayBytes, 8*p.stateLength) {
		if err := p.save(ctx, p.pruned()); err != nil {
			return err
		}
	}

	b.Place(p.state.End, p.Epoch)
	first, err := p.write(ctx, kindBatch, b, t.encode(b), b.End())
	if err != nil {
		return err
	}

	// The state takes only a batch that is queued. Otherwise the retry of a failed one would pass
	// for a repetition.
	p.note(b, t, first, time.Now().UnixMilli())
	return nil
}

// note adds a batch that begins at an LSN to the state in memory.
func (p *Partition) note(b batch.Batch, t tail, lsn btrlog.LSN, written int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unsaved += len(b) + 1024
	p.state.add(b, p.Segments(), time.Now().UnixMilli())
	if b.InTransaction() {
		p.noteTransaction(b, t)
	}
	if len(p.recent) == recentBatches {
		p.recent = slices.Delete(p.recent, 0, recentBatches/4)
	}
	p.recent = append(p.recent, place{offset: b.Base(), lsn: lsn, written: written})
}

// pruned returns the state, after dropping idle producers. Callers have the turn.
func (p *Partition) pruned() *state {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state.forget(time.Now().UnixMilli())
	p.turnPage()
	return &p.state
}

// save appends a state, without waiting for its commit. Callers have the turn.
func (p *Partition) save(ctx context.Context, s *state) error {
	body, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if _, err := p.write(ctx, kindState, body, nil, s.End); err != nil {
		return err
	}

	p.unsaved = 0
	p.stateLength = len(body)
	p.stateEnd = p.last
	p.savedAborts = len(s.Transactions.Aborted)
	return nil
}

// change commits an edited state, which must not alter the slices in place. Appends wait meanwhile.
func (p *Partition) change(ctx context.Context, edit func(*state)) error {
	if err := p.takeTurn(ctx); err != nil {
		return err
	}
	defer p.endTurn()

	next := *p.pruned()
	edit(&next)
	next.Chunks = after(next.Chunks, next.Start)
	next.Spans = after(next.Spans, next.inLog())
	if next.inLog() > p.state.inLog() {
		next.Transactions.dropBefore(next.inLog())
	}

	if err := p.save(ctx, &next); err != nil {
		return err
	}
	if err := p.Sync(ctx, p.last); err != nil {
		p.savedAborts = 0
		_ = p.writer.Close(ctx) // only the next open can tell which state counts
		return err
	}

	// Readers get the state only after its commit, so none sees a deletion that a takeover could
	// undo (rule 2).
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state = next
	p.changed = true
	return nil
}

// Sync waits for a commit, and wakes the watchers. After an error, the outcome is unknown.
func (p *Partition) Sync(ctx context.Context, lsn btrlog.LSN) error {
	err := p.writer.Sync(ctx, lsn)
	p.mu.Lock()
	defer p.mu.Unlock()
	for waiter := range p.waiters {
		select {
		case waiter <- struct{}{}:
		default: // it has a signal already
		}
	}
	return err
}

// Watch signals a buffered channel after each Sync, until it is called with on set to false.
func (p *Partition) Watch(news chan<- struct{}, on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiters == nil {
		p.waiters = map[chan<- struct{}]struct{}{}
	}
	delete(p.waiters, news)
	if on {
		p.waiters[news] = struct{}{}
	}
}

package partition

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/batch"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// transactions is a part of the state. It stays zero, and so is not stored, until the gateways have
// had a transaction.
type transactions struct {
	Open []open `json:"open,omitempty"` // by their first offsets
	// Aborted has the latest aborted transactions, and Pages says where the others are.
	Aborted []aborted `json:"aborted,omitempty"`
	Pages   []page    `json:"pages,omitempty"`
	// Commit is the highest that has had a marker here, and Folded is what that was when batches
	// last left the log.
	Commit int64   `json:"commit,omitempty"`
	Folded int64   `json:"folded,omitempty"`
	Gap    txn.Gap `json:"gap,omitzero"`
}

// open is a transaction that has records here, and no marker.
type open struct {
	Serial   int64        `json:"serial"`
	Producer txn.Producer `json:"producer"`
	First    int64        `json:"first"`
	End      int64        `json:"end"`
	Records  int64        `json:"records"`
}

// tail follows the batch of a transaction in its entry. Consumers never get it. Only a marker's has
// more than the serial.
type tail struct {
	serial, commit, allRecords, shards int64 // as in txn.Decision
	first, records                     int64 // in this partition
}

func (t *tail) fields(b batch.Batch) []*int64 {
	switch {
	case b.IsMarker():
		return []*int64{&t.serial, &t.commit, &t.allRecords, &t.shards, &t.first, &t.records}
	case b.InTransaction():
		return []*int64{&t.serial}
	}
	return nil
}

func (t tail) encode(b batch.Batch) (data []byte) {
	for _, field := range t.fields(b) {
		data = binary.LittleEndian.AppendUint64(data, uint64(*field))
	}
	return data
}

// splitEntry returns a batch of nil if the body of an entry is malformed.
func splitEntry(body []byte) (b batch.Batch, t tail) {
	b, rest := batch.Split(body)
	if b == nil {
		return nil, t
	}
	for _, field := range t.fields(b) {
		if len(rest) < 8 {
			return nil, t
		}
		*field = int64(binary.LittleEndian.Uint64(rest))
		rest = rest[8:]
	}
	return b, t
}

func producerOf(b batch.Batch) txn.Producer {
	id, epoch, _ := b.Producer()
	return txn.Producer{ID: id, Epoch: epoch}
}

// openOf returns a producer's open transaction, or nil.
func (t *transactions) openOf(producer int64) *open {
	for i := range t.Open {
		if t.Open[i].Producer.ID == producer {
			return &t.Open[i]
		}
	}
	return nil
}

// Ticket admits a batch to a transaction. It is zero for any other batch.
type Ticket struct {
	Serial int64
	// FreshEpoch means that the producer numbers its records anew in each transaction.
	FreshEpoch bool
}

var errUnfinished = fmt.Errorf("%w The producer's last transaction has not ended here yet", kerr.NotEnoughReplicas)

// admitToTransaction checks a batch that is no repetition.
func (s *state) admitToTransaction(b batch.Batch, ticket Ticket) error {
	id, _, sequence := b.Producer()
	current := s.Transactions.openOf(id)
	if !b.InTransaction() {
		if current != nil {
			return kerr.InvalidTxnState
		}
		return nil
	}

	switch p := s.Producers[id]; {
	case s.Transactions.Gap != txn.Gap{}:
		return txn.ErrUnsettled
	case p != nil && p.Ended >= ticket.Serial: // the marker has overtaken the batch
		return kerr.InvalidTxnState
	case current != nil && current.Serial != ticket.Serial:
		return errUnfinished
	case (p == nil || p.OnlyMarked) && ticket.FreshEpoch && sequence != 0:
		return kerr.OutOfOrderSequenceNumber
	}
	return nil
}

// addToTransaction follows add. It returns the first offset of the transaction that a marker ends,
// or −1.
func (s *state) addToTransaction(b batch.Batch, t tail) (ended int64) {
	all := &s.Transactions
	producer := producerOf(b)
	current := all.openOf(producer.ID)
	if current != nil && current.Serial != t.serial { // its marker was in an accepted loss
		all.end(*current, false, current.End)
		current = nil
	}

	if !b.IsMarker() {
		if current == nil {
			all.Open = append(all.Open, open{Serial: t.serial, Producer: producer, First: b.Base()})
			current = &all.Open[len(all.Open)-1]
		}
		current.End = b.End()
		current.Records += b.Offsets()
		return -1
	}

	s.Producers[producer.ID].Ended = t.serial
	all.Commit = max(all.Commit, t.commit)
	s.Spans[len(s.Spans)-1].Commit = all.Commit
	if current == nil {
		return -1
	}
	ended = current.First
	all.end(*current, t.commit != 0, b.End())
	return ended
}

func (t *transactions) end(o open, commits bool, end int64) {
	t.Open = slices.DeleteFunc(t.Open, func(other open) bool { return other.Serial == o.Serial })
	if !commits {
		t.Aborted = append(t.Aborted, aborted{Producer: o.Producer.ID, First: o.First, End: end})
	}
}

// closing is a transaction whose marker may still be in flight.
type closing struct{ first, end int64 }

// noteTransaction is a part of note.
func (p *Partition) noteTransaction(b batch.Batch, t tail) {
	if first := p.state.addToTransaction(b, t); first >= 0 {
		committed := p.End()
		p.closing = slices.DeleteFunc(p.closing, func(c closing) bool { return c.end <= committed })
		p.closing = append(p.closing, closing{first: first, end: b.End()})
	}
}

// Stable returns the last stable offset: every transaction before it has its marker.
func (p *Partition) Stable() int64 {
	committed := p.End()
	p.mu.Lock()
	defer p.mu.Unlock()
	stable := min(committed, p.state.End) // a batch can be committed before the state has it
	if open := p.state.Transactions.Open; len(open) > 0 {
		stable = min(stable, open[0].First)
	}
	for _, c := range p.closing {
		if c.end > committed {
			stable = min(stable, c.first)
		}
	}
	return max(stable, p.state.Start)
}

// SerialOf returns that of a producer's open transaction, or 0.
func (p *Partition) SerialOf(producer txn.Producer) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if o := p.state.Transactions.openOf(producer.ID); o != nil && o.Producer == producer {
		return o.Serial
	}
	return 0
}

// synced runs a step in the turn, and then waits for all that is in flight.
func (p *Partition) synced(ctx context.Context, step func() error) error {
	if err := p.takeTurn(ctx); err != nil {
		return err
	}
	err := step()
	last := p.last
	p.endTurn()

	// The wait is outside the turn, so that other producers' batches go on meanwhile.
	if err != nil {
		return err
	}
	return p.Sync(ctx, last)
}

// Vote implements [txn.Participant].
func (p *Partition) Vote(ctx context.Context, serial int64) (share txn.Share, _ error) {
	p.mu.Lock()
	gap := p.state.Transactions.Gap
	for _, o := range p.state.Transactions.Open {
		if o.Serial == serial {
			share = txn.Share{Records: o.Records, End: o.End}
		}
	}
	p.mu.Unlock()

	switch {
	case gap != txn.Gap{}:
		return share, txn.ErrUnsettled
	case share.End > p.End(): // a client should have waited for its batches
		return share, p.synced(ctx, func() error { return nil })
	}
	return share, nil
}

// Mark implements [txn.Participant]. A transaction without records here gets a marker too, because
// its batch may still come.
func (p *Partition) Mark(ctx context.Context, d txn.Decision) error {
	return p.synced(ctx, func() error {
		t := tail{serial: d.Serial, commit: d.Commit, allRecords: d.Records, shards: d.Shards, first: p.state.End}
		current := p.state.Transactions.openOf(d.Producer.ID)
		known := p.state.Producers[d.Producer.ID]
		switch {
		case current != nil && current.Serial == d.Serial:
			t.first = current.First
			t.records = current.Records
		case current != nil, known != nil && known.Ended >= d.Serial:
			return nil
		}
		return p.append(ctx, batch.Marker(d.Producer.ID, d.Producer.Epoch, d.Commits(), time.Now().UnixMilli()), t)
	})
}

// Unfinished implements [txn.Participant].
func (p *Partition) Unfinished() (serials []int64, hasGap bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.state.Transactions.Open {
		serials = append(serials, o.Serial)
	}
	return serials, p.state.Transactions.Gap != txn.Gap{}
}

// Producers describes those that the partition remembers.
func (p *Partition) Producers() (all []kmsg.DescribeProducersResponseTopicPartitionActiveProducer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, known := range p.state.Producers {
		out := kmsg.DescribeProducersResponseTopicPartitionActiveProducer{
			ProducerID:            id,
			ProducerEpoch:         int32(known.Epoch),
			LastSequence:          -1,
			LastTimestamp:         known.Seen,
			CoordinatorEpoch:      -1,
			CurrentTxnStartOffset: -1,
		}
		for _, b := range known.Batches {
			out.LastSequence = (b.Sequence + b.Count - 1) & math.MaxInt32
		}
		if known.Ended != 0 {
			out.CoordinatorEpoch = 0
		}
		if o := p.state.Transactions.openOf(id); o != nil {
			out.CurrentTxnStartOffset = o.First
		}
		all = append(all, out)
	}
	return all
}

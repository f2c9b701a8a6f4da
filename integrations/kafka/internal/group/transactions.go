package group

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

const (
	pendingKey = "pending/" // and a serial
	markersKey = "markers"
	// maxPendingBytes lets one record apply all offsets of a transaction.
	maxPendingBytes = 4 << 20
)

// transactions is a shard's part in them. The shard's lock guards it.
type transactions struct {
	pending map[int64]*pending
	markers markers
	// ended has each producer's last serial, since the last two calls of Expire. It need not be
	// stored, because a request does not outlast its shard.
	ended [2]map[int64]int64
	// stagings counts the calls of CommitPending.
	stagings int64
}

// pending is the offsets of an open transaction.
type pending struct {
	Serial   int64        `json:"serial"`
	Producer txn.Producer `json:"producer"`
	Offsets  []txn.Offset `json:"offsets"`
	// stagedAt has the count of stagings for each offset, and lacks those from before the shard's
	// open.
	stagedAt map[offsetID]int64
}

// offsetID says which of a shard's offsets is meant.
type offsetID struct {
	group     string
	partition Partition
}

// precedes reports whether a transaction has staged an offset before another did. If both did that
// before the shard's open, the order in which they began decides.
func (p *pending) precedes(other *pending, id offsetID) bool {
	return cmp.Or(cmp.Compare(p.stagedAt[id], other.stagedAt[id]), cmp.Compare(p.Serial, other.Serial)) < 0
}

// markers sums up the transactions that have ended.
type markers struct {
	Last txn.Decision `json:"last,omitzero"`
	// Commit is the highest so far, and Deleted is what that was when offsets were last deleted.
	Commit  int64 `json:"commit,omitempty"`
	Deleted int64 `json:"deleted,omitempty"`
	// Crossed ends the last gap in the shard's log for which a recovery has run.
	Crossed btrlog.LSN `json:"crossed,omitempty"`
}

func keyOfPending(serial int64) string { return fmt.Sprint(pendingKey, serial) }

// pendingBytes allows for JSON.
func pendingBytes(o txn.Offset) int { return 200 + 6*len(o.Group) + 2*len(o.Metadata) }

// setPending replaces a transaction's offsets in memory, or with nil removes them.
func (s *Shard) setPending(serial int64, p *pending) {
	if old := s.txns.pending[serial]; old != nil {
		for _, o := range old.Offsets {
			s.charge(o.Group, -pendingBytes(o))
		}
	}
	delete(s.txns.pending, serial)
	if p != nil {
		s.txns.pending[serial] = p
		for _, o := range p.Offsets {
			s.charge(o.Group, pendingBytes(o))
		}
	}
}

func (s *Shard) loadPending(value []byte) error {
	p := new(pending)
	err := json.Unmarshal(value, p)
	s.setPending(p.Serial, p)
	return err
}

// without returns a copy that lacks some offsets of a group.
func (p pending) without(group string, selects func(Partition) bool) *pending {
	p.Offsets = slices.DeleteFunc(slices.Clone(p.Offsets), func(o txn.Offset) bool {
		return o.Group == group && selects(o.Partition)
	})
	return &p
}

func isIn(offsets map[Partition]Offset) func(Partition) bool {
	return func(p Partition) bool {
		_, has := offsets[p]
		return has
	}
}

// supersede keeps open transactions from undoing a later commit or deletion of offsets.
func (s *Shard) supersede(group string, selects func(Partition) bool) {
	for _, p := range slices.Collect(maps.Values(s.txns.pending)) {
		if rest := p.without(group, selects); len(rest.Offsets) < len(p.Offsets) {
			s.setPending(p.Serial, rest)
			s.put(table.Changes{keyOfPending(p.Serial): rest})
		}
	}
}

// overtake removes the offsets that other transactions have staged before one that commits. So the
// offset that was staged last counts, whichever transaction commits last.
func (s *Shard) overtake(winner *pending, changes table.Changes) {
	isSet := map[offsetID]bool{}
	for _, o := range winner.Offsets {
		isSet[offsetID{group: o.Group, partition: o.Partition}] = true
	}
	for _, p := range slices.Collect(maps.Values(s.txns.pending)) {
		isOvertaken := func(o txn.Offset) bool {
			id := offsetID{group: o.Group, partition: o.Partition}
			return isSet[id] && p.precedes(winner, id)
		}
		if slices.ContainsFunc(p.Offsets, isOvertaken) {
			rest := *p
			rest.Offsets = slices.DeleteFunc(slices.Clone(p.Offsets), isOvertaken)
			s.setPending(p.Serial, &rest)
			changes[keyOfPending(p.Serial)] = &rest
		}
	}
}

// CommitPending stores offsets that count once their transaction commits. It returns an error code.
func (s *Shard) CommitPending(from *kmsg.TxnOffsetCommitRequest, serial int64, offsets map[Partition]Offset) int16 {
	defer s.lock()()
	switch {
	case s.gap() != txn.Gap{}:
		return kerr.CoordinatorLoadInProgress.Code
	case max(s.txns.ended[0][from.ProducerID], s.txns.ended[1][from.ProducerID]) >= serial:
		return kerr.InvalidTxnState.Code // the marker has overtaken the request
	}
	if code := s.groups[from.Group].admitPending(from, offsets); code != 0 {
		return code
	}

	p := &pending{Serial: serial, Producer: txn.Producer{ID: from.ProducerID, Epoch: from.ProducerEpoch}}
	if old := s.txns.pending[serial]; old != nil {
		p = old.without(from.Group, isIn(offsets))
	}
	for at, o := range offsets {
		p.Offsets = append(p.Offsets,
			txn.Offset{Group: from.Group, Partition: at, Offset: o.Offset, Epoch: o.Epoch, Metadata: o.Metadata})
	}
	bytes := 0
	for _, o := range p.Offsets {
		bytes += pendingBytes(o)
	}
	if bytes > maxPendingBytes || s.full(from.Group, 2) || !s.hasRoom(from.Group, offsets) {
		return kerr.InvalidCommitOffsetSize.Code
	}

	s.txns.stagings++
	if p.stagedAt == nil {
		p.stagedAt = map[offsetID]int64{}
	}
	for at := range offsets {
		p.stagedAt[offsetID{group: from.Group, partition: at}] = s.txns.stagings
	}

	s.make(from.Group)
	s.setPending(serial, p)
	s.put(table.Changes{keyOfPending(serial): p})
	return 0
}

// admitPending fences a member that has lost its partitions, as in KIP-447. An older client names
// no member. The group may be nil.
func (g *group) admitPending(from *kmsg.TxnOffsetCommitRequest, offsets map[Partition]Offset) (code int16) {
	switch {
	case from.Generation < 0 && (g == nil || g.State == empty || from.MemberID == "" && from.InstanceID == nil):
		return 0
	case g == nil:
		return kerr.IllegalGeneration.Code
	case !g.Modern:
		_, code = g.hear(from.MemberID, from.InstanceID, from.Generation)
		return code
	}
	if code = g.admitOffsets(from.MemberID, from.Generation, offsets); code == kerr.StaleMemberEpoch.Code {
		return kerr.IllegalGeneration.Code
	}
	return code
}

// Vote implements [txn.Participant].
func (s *Shard) Vote(ctx context.Context, serial int64) (share txn.Share, _ error) {
	unlock := s.lock()
	gap := s.gap()
	if p := s.txns.pending[serial]; p != nil {
		share.Offsets = p.Offsets
	}
	unlock()
	if gap != (txn.Gap{}) {
		return share, txn.ErrUnsettled
	}
	return share, s.Settle(ctx)
}

// Mark implements [txn.Participant]. It writes a record even without offsets, because a successor
// might have them.
func (s *Shard) Mark(ctx context.Context, d txn.Decision) error {
	unlock := s.lock()
	if s.stalled() {
		unlock()
		return kerr.CoordinatorLoadInProgress
	}

	changes := table.Changes{keyOfPending(d.Serial): nil}
	if p := s.txns.pending[d.Serial]; p != nil && d.Commits() {
		hasGap := s.gap() != txn.Gap{}
		for _, o := range p.Offsets {
			if hasGap {
				// The gap may have taken later offsets of the transaction, so those of a recovery
				// must win.
				s.redoOffset(o, d.Commit-1, changes)
			} else {
				s.applyOffset(o, d.Commit, changes)
			}
		}
		s.overtake(p, changes)
		s.txns.markers.Last = d
		s.txns.markers.Commit = max(s.txns.markers.Commit, d.Commit)
		changes[markersKey] = s.txns.markers
	}

	// One record applies the offsets and ends the transaction. With two, a takeover in between
	// could drop the offsets, and the repeated marker would find nothing to apply.
	s.setPending(d.Serial, nil)
	s.txns.ended[0][d.Producer.ID] = max(s.txns.ended[0][d.Producer.ID], d.Serial)
	s.putAtOnce(changes)
	unlock()

	return s.Settle(ctx)
}

func (s *Shard) applyOffset(o txn.Offset, commit int64, changes table.Changes) {
	g := s.make(o.Group)
	next := Offset{Offset: o.Offset, Epoch: o.Epoch, Metadata: o.Metadata, Time: time.Now().UnixMilli()}
	next.Commit = max(commit, g.offsets[o.Partition].Commit)
	g.setOffset(o.Partition, next)
	changes[g.key(o.Partition)] = next
}

// redoOffset is like applyOffset, but leaves that of a later commit alone.
func (s *Shard) redoOffset(o txn.Offset, commit int64, changes table.Changes) {
	if s.make(o.Group).offsets[o.Partition].Commit < commit {
		s.applyOffset(o, commit, changes)
	}
}

// gap is zero unless the log has lost records since the last recovery.
func (s *Shard) gap() txn.Gap {
	if crossed := s.txns.markers.Crossed; s.table.LostTo > crossed {
		return txn.Gap{From: int64(crossed), End: int64(s.table.LostTo)}
	}
	return txn.Gap{}
}

// Unfinished implements [txn.Participant].
func (s *Shard) Unfinished() (serials []int64, hasGap bool) {
	defer s.lock()()
	return slices.Collect(maps.Keys(s.txns.pending)), s.gap() != txn.Gap{}
}

// Survey implements [txn.Participant]. It finds the commits since the last snapshot.
func (s *Shard) Survey(ctx context.Context, afterCommit int64) (txn.Survey, error) {
	unlock := s.lock()
	survey := txn.Survey{Gap: s.gap(), Folded: s.txns.markers.Commit}
	for _, p := range s.txns.pending {
		d := txn.Decision{Serial: p.Serial, Producer: p.Producer}
		survey.Traces = append(survey.Traces, txn.Trace{Decision: d, Open: true})
	}
	unlock()
	if err := s.Settle(ctx); err != nil || survey.Folded <= afterCommit {
		return survey, err
	}

	crossing := s.reader.CrossingGaps(func(btrlog.LostRange) error { return nil })
	for r, err := range crossing.Scan(ctx, 0, 0) {
		var changes map[string]json.RawMessage
		if err == nil {
			changes, err = new(table.Table).Apply(r.LSN, r.Data)
		}
		var m markers
		if err == nil && changes[markersKey] != nil {
			err = json.Unmarshal(changes[markersKey], &m)
		}
		if err != nil {
			return survey, err
		}
		if m.Last.Commit > afterCommit {
			survey.Traces = append(survey.Traces, txn.Trace{Decision: m.Last, Fixed: true})
		}
	}
	return survey, nil
}

// Repair implements [txn.Participant].
func (s *Shard) Repair(ctx context.Context, r txn.Repair) error {
	unlock := s.lock()
	m := &s.txns.markers
	changes := table.Changes{}
	for _, redo := range r.Redo {
		g := s.groups[redo.Offset.Group]
		mayBeDeleted := redo.Commit <= m.Deleted && (g == nil || g.offsets[redo.Offset.Partition].Commit == 0)
		if !mayBeDeleted {
			s.redoOffset(redo.Offset, redo.Commit, changes)
			m.Commit = max(m.Commit, redo.Commit)
		}
	}
	s.put(changes)

	// The markers follow the offsets, which may take several records. A takeover in between must
	// not find the gap settled.
	if r.Settled == s.gap() {
		m.Crossed = max(m.Crossed, s.table.LostTo)
	}
	s.put(table.Changes{markersKey: m})
	unlock()

	return s.Settle(ctx)
}

// Committed is a group's offsets at one moment.
type Committed struct {
	Offsets map[Partition]Offset
	// Pending has the partitions whose offsets an open transaction may move.
	Pending map[Partition]bool
	// HasGap means that a recovery may move any.
	HasGap bool
}

// Fetch returns a group's offsets, or an error code. Only a member of the newer protocol names
// itself.
func (s *Shard) Fetch(name string, member *string, epoch int32) (Committed, int16) {
	defer s.lock()()
	c := Committed{Pending: map[Partition]bool{}, HasGap: s.gap() != txn.Gap{}}
	if g := s.groups[name]; g != nil {
		if g.Modern && (member != nil || epoch >= 0) {
			if code := g.admitOffsets(*cmp.Or(member, new("")), epoch, nil); code != 0 {
				return c, code
			}
		}
		c.Offsets = maps.Clone(g.offsets)
	}
	for _, p := range s.txns.pending {
		for _, o := range p.Offsets {
			if o.Group == name {
				c.Pending[o.Partition] = true
			}
		}
	}
	return c, 0
}

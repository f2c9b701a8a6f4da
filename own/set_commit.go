package own

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog"
)

// keptBufferBytes limits the buffer that a member keeps between two appends.
const keptBufferBytes = 1 << 20

// member is a log that takes the program's records.
type member struct {
	*Log
	// turn is held from the choice of a position until its append, because the positions in a log
	// must not decrease. It is no mutex, because an append may wait for the nodes.
	turn   chan struct{}
	sent   atomic.Uint64 // the LSN of the last append
	buffer []byte        // for the holder of the turn
}

func newMember(log *Log) *member {
	m := &member{Log: log, turn: make(chan struct{}, 1)}
	m.sent.Store(uint64(log.Info().Next - 1))
	return m
}

func (m *member) takeTurn(ctx context.Context) error {
	select {
	case m.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *member) endTurn() { <-m.turn }

// place is where the record of a position goes.
type place struct {
	member *member
	lsn    btrlog.LSN
}

// order hands out consecutive positions, and knows up to which one all are committed.
type order struct {
	mu      sync.Mutex
	last    btrlog.Position
	pending []place // from index oldest on, those of the positions that end with last
	oldest  int
}

func (o *order) assign(p place) btrlog.Position {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.advance()
	o.pending = append(o.pending, p)
	o.last++
	return o.last
}

// advance forgets the places up to the first that is not committed, and returns the position before
// that one. The caller holds mu.
func (o *order) advance() (committed btrlog.Position) {
	for o.oldest < len(o.pending) && o.pending[o.oldest].lsn <= o.pending[o.oldest].member.Committed() {
		o.oldest++
	}
	if o.oldest > len(o.pending)/2 {
		o.pending = append(o.pending[:0], o.pending[o.oldest:]...)
		o.oldest = 0
	}
	return o.last - btrlog.Position(len(o.pending[o.oldest:]))
}

// awaited returns the oldest place that keeps a position from being committed, if there is one.
func (o *order) awaited(position btrlog.Position) (place, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.advance() >= position {
		return place{}, false
	}
	return o.pending[o.oldest], true
}

// Last returns the highest position that the set has given out. It may not be committed yet.
func (s *Set) Last() btrlog.Position {
	s.order.mu.Lock()
	defer s.order.mu.Unlock()
	return s.order.last
}

// Append sends a record to a member, and returns its position, which is above those of all appends
// that have returned. It does not wait for the commit; use [Set.Sync] for that. It copies the
// record, and adds 9 bytes that count towards [btrlog.MaxRecordBytes].
//
// Append waits as [btrlog.Writer.Append] does. Cancelling ctx ends only the wait for another append
// to the same member. After that error, [btrlog.ErrInvalid] or [btrlog.ErrTooLarge], nothing was
// appended. Any other error ends the Set, because no later record could be acknowledged.
func (s *Set) Append(ctx context.Context, member int, record []byte) (btrlog.Position, error) {
	if member < 0 || member >= len(s.members) {
		return 0, fmt.Errorf("%w: the set has the members 0 to %d, and not %d",
			btrlog.ErrInvalid, len(s.members)-1, member)
	}
	m := s.members[member]
	if err := m.takeTurn(ctx); err != nil {
		return 0, err
	}
	defer m.endTurn()

	// This is checked within the turn. After a failed append, the next record would get the LSN
	// that stands for the empty position.
	if s.isEnding() {
		return 0, s.ended()
	}

	position := s.order.assign(place{member: m, lsn: btrlog.LSN(m.sent.Load() + 1)})
	err := m.send(position, dataRecord, record)
	if err == nil {
		return position, nil
	}
	if errors.Is(err, btrlog.ErrTooLarge) && m.send(position, fillerRecord, nil) == nil {
		return 0, err
	}
	return 0, s.end(ctx, err)
}

// send takes no context, because a position that stays empty would hold up all later ones.
func (m *member) send(position btrlog.Position, kind recordKind, data []byte) error {
	m.buffer = append(m.buffer[:0], byte(kind))
	m.buffer = append(m.buffer, data...)
	lsn, err := m.AppendAt(context.Background(), position, m.buffer)
	if cap(m.buffer) > keptBufferBytes {
		m.buffer = nil
	}
	if err == nil {
		m.sent.Store(uint64(lsn))
	}
	return err
}

// Sync waits until the records through a position are committed, in all members. Only then may the
// program acknowledge that position, or reveal anything that depends on it. The commit in one
// member is not enough, because a takeover leaves out every record behind a missing one.
//
// After an error, the next takeover may or may not keep the records. Unless the position was never
// given out or ctx has ended, the error also ends the Set.
func (s *Set) Sync(ctx context.Context, position btrlog.Position) error {
	if last := s.Last(); position > last {
		return fmt.Errorf("%w: the set's last position is %d, so %d was not given out",
			btrlog.ErrInvalid, last, position)
	}
	for {
		p, pending := s.order.awaited(position)
		if !pending {
			return nil
		}
		err := s.syncPlace(ctx, p)
		if err != nil && ctx.Err() == nil {
			return s.end(ctx, err)
		}
		if err != nil {
			return err
		}
	}
}

func (s *Set) syncPlace(ctx context.Context, p place) error {
	if uint64(p.lsn) > p.member.sent.Load() { // its append is still running
		if err := p.member.takeTurn(ctx); err != nil {
			return err
		}
		p.member.endTurn()
	}
	if uint64(p.lsn) > p.member.sent.Load() { // it has failed, and has ended the set
		return s.ended()
	}
	return p.member.Sync(ctx, p.lsn)
}

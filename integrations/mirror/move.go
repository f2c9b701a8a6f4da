package mirror

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

const (
	// largeTransfer is the number of records from which a switch limits the logs that copy at once.
	largeTransfer = 1000
	// mirrorPatience is how long a switch waits for a running mirror to copy another record.
	mirrorPatience = 3 * time.Second
)

// move is the switch of one log. The two records say how far it has come:
//
//	original   copy
//	writable   copy        not begun
//	sealed     copy        the last records are on their way
//	sealed     promoting   the copy is complete
//	sealed     writable    the new home is open
//	copy       writable    done
type move struct {
	*link
	name              string
	original, replica meta.Log
	moved             bool // this call has changed a role
	mirrored          bool // a mirror is believed to copy the log

	flows  bool  // the copy still takes records
	pair   *pair // nil unless it flows
	need   *own.Need
	upkeep upkeep
	seen   *pass
	tail   protocol.LSN
	// fenced is the original's end, once it has no writer. It counts only with hasEnded.
	fenced   protocol.LSN
	hasEnded bool
}

// open reads both records, and refuses a log that cannot move.
func (m *move) open(ctx context.Context) (err error) {
	m.close(ctx)
	m.flows = false
	term := m.original.Record.Role.Term
	known := m.original.Record.ID != 0
	if m.original, m.replica, err = m.loadBoth(ctx, m.name); err != nil {
		return err
	}
	from, to := m.original.Record.Role, m.replica.Record.Role
	switch {
	case m.original.Record.ID == 0: // it was deleted meanwhile
		return nil
	case known && from.Term != term && (m.hasEnded || from.Kind == meta.Writable):
		return stuckf("another command has moved it meanwhile")
	case from.Kind == meta.Copy:
		return nil
	case m.replica.Record.ID != 0 && m.replica.Record.ID != m.original.Record.ID:
		return stuckf("another log has its name in %s; delete that one", m.to.home)
	case from.Kind == meta.Promoting:
		return errUnfinished
	case from.Kind == meta.Sealed && from.Cluster != m.to.id:
		return stuckf("it is moving to %s", from.Home)
	case from.Kind == meta.Sealed && to.Term == from.Term && (to.Kind == meta.Promoting || to.Kind == meta.Writable):
		return nil
	case m.replica.Record.ID != 0 && (to.Kind != meta.Copy || to.Term > from.Term):
		return stuckf("%s has no copy of it, but a log with a history of its own; see 'btrlog mirror rejoin'",
			m.to.home)
	}
	if m.pair, err = m.openPair(ctx, m.original, m.replica); err != nil {
		return err
	}
	m.replica = m.pair.replica
	m.flows = true
	err = m.pair.findNeed(ctx)
	m.need = m.pair.need
	return err
}

func (m *move) close(ctx context.Context) {
	if m.pair != nil {
		m.pair.close(ctx)
		m.pair = nil
	}
}

func (m *move) isPaused() bool { return m.original.Record.Role.Kind == meta.Sealed }

func (m *move) needs(other *move) bool {
	return needy{name: m.name, need: m.need}.refersTo(&other.original.Record)
}

// seal ends the original's writer, and keeps others out.
func (m *move) seal(ctx context.Context) error {
	if role := m.original.Record.Role; m.flows && role.Kind == meta.Writable {
		role.Term++
		sealed, err := m.from.seal(ctx, &m.original.Record, m.to, role)
		if own.IsOutage(err) { // the write may have been applied
			m.original.Record.Role.Kind = meta.Sealed
		}
		if err != nil {
			return err
		}
		m.original = sealed
		m.moved = true
	}
	if !m.isPaused() {
		return nil
	}
	fenced, end, err := m.from.fence(ctx, &m.original.Record)
	if err != nil {
		return err
	}
	m.original = fenced
	m.fenced = end
	m.hasEnded = true
	if m.flows {
		m.pair.original = fenced
		m.pair.stale = true
	}
	return nil
}

func (m *move) look(ctx context.Context) (err error) {
	if m.flows {
		m.seen, err = m.upkeep.look(ctx, &m.original.Record, &m.replica.Record)
	}
	return err
}

func (m *move) readTail(ctx context.Context) error {
	if !m.flows {
		return nil
	}
	seen, err := m.pair.readTail(ctx, nil)
	m.tail = seen.tail
	return err
}

// complete brings the copy up to the tail that was read.
func (m *move) complete(ctx context.Context, transfers slots) error {
	if !m.flows {
		return nil
	}
	if m.seen == nil { // an earlier attempt has found the objects changed
		if err := m.look(ctx); err != nil {
			return err
		}
		if err := m.readTail(ctx); err != nil {
			return err
		}
	}
	if err := m.followMirror(ctx); err != nil {
		return err
	}
	// A running mirror may have copied more meanwhile.
	tail := max(m.tail, m.pair.end)
	var g gate
	if tail-m.pair.end > largeTransfer {
		g.transfers = transfers
	}
	if err := m.pair.copyThrough(ctx, tail, g); err != nil {
		return err
	}
	seen := m.seen
	m.seen = nil
	if err := m.upkeep.finish(ctx, seen); err != nil {
		return err
	}
	if why := seen.replica.Record.Role.Broken; why != "" {
		return stuckf("%s", explain(why))
	}
	return m.pair.compare(ctx)
}

// followMirror leaves the copy to a running mirror until the seal, because two writers would fence
// each other over and over. It takes note of what that mirror has copied.
func (m *move) followMirror(ctx context.Context) error {
	for m.mirrored && !m.isPaused() && m.pair.end < m.tail {
		brief, cancel := context.WithTimeout(ctx, mirrorPatience)
		end, err := m.pair.target.Await(brief, btrlog.LSN(m.pair.end+1))
		cancel()
		m.pair.adopt(ctx, protocol.LSN(end))
		if err != nil { // the switch copies the records itself, and so meets any lasting problem
			m.mirrored = false
		}
	}
	if m.pair.end >= m.tail {
		return nil
	}
	end, err := own.SettledTail(ctx, m.to.asMirror(&m.replica.Record), m.pair.target, settleAfter)
	m.pair.adopt(ctx, protocol.LSN(end))
	return err
}

// handOver makes the complete copy writable, and the original its copy.
func (m *move) handOver(ctx context.Context) (err error) {
	if !m.isPaused() {
		return nil
	}
	m.moved = true
	if m.flows {
		if m.replica, err = m.takeOver(ctx); err != nil {
			return err
		}
	}
	if m.replica.Record.Role.Kind == meta.Promoting {
		if m.replica, err = m.to.finishPromotion(ctx, &m.replica.Record); err != nil {
			return err
		}
	}
	home := &m.replica.Record
	if m.fenced > home.Role.Shared || lacks(home, &m.original.Record) {
		return stuckf("its copy was promoted instead; make this side a copy with 'btrlog mirror rejoin'")
	}
	copied, err := m.from.setRole(ctx, &m.original.Record, m.to.copyRole(home))
	if err == nil {
		m.original = copied
	}
	return err
}

// takeOver fences the copy, and begins its promotion if it ends where the original does.
func (m *move) takeOver(ctx context.Context) (meta.Log, error) {
	m.close(ctx)
	fenced, end, err := m.to.fence(ctx, &m.replica.Record)
	if err != nil {
		return fenced, err
	}
	if !m.hasEnded || end != m.fenced || fenced.Record.Role.Broken != "" {
		return fenced, fmt.Errorf("%w: the copy ends at LSN %d and the original at %d, or the copy is broken",
			btrlog.ErrUnavailable, end, m.fenced)
	}
	return m.to.beginPromotion(ctx, &fenced.Record, meta.Role{Shared: end, Next: end + 1})
}

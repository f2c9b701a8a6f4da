package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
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
	// displaces means that the copy of a deleted log has the name in the other cluster.
	displaces bool

	link     *link
	name     string
	view     view
	moved    bool // this call has changed a role
	mirrored bool // a mirror is believed to copy the log
	replaced bool // its seal is that of a promotion or a deletion, and no switch can take it back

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

func (m *move) original() *meta.LogRecord { return &m.view.original.Record }
func (m *move) replica() *meta.LogRecord  { return &m.view.replica.Record }

// check reads both records, and refuses a log that cannot move. It reports whether the copy still
// takes records, and changes nothing.
func (m *move) check(ctx context.Context) (flows bool, _ error) {
	was := m.view
	v, err := m.link.view(ctx, m.name)
	if err != nil {
		return false, err
	}
	m.view = *v
	known := was.original.Record.ID != 0
	from, to := m.original().Role, m.replica().Role
	hasMoved := m.replica().ID == m.original().ID && to.Term == from.Term && to.Kind != meta.Copy &&
		to.Kind != meta.Sealed

	switch {
	case m.original().ID == 0: // it was deleted meanwhile
		return false, nil
	case known && from.Term != was.original.Record.Role.Term && (m.hasEnded || from.Kind == meta.Writable):
		return false, stuckf("another command has moved it meanwhile")
	case known && m.link.isClosed(v) && !m.link.isClosed(&was):
		return false, stuckf("another command is taking the switch back")
	case from.Kind == meta.Copy:
		return false, nil
	case from.Kind == meta.Promoting:
		return false, m.link.stuckBy(pairs.Unfinished, v)
	case from.Kind == meta.Sealed && from.Cluster != m.link.to.id:
		return false, stuckf("it is moving to %s", from.Home)
	case m.link.isDeletedAtTarget(v):
		return false, m.link.stuckBy(pairs.HomeDeleted, v)
	case from.Kind == meta.Sealed && hasMoved:
		return false, nil
	case m.link.isClosed(v):
		return true, nil
	}
	cause := m.link.classify(unsealed(*v))
	if !cause.Flows() && cause != pairs.Differs {
		return false, m.link.stuckBy(cause, v)
	}
	return true, nil
}

// plan is check, with all else that would stop the move halfway.
func (m *move) plan(ctx context.Context) (Planned, error) {
	flows, err := m.check(ctx)
	cause := m.link.classify(&m.view)
	if m.displaces = causeOf(err) == pairs.NameOfOrphan; m.displaces {
		return m.planDisplacing(ctx)
	}
	if flows && !m.isPaused() {
		cause, _, err = m.link.examine(ctx, &m.view)
		if err == nil && (!cause.Flows() || cause == pairs.Incomplete) {
			err = m.link.stuckBy(cause, &m.view)
		}
	}
	p := planned(m.name, cause, ActionMove)
	if m.isPaused() {
		p.State = Moving
	}
	if err == nil && !flows && m.isPaused() {
		err = m.checkTakenOver(ctx)
		m.replaced = errors.Is(err, errPromotedInstead)
	}
	if causeOf(err) == pairs.HomeDeleted {
		m.replaced = true
		p.State = Stray
	}
	switch {
	case err == nil && m.original().ID == 0:
		return Planned{}, nil
	case err == nil && m.original().Role.Kind == meta.Copy && m.replica().ID != m.original().ID:
		// It is the copy of a deleted log, or of one in a third cluster.
		return Planned{}, nil
	case err == nil && m.original().Role.Kind == meta.Copy:
		p.State = Home
		p.Action = ActionNone
		return p, nil
	case err == nil:
		err = m.checkPermitted(ctx)
	}
	if err == nil && m.replica().ID == m.original().ID {
		p.Loss, err = m.waitingLoss(ctx)
	}
	if err != nil && !own.IsOutage(err) && !errors.Is(err, btrlog.ErrFenced) {
		p.refuse(err)
		return p, nil
	}
	return p, err
}

// planDisplacing is plan for a log whose name the copy of a deleted log has in the other cluster.
func (m *move) planDisplacing(ctx context.Context) (Planned, error) {
	p := planned(m.name, pairs.NameOfOrphan, ActionMove)
	p.Loss = "the last copy of the deleted log that had this name"
	err := m.link.checkRights(ctx, m.name, changesHome, changesHome|btrlog.RightCreate)
	if err != nil && !own.IsOutage(err) {
		p.refuse(err)
		return p, nil
	}
	return p, err
}

// deleteOrphan frees the name for such a log.
func (m *move) deleteOrphan(ctx context.Context) error {
	orphan, err := m.link.to.amendRole(ctx, m.replica(), func(role *meta.Role) { role.Orphan = true })
	if err == nil {
		err = m.link.deleteOrphan(ctx, &orphan.Record)
	}
	if isGone(err) { // the mirror's delay has just ended
		return nil
	}
	return err
}

// waitingLoss describes what the copy keeps only for the mirror's delay, or returns "". A switch
// removes that, because the former home could otherwise never be a whole copy.
func (m *move) waitingLoss(ctx context.Context) (string, error) {
	original, replica := m.original(), m.replica()
	var losses []string
	if replica.TrimBefore < original.TrimBefore {
		_, end, err := m.link.to.endOf(ctx, replica)
		if err != nil {
			return "", err
		}
		if pairs.LastRecord(replica, replica.TrimBefore, min(end, original.TrimBefore-1)) != 0 {
			losses = append(losses, fmt.Sprintf("the trim below LSN %d", original.TrimBefore))
		}
	}

	// The copy is listed first, or an object that has just arrived would seem to be deleted.
	in := foldersOf(original)
	has, err := m.link.to.objectsOf(ctx, original, in)
	if err == nil && len(has) > 0 {
		var atHome map[string]object
		atHome, err = m.link.from.objectsOf(ctx, original, in)
		maps.DeleteFunc(has, func(key string, _ object) bool { return atHome[key].key != "" })
	}
	maps.DeleteFunc(has, func(key string, _ object) bool { return objstore.IsLitter(key) })
	if len(has) > 0 {
		losses = append(losses, fmt.Sprintf("the deletion of objects (%d)", len(has)))
	}
	if err != nil || len(losses) == 0 {
		return "", err
	}
	return "the copy follows " + strings.Join(losses, " and ") + " at once", nil
}

var errWaitingLoss = stuckf("only its copy still has what was trimmed or deleted within the mirror's delay, and a " +
	"switch removes that; save what you need with 'btrlog log copy --accept-lag' there, and add --yes")

var errLastCopy = stuckf("the other cluster has the last copy of a deleted log of that name, and a switch removes " +
	"it; save what you need with 'btrlog log copy --accept-lag' there, and add --yes")

var errPromotedInstead = stuckf("its copy was promoted instead; make this side a copy with 'btrlog mirror rejoin'")

// checkTakenOver refuses a sealed log that has records which its new home lacks (MR8).
func (m *move) checkTakenOver(ctx context.Context) error {
	_, end, err := m.link.from.endOf(ctx, m.original())
	if err == nil && !m.isTakenOver(end) {
		return errPromotedInstead
	}
	return err
}

func (m *move) isTakenOver(end protocol.LSN) bool {
	return end <= m.replica().Role.Shared && !pairs.Lacks(m.replica(), m.original())
}

// checkPermitted finds the missing rights and the holds that would stop the move halfway.
func (m *move) checkPermitted(ctx context.Context) error {
	original, replica := m.original(), m.replica()
	there := changesHome
	if replica.ID == 0 {
		there |= btrlog.RightCreate
	}
	if err := m.link.checkRights(ctx, m.name, changesHome, there); err != nil {
		return err
	}
	if replica.Role.Kind != meta.Copy {
		return nil
	}

	// The copy follows its original's trims now. The original's own holds have allowed them.
	d := meta.Destruction{Act: meta.Trim, Name: replica.Name, ID: replica.ID, Kind: meta.MirrorKind(replica.Role.Term),
		Through: original.TrimBefore - 1, OwnHolds: mirroredHolds(replica)}
	_, err := d.DecideTrim(replica)
	return asClientError(err)
}

// open is check, and then prepares the copying.
func (m *move) open(ctx context.Context) error {
	m.close(ctx)
	m.flows = false
	flows, err := m.check(ctx)
	if !flows {
		return err
	}

	if m.link.isClosed(&m.view) { // a cancellation has died halfway, and a still higher term overrules it
		role := m.original().Role
		role.Term = m.replica().Role.Term + 1
		sealed, err := m.link.from.seal(ctx, m.original(), m.link.to, role)
		if err != nil {
			return err
		}
		m.view.original = sealed
	}

	if m.pair, err = m.link.openPair(ctx, &m.view); err != nil {
		return err
	}
	m.view.replica = m.pair.view.replica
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

func (m *move) isPaused() bool { return m.original().Role.Kind == meta.Sealed }

func (m *move) needs(other *move) bool {
	return refersTo(m.name, m.need, summarize(other.original()).info(other.name))
}

// seal ends the original's writer, and keeps others out.
func (m *move) seal(ctx context.Context) error {
	// The seal comes before the fence. Otherwise a standby could open the log in between, and
	// append behind the end that the fence has found.
	if role := m.original().Role; m.flows && role.Kind == meta.Writable {
		role.Term++
		sealed, err := m.link.from.seal(ctx, m.original(), m.link.to, role)
		if own.IsOutage(err) { // the write may have been applied
			m.original().Role.Kind = meta.Sealed
		}
		if err != nil {
			return err
		}
		m.view.original = sealed
		m.moved = true
	}
	if !m.isPaused() {
		return nil
	}

	// A log that an earlier call has sealed is fenced too, because that call may have died first.
	fenced, end, err := m.link.from.fence(ctx, m.original())
	if err != nil {
		return err
	}
	m.view.original = fenced
	m.fenced = end
	m.hasEnded = true

	if m.flows {
		m.pair.view.original = fenced
		m.pair.stale = true
	}
	return nil
}

func (m *move) look(ctx context.Context) (err error) {
	if m.flows {
		m.seen, err = m.upkeep.look(ctx, m.original(), m.replica())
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
	var hooks roundHooks
	if tail-m.pair.end > largeTransfer {
		hooks.transfers = transfers
	}
	if err := m.pair.copyThrough(ctx, tail, hooks); err != nil {
		return err
	}

	// The indexes follow the records that they name. A look serves only once, so that a failed
	// attempt is not repeated with indexes that are out of date.
	seen := m.seen
	m.seen = nil
	if err := m.upkeep.finish(ctx, seen); err != nil {
		return err
	}
	if why := seen.replica.Record.Role.Broken; why != "" {
		return m.link.stuckBy(pairs.OfBreakage(why), &m.view)
	}

	for m.pair.inherited != nil {
		if err := m.pair.compareInherited(ctx); err != nil {
			return err
		}
	}
	return nil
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
	end, err := own.SettledTail(ctx, m.link.to.asMirror(m.replica()), m.pair.target, settleAfter)
	m.pair.adopt(ctx, protocol.LSN(end))
	return err
}

// handOver makes the complete copy writable, and the original its copy.
func (m *move) handOver(ctx context.Context) (err error) {
	if !m.isPaused() {
		return nil
	}
	m.moved = true

	var equalAt time.Time // a time at which the new home had no record of its own yet
	if m.flows {
		equalAt = time.Now()
		promoting, err := m.takeOver(ctx)
		if err != nil {
			return err
		}
		m.view.replica = promoting
	}

	if m.replica().Role.Kind == meta.Promoting {
		if m.view.replica, err = m.link.to.finishPromotion(ctx, m.replica()); err != nil {
			return err
		}
	}

	home := m.replica()
	if !m.isTakenOver(m.fenced) {
		return errPromotedInstead
	}

	// The original becomes a copy last. A repeated switch passes over a copy, so it would make up
	// for no step that a crash had left undone.
	if !equalAt.IsZero() {
		_ = m.vouchForOriginal(ctx, equalAt) // without it, the lag is unknown until a mirror's first round
	}
	copied, err := m.link.from.setRole(ctx, m.original(), m.link.to.copyRole(home))
	if err == nil {
		m.view.original = copied
	}
	return err
}

// vouchForOriginal writes the note that makes the former home a proved copy from its first moment.
func (m *move) vouchForOriginal(ctx context.Context, equalAt time.Time) error {
	from, to := m.link.from, m.link.to
	home := m.replica()
	theirs, err := to.loadNote(ctx, home.ID)
	if err != nil {
		return err
	}
	old, err := from.loadNote(ctx, home.ID)
	if err != nil || old.Term >= home.Role.Term { // another command has finished the move
		return err
	}

	note, _ := pairs.Prove(
		pairs.Noted{Cluster: to.id, Log: home, Note: &theirs},
		pairs.Noted{Cluster: from.id, Log: m.original(), Note: &old}, m.fenced)
	if note.Doubt != (protocol.Range{}) {
		return nil // a mirror must compare those records first
	}
	note.Since = time.Now()
	note.End = m.fenced
	note.Covered = equalAt
	note.BySwitch = true
	_, err = from.storeNote(ctx, home.ID, note)
	return err
}

// takeOver fences the copy, and begins its promotion if it ends where the original does.
func (m *move) takeOver(ctx context.Context) (meta.Log, error) {
	if m.pair.view.note.Doubt != (protocol.Range{}) { // the pair was opened anew after the last pass
		if err := m.complete(ctx, nil); err != nil {
			return meta.Log{}, err
		}
	}
	if err := assert(m.pair.view.note.Doubt == protocol.Range{}, "MR16", m.replica()); err != nil {
		return meta.Log{}, err
	}

	// The copy's end counts only behind a fence, because a mirror may have it open too.
	m.close(ctx)
	fenced, end, err := m.link.to.fence(ctx, m.replica())
	if err != nil {
		return fenced, err
	}
	if !m.hasEnded || end != m.fenced || fenced.Record.Role.Broken != "" {
		return fenced, fmt.Errorf("%w: the copy ends at LSN %d and the original at %d, or the copy is broken",
			btrlog.ErrUnavailable, end, m.fenced)
	}

	role := meta.Role{Term: fenced.Record.Role.Term + 1, Shared: end, Next: end + 1}
	return m.link.to.beginPromotion(ctx, &fenced.Record, role)
}

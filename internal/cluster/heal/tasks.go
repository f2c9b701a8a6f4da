package heal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// tasksAtOnce bounds the moves in flight. Most of them only wait for a writer.
	tasksAtOnce = 128
	// firstRetry and lastRetry bound the wait after a failed move. A store that allows one write
	// per object and second keeps up with that.
	firstRetry = 2 * time.Second
	lastRetry  = time.Minute
	// openingFor is how long an unfinished open is expected to complete.
	openingFor = 30 * time.Second
)

// never is when a log that has nowhere to go is read again. A change of the nodes ends the wait,
// and so does a scan that finds the log changed.
var never = time.Unix(1<<40, 0)

// logState is what the healer needs from a log's metadata.
type logState struct {
	name string
	id   protocol.LogID
	goal placement.Goal
	placement.Layout
	epoch    protocol.Epoch
	opener   string
	resizing bool
	// unfinished means that the owner of the epoch has not installed it. byUser means that the
	// owner is not maintenance. recent means that, by the wall clocks, this open began within the
	// last hour.
	unfinished, byUser, recent bool
}

// task is a log that is in the wrong place, or may be. The leader's mu guards it.
type task struct {
	logState
	bytes     uint64
	empty     bool // a node has said that all records are archived
	urgency   int
	planned   *plannedMove
	unread    bool // it stems from a notice, and the log's metadata has not been read
	unusable  bool // the log's metadata is unusable, so it may name any node
	misplaced bool
	parked    bool   // no better place exists at present
	why       string // why the log has not moved; empty if nothing has failed
	failures  int
	tried     placement.Layout // the target of the latest attempt
	retryAt   time.Time
	running   bool
	again     bool              // examine the log once more after the running attempt
	ordered   protocol.Ensemble // the target of the latest order
	claimed   bool              // a writer has taken up that order
	epochAt   time.Time         // when the leader first saw the log's epoch
}

// opening reports whether an open of the log may be about to install any ensemble.
func (t *task) opening() bool { return t.unfinished && t.recent && time.Since(t.epochAt) < openingFor }

// plannedMove is a log's part of a rebalance. It is void if the log has moved since it was planned.
type plannedMove struct{ from, to placement.Layout }

// load reads the state of one log.
func (h *Healer) load(ctx context.Context, name string) (logState, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	log, err := h.index.Read(ctx, name)
	switch {
	case err != nil:
		return logState{}, err
	case log == nil:
		return logState{}, meta.ErrNotFound
	}
	return stateOf(log), log.Err()
}

func stateOf(log *index.Log) logState {
	return logState{
		name:       log.Name,
		id:         log.ID,
		goal:       log.Goal,
		Layout:     placement.Layout{Ensemble: log.Members(), Qw: log.Qw},
		epoch:      log.Epoch,
		opener:     log.Opener,
		resizing:   log.Resizing,
		unfinished: log.History.Last().Epoch != log.Epoch,
		byUser:     log.ByUser,
		recent:     time.Since(log.Updated()) < time.Hour,
	}
}

// update gives a task its log's current state. Callers hold mu.
func (l *leader) update(t *task, s logState) {
	if s.epoch != t.epoch || s.id != t.id {
		t.epochAt = time.Now()
	}
	l.noteRead(t)
	if t.logState, t.unusable = s, false; !s.unfinished && !t.running {
		t.ordered = nil
	}
	for _, m := range s.Ensemble {
		known := l.peerIndex(m.Incarnation) >= 0
		if _, noted := l.former[m.Incarnation]; !known && !noted {
			// Either the disk was replaced, or the node has only just joined. Wait in both cases.
			l.former[m.Incarnation], l.joined = m, true
			l.nodes = append(slices.Clip(l.nodes), placement.Node{Member: m, Condition: placement.Away})
		}
	}
	l.reconsider(t)
}

// reconsider schedules, parks or drops a task according to the current view. Callers hold mu.
func (l *leader) reconsider(t *task) {
	if t.unread || t.unusable {
		return
	}
	to, moves, problem := l.target(t)
	// Parking has replaced the backoff with a far longer wait, which must not outlast its reason.
	backsOff := t.failures > 0 && !t.parked
	t.misplaced, t.parked = moves || problem != "", !moves && problem != ""
	t.urgency = l.urgency(&t.logState)
	switch {
	case t.running:
	case moves && backsOff && to.Equal(t.tried): // the same move keeps its backoff
	case moves:
		t.why, t.retryAt = "", time.Time{}
	case t.opening():
		t.why, t.retryAt = problem, time.Now().Add(time.Second)
	case t.parked:
		t.why, t.retryAt = problem, never
	default:
		delete(l.tasks, t.name)
	}
}

// target returns where a log should be, and whether getting there takes an open. If it takes none,
// the last result says what is wrong with the log's place, if anything is. Callers hold mu.
func (l *leader) target(t *task) (to placement.Layout, moves bool, problem string) {
	to, moves, problem = l.place(t)
	if !moves && l.inDoubt(t) {
		return t.Layout, true, ""
	}
	return to, moves, problem
}

// place is like target, but considers only where the log is. Callers hold mu.
func (l *leader) place(t *task) (to placement.Layout, moves bool, problem string) {
	if len(t.Ensemble) == 0 {
		return to, false, "" // its first writer chooses
	}
	if p := t.planned; p != nil && t.Equal(p.from) && t.goal.N == len(p.to.Ensemble) {
		if l.possible(p) {
			return p.to, true, ""
		}
		l.drop(t, "a node is silent, full or out of service")
	}
	t.planned = nil
	unwanted, missed := l.unwanted(t), placement.Check(t.goal, t.Ensemble, t.Qw, l.nodes)
	if len(unwanted) == 0 && missed == nil && !t.resizing && !l.changedZone(t.Ensemble) {
		return t.Layout, false, ""
	}
	to = placement.Improve(t.id, t.goal, t.Layout, l.nodesFor(t.id))
	switch {
	case !to.Equal(t.Layout) || t.resizing && missed == nil:
		return to, true, ""
	case len(unwanted) == 0:
		return to, false, fmt.Sprintf("%v; no other nodes are available", missed)
	case slices.ContainsFunc(l.nodes[len(l.peers):], func(n placement.Node) bool { return n.Node == unwanted[0] }):
		return to, false, fmt.Sprintf("node %s has a new disk, and the old one may still return; "+
			"'btrlog cluster replace %[1]s %[1]s' ends the wait", unwanted[0])
	}
	return to, false, fmt.Sprintf("no active node can take the place of %s under %s; start one, or undrain one",
		strings.Trim(fmt.Sprint(unwanted), "[]"), t.goal)
}

// changedZone reports whether a member has restarted in another zone. Callers hold mu.
func (l *leader) changedZone(e protocol.Ensemble) bool {
	return slices.ContainsFunc(e, func(m protocol.Member) bool {
		i := l.peerIndex(m.Incarnation)
		return i >= 0 && l.peers[i].Zone != m.Zone
	})
}

// finish ends an attempt. An error makes the task wait before the next one.
func (l *leader) finish(t *task, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t.running, l.running = false, l.running-1
	if errors.Is(err, meta.ErrNotFound) && !t.again {
		l.noteRead(t)
	}
	switch {
	case t.again && (err == nil || errors.Is(err, meta.ErrNotFound)):
		t.again, t.retryAt = false, time.Time{}
	case errors.Is(err, meta.ErrNotFound):
		delete(l.tasks, t.name)
	case err != nil:
		t.why = err.Error()
		t.failures, t.retryAt = t.failures+1, time.Now().Add(min(firstRetry<<min(t.failures, 8), lastRetry))
		if t.planned != nil && t.failures >= maxPlannedFailures {
			l.drop(t, fmt.Sprintf("log %s failed to move %d times: %v", t.name, t.failures, err))
			l.reconsider(t)
		}
	default:
		t.failures, t.ordered = 0, nil
		l.reconsider(t)
	}
}

// examine makes the leader read a log's metadata soon.
func (l *leader) examine(name string) {
	const most = 10_000 // a client may name logs that do not exist
	l.mu.Lock()
	defer l.mu.Unlock()
	if t := l.tasks[name]; t != nil {
		t.again = t.running
		if t.failures == 0 {
			t.retryAt = time.Time{}
		}
	} else if l.unread < most {
		l.tasks[name] = &task{logState: logState{name: name}, unread: true}
		l.unread++
	}
	l.nudge()
}

// noteRead notes that a task's log is no longer unknown. Callers hold mu.
func (l *leader) noteRead(t *task) {
	if t.unread {
		t.unread, l.unread = false, l.unread-1
	}
}

package heal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// tasksAtOnce bounds the moves in flight. Most of them only wait for a writer.
	tasksAtOnce = 128
	// parkedFor is the interval at which a log that has nowhere to go is read again. A change of
	// the nodes ends the wait early.
	parkedFor = 10 * time.Minute
	// firstRetry and lastRetry bound the wait after a failed move. A store that allows one write
	// per object and second keeps up with that.
	firstRetry = 2 * time.Second
	lastRetry  = time.Minute
	// openingFor is how long an unfinished open is expected to complete.
	openingFor = 30 * time.Second
)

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
	planned   *plannedMove
	unread    bool // it stems from a notice, and the log's metadata has not been read
	unusable  bool // the log's metadata is damaged, so it may name any node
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
	log, err := h.catalog.Load(ctx, name)
	if err != nil {
		return logState{}, err
	}
	return h.stateOf(ctx, &log.Record)
}

func (h *Healer) stateOf(ctx context.Context, r *meta.LogRecord) (s logState, err error) {
	s = logState{
		name: r.Name, id: r.ID, goal: r.Goal(), epoch: r.Epoch, opener: r.LastUser().Opener,
		resizing: r.Wanted != placement.Goal{}, unfinished: r.History.Last().Epoch != r.Epoch,
		byUser: r.UserEpoch() == r.Epoch,
	}
	s.recent = time.Since(r.Updated) < time.Hour
	if s.Qw = r.Options.Qw; r.Ensemble != "" {
		s.Ensemble, err = h.catalog.LoadEnsemble(ctx, r.Ensemble)
	}
	return s, err
}

// eachLog visits all logs. A log whose metadata is unusable is visited with its name and the error.
func (h *Healer) eachLog(ctx context.Context, visit func(logState, error)) error {
	ctx, done := timelimit.WithoutProgress(ctx, storeTimeout, "the listing brought no log")
	defer done()
	for log, err := range h.catalog.Logs(ctx, "") {
		s := logState{name: log.Record.Name}
		if err == nil {
			s, err = h.stateOf(ctx, &log.Record)
		}
		if errors.Is(err, meta.ErrUnavailable) || err != nil && s.name == "" {
			return timelimit.Why(ctx, err)
		}
		resume := timelimit.Pause(ctx)
		visit(s, err)
		resume()
	}
	return nil
}

// scan finds the logs that need a task.
func (l *leader) scan(number int) {
	found := false
	err := l.eachLog(l.ctx, func(s logState, err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		t := cmp.Or(l.tasks[s.name], &task{logState: s, epochAt: time.Now()})
		switch {
		case t.running:
			t.again = true
		case err != nil:
			l.tasks[s.name], t.unusable, t.misplaced, t.parked = t, true, true, true
			t.why, t.retryAt = err.Error(), time.Now().Add(lastRetry)
		default:
			l.tasks[s.name] = t
			l.update(t, s)
		}
		found = found || t.misplaced
	})
	if err == nil && found {
		l.weigh()
	}
	if err != nil && l.ctx.Err() == nil {
		l.log.Repeat(slog.LevelWarn, "", "the healer cannot list the logs", "error", err)
		sleep(l.ctx, storeTimeout/2)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.scanning = false; err == nil {
		l.scanned, l.scanAt = number, time.Now()
	}
	l.nudge()
}

// weigh notes the size of each task's log.
func (l *leader) weigh() {
	usage := l.usage(l.ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.tasks {
		t.bytes = usage[t.id].Bytes
	}
}

// usage asks all nodes about their logs. For each log, the node that has the most records counts.
func (h *Healer) usage(ctx context.Context) map[protocol.LogID]Usage {
	all := map[protocol.LogID]Usage{}
	for _, logs := range h.usageByNode(ctx) {
		for id, u := range logs {
			if cmp.Or(cmp.Compare(u.Highest, all[id].Highest), cmp.Compare(u.Bytes, all[id].Bytes)) > 0 {
				all[id] = u
			}
		}
	}
	return all
}

// usageByNode asks all nodes about their logs. A node that does not answer reports none.
func (h *Healer) usageByNode(ctx context.Context) map[protocol.Incarnation]map[protocol.LogID]Usage {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	all := map[protocol.Incarnation]map[protocol.LogID]Usage{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, p := range h.host.Peers() {
		if !p.Answers {
			continue
		}
		wg.Go(func() {
			logs, _ := h.host.Usage(ctx, p.HTTP)
			mu.Lock()
			defer mu.Unlock()
			all[p.Incarnation] = logs
		})
	}
	wg.Wait()
	return all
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
		known := slices.ContainsFunc(l.peers, func(p Peer) bool { return p.Incarnation == m.Incarnation })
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
	switch {
	case t.running:
	case moves && backsOff && to.Equal(t.tried): // the same move keeps its backoff
	case moves:
		t.why, t.retryAt = "", time.Time{}
	case t.opening():
		t.why, t.retryAt = problem, time.Now().Add(time.Second)
	case t.parked:
		t.why, t.retryAt = problem, time.Now().Add(parkedFor)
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
	return slices.ContainsFunc(l.peers, func(p Peer) bool {
		i := e.Index(p.Incarnation)
		return i >= 0 && e[i].Zone != p.Zone
	})
}

// dispatch starts a scan and the tasks that are due. It reports whether any task is running.
func (l *leader) dispatch() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	since := time.Since(l.scanAt)
	// While a node was silent, a writer may have left it, and died before it could tell the healer.
	soon := l.returned && since > l.cfg.term()
	// Clients may put new logs on a disk that hangs, and no notice tells of that.
	stalled := slices.ContainsFunc(l.peers, func(p Peer) bool { return l.cfg.stalledTooLong(&p) })
	soon = soon || stalled && since > max(l.cfg.ReplaceAfter, l.cfg.term())
	if l.scanned == l.wantedScan && (soon || since > scanEvery) {
		l.wantedScan, l.returned = l.wantedScan+1, false
	}
	if number := l.wantedScan; l.scanned < number && !l.scanning && len(l.peers) > 0 {
		l.scanning = true
		l.work.Go(func() { l.scan(number) })
	}
	if l.waiting != "" || l.running == tasksAtOnce {
		return l.running > 0
	}
	// Logs that have lost a copy go first.
	var due [2][]*task
	now := time.Now()
	for _, t := range l.tasks {
		if t.running || t.retryAt.After(now) {
			continue
		}
		if i := l.urgency(t); len(due[i]) < tasksAtOnce {
			due[i] = append(due[i], t)
		}
	}
	all := slices.Concat(due[:]...)
	for _, t := range all[:min(len(all), tasksAtOnce-l.running)] {
		t.running, l.running = true, l.running+1
		l.work.Go(func() { l.finish(t, l.attempt(t)) })
	}
	return l.running > 0
}

// urgency returns 0 for a log that lacks a copy, and 1 for any other. Callers hold mu.
func (l *leader) urgency(t *task) int {
	living := 0
	for _, n := range l.nodesFor(t.id) {
		if n.Condition < placement.Dead && t.Ensemble.Index(n.Incarnation) >= 0 {
			living++
		}
	}
	if living < t.goal.N {
		return 0
	}
	return 1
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
		l.tasks[name], l.unread = &task{logState: logState{name: name}, unread: true}, l.unread+1
	}
	l.nudge()
}

// noteRead notes that a task's log is no longer unknown. Callers hold mu.
func (l *leader) noteRead(t *task) {
	if t.unread {
		t.unread, l.unread = false, l.unread-1
	}
}

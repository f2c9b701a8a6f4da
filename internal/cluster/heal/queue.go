package heal

import (
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A node may leave a hundred thousand tasks behind. The leader's loop cannot visit them all at
// every turn, so it reconsiders them in portions, and keeps what it has derived from them for a
// while.

const (
	// tasksPerTurn is the number of tasks that the leader visits without a pause.
	tasksPerTurn = 1000
	// restPerTask is how long the result of visiting more tasks than that is kept, for each task.
	restPerTask = 10 * time.Microsecond
)

// rest returns until when a result that took a visit to every task is good. Callers hold mu.
func (l *leader) rest() time.Time {
	if len(l.tasks) <= tasksPerTurn {
		return time.Time{}
	}
	return time.Now().Add(time.Duration(len(l.tasks)) * restPerTask)
}

// Urgencies begin at zero, with the logs that have lost a copy and accept no appends. Each node of
// margin adds one.
const (
	// notLacking is the urgency of a log that has all its copies.
	notLacking = protocol.MaxEnsemble + 1
	// leastUrgent is that of a log whose move has failed or is sure to. There may be so many that
	// the others would never get their turn.
	leastUrgent = notLacking + 1
)

// urgencyOf returns the urgency of a log that has lost copies.
func urgencyOf(living, members, qw int) int {
	if living <= members-qw {
		return leastUrgent // no open can succeed
	}
	return min(max(living-qw+1, 0), notLacking)
}

// urgency returns the urgency of a log's move. Callers hold mu.
func (l *leader) urgency(s *logState) int {
	living := 0
	for _, n := range l.nodesFor(s.id) {
		if n.Condition < placement.Dead && s.Ensemble.Index(n.Incarnation) >= 0 {
			living++
		}
	}
	if living >= s.goal.N || len(s.Ensemble) == 0 {
		return notLacking
	}
	return urgencyOf(living, len(s.Ensemble), s.Qw)
}

// reconsiderAll makes every task due for another look. Callers hold mu.
func (l *leader) reconsiderAll() { l.outdated = slices.Collect(maps.Values(l.tasks)) }

// reconsiderSome takes that look at the next tasks. Callers hold mu.
func (l *leader) reconsiderSome() {
	some := min(len(l.outdated), tasksPerTurn)
	for _, t := range l.outdated[:some] {
		if l.tasks[t.name] == t {
			l.reconsider(t)
		}
	}
	if l.outdated = l.outdated[some:]; len(l.outdated) == 0 {
		l.outdated = nil
	}
}

func (t *task) isDue(now time.Time) bool {
	return !t.running && t.retryAt != never && !t.retryAt.After(now)
}

// sortQueue fills the queue with the most urgent of the tasks that are due. Among equals, those
// with unarchived records come first. Callers hold mu.
func (l *leader) sortQueue(now time.Time) {
	var due [2 * (leastUrgent + 1)][]*task
	for _, t := range l.tasks {
		if !t.isDue(now) {
			continue
		}
		place := 2 * t.urgency
		if t.failures > 0 {
			place = 2 * leastUrgent
		}
		if t.bytes == 0 {
			place++
		}
		if len(due[place]) < tasksPerTurn {
			due[place] = append(due[place], t)
		}
	}
	l.queue = slices.Concat(due[:]...)
	l.queueUntil = l.rest()
}

// dispatch starts a scan and the tasks that are due. It reports whether there is work under way.
func (l *leader) dispatch() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.startScan()
	now := time.Now()
	if l.waiting == "" && l.running < tasksAtOnce && now.After(l.queueUntil) {
		l.sortQueue(now)
	}
	for l.waiting == "" && l.running < tasksAtOnce && len(l.queue) > 0 {
		t := l.queue[0]
		l.queue = l.queue[1:]
		if l.tasks[t.name] != t || !t.isDue(now) {
			continue
		}
		t.running = true
		l.running++
		l.work.Go(func() { l.finish(t, l.attempt(t)) })
	}
	return l.running > 0 || len(l.outdated) > 0
}

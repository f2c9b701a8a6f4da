package mirror

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// table is what a leader knows about the logs. It only schedules work and measures the lag. Every
// change of a copy rests on records that were read for it. It sends no request.
type table struct {
	// spawn starts the worker of a log, which calls checked once it has only a wait before it.
	spawn  func(log *busyLog, checked func())
	queued chan struct{} // wakes the dispatcher

	// mu guards the rest, and all entries and busy logs. Only this file and busy.go take it.
	mu   sync.Mutex
	logs map[string]*entry
	busy map[*entry]*busyLog
	// queue has the busy logs that no node has reported, and that wait for their turn.
	queue []*entry
	// changed is closed and replaced when a waiter may be able to go on.
	changed chan struct{}

	coverage coverage
	followed int  // the entries with that flag
	scanned  bool // the source's logs have been listed once
	// earlier is the report of the previous leader, until the first scan has used it.
	earlier *meta.MirrorReport
}

func newTable() *table {
	return &table{
		queued:   make(chan struct{}, 1),
		logs:     map[string]*entry{},
		busy:     map[*entry]*busyLog{},
		changed:  make(chan struct{}),
		coverage: newCoverage(),
	}
}

// locked calls a function that may read and change the table, and must not wait.
func (t *table) locked(use func(*table)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	use(t)
}

// until waits for a condition, which it tests under the mutex.
func (t *table) until(ctx context.Context, holds func(*table) bool) error {
	for {
		// The condition and the channel are read under one lock, so no change falls between them.
		t.mu.Lock()
		done := holds(t)
		changed := t.changed
		t.mu.Unlock()
		if done {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (t *table) names() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.logs))
}

// namesAtSource leaves out the logs that the source lacks or has deleted.
func (t *table) namesAtSource() (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, e := range t.logs {
		if e.summary.id != 0 {
			names = append(names, name)
		}
	}
	return names
}

func (t *table) size() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.logs)
}

func (t *table) isScanned() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.scanned
}

func (t *table) awaitsOperator() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range t.busy {
		if b.progress.halted != "" {
			return true
		}
	}
	return false
}

// noteActivity takes a node's reply to a poll that was sent at the given time.
func (t *table) noteActivity(node protocol.NodeID, sent time.Time, activity btrlog.Activity, chosen func() *reach) {
	t.mu.Lock()
	defer t.mu.Unlock()

	// The logs come first, so that they keep the time that was covered without this report.
	for _, name := range activity.Logs {
		if chosen().has(name) {
			_, opened := slices.BinarySearch(activity.Opened, name)
			t.noteUse(t.entryOf(name), opened)
		}
	}

	now := time.Now()
	t.coverage.report(node, sent, now, activity.Complete)
	for _, blind := range t.coverage.advance(now) {
		// The logs are queued before the gap is passed over, so that they keep the time from before
		// it.
		for _, e := range t.logs {
			if e.nodes == blind {
				t.enqueue(e)
			}
		}
		blind.resume(now)
	}
	t.announce()
}

// noteTaken gives logs a round that the mirror has not watched so far. Nothing is known of their
// copies, whatever the nodes have reported.
func (t *table) noteTaken(names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, name := range names {
		t.enqueue(t.entryOf(name)).progress.fellBehind(time.Time{})
	}
}

// noteListedCopy takes a line of the target's listing.
func (t *table) noteListedCopy(listed meta.Listed) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.entryOf(listed.Name); e.replica != listed.Version {
		e.replica = listed.Version
		t.enqueue(e).progress.scanFoundChangedCopy()
	}
}

// noteListedOriginal takes a line of the source's listing, which began at the given time. It
// returns the log's entry if its record must be read, or else nil.
//
// A log with memory durability gets a round once it has had none for the time quiet, because either
// side may have lost records without a word.
func (t *table) noteListedOriginal(listed meta.Listed, began time.Time, quiet time.Duration) *entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entryOf(listed.Name)
	if e.original != listed.Version || listed.Version == 0 {
		return e
	}
	if !e.readAt.Before(began) {
		return nil
	}

	e.readAt = began
	b := t.busy[e]
	if e.followed && e.summary.memory && (b == nil || time.Since(b.progress.round.began) > quiet) {
		t.enqueue(e)
	}
	return nil
}

// noteChangedOriginal has a log checked whose record has changed, if that concerns the mirror.
func (t *table) noteChangedOriginal(e *entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.followed || e.replica != 0 {
		t.enqueue(e)
	}
}

// noteUnusableOriginal gives a log a round, which reports its problem.
func (t *table) noteUnusableOriginal(e *entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.follow(e, true)
	t.enqueue(e)
}

// noteOriginal notes what the original's record says. The members are those of its ensemble.
func (t *table) noteOriginal(e *entry, original *meta.Log, members protocol.Ensemble, readAt time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.announce()
	if readAt.Before(e.readAt) {
		return
	}
	r := &original.Record
	e.original = meta.VersionOf(original.ETag)
	e.readAt = readAt
	e.summary = summarize(r)
	isHome := r.Role.Kind == meta.Writable || r.Role.Kind == meta.Sealed && e.followed
	t.follow(e, r.ID != 0 && r.Mark.Kind != Kind && isHome)

	// The join comes first. An ensemble that lost its last log would be made anew, and would forget
	// how far the reports cover it.
	nodes := t.coverage.join(r, members, readAt)
	t.coverage.leave(e.nodes)
	e.nodes = nodes
}

// noteScanned follows a whole listing of the source.
func (t *table) noteScanned() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.scanned = true
	t.earlier = nil
	t.announce()
}

// startNext returns false if no log waits. Otherwise done is called after that log's check.
func (t *table) startNext(done func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.queue) > 0 {
		b := t.busy[t.queue[0]]
		t.queue = t.queue[1:]
		if b != nil && b.progress.stage == queued {
			b.progress.workerStarted()
			t.spawn(b, sync.OnceFunc(done))
			return true
		}
	}
	t.queue = nil
	return false
}

// Callers of the methods below hold the mutex.

func (t *table) announce() {
	close(t.changed)
	t.changed = make(chan struct{})
}

func (t *table) entryOf(name string) *entry {
	if t.logs[name] == nil {
		t.logs[name] = &entry{name: name}
	}
	return t.logs[name]
}

// covered returns a time before which the original has no commit that the copy lacks. For a log at
// rest, that is how far the nodes have reported.
func (t *table) covered(e *entry) time.Time {
	switch b := t.busy[e]; {
	case b != nil && b.progress.lag != caughtUp:
		return b.progress.covered
	case !t.scanned:
		return recalled(t.earlier, e.name)
	case e.nodes != nil:
		return e.nodes.covered
	}
	return t.coverage.all()
}

// rouse makes a log busy, and wakes its worker. The transition learns how far the log was covered
// before, because from then on that time stands still.
func (t *table) rouse(e *entry, transition func(p *progress, covered time.Time)) *busyLog {
	if t.busy[e] == nil {
		t.busy[e] = newBusyLog(t, e)
	}
	b := t.busy[e]
	transition(&b.progress, t.covered(e))
	signal(b.wake)
	return b
}

func (t *table) noteUse(e *entry, opened bool) {
	// A copy that another mirror writes is of interest only when it may have been promoted.
	if !e.followed && e.summary.id != 0 && !opened {
		return
	}
	b := t.rouse(e, (*progress).nodeReportedUse)
	if opened { // a command may have ended its problem
		b.progress.nodeReportedOpen()
		signal(b.hurry)
	}
	t.start(b)
}

// enqueue asks for a round that may wait behind those of the logs in use.
func (t *table) enqueue(e *entry) *busyLog {
	if t.busy[e] == nil {
		t.queue = append(t.queue, e)
		signal(t.queued)
	}
	b := t.rouse(e, (*progress).scanFoundChange)
	signal(b.hurry) // a new record may have ended its problem
	return b
}

// start gives a busy log its worker at once, if it has none.
func (t *table) start(b *busyLog) {
	if b.progress.stage == queued {
		b.progress.workerStarted()
		t.spawn(b, func() {})
	}
}

func (t *table) follow(e *entry, followed bool) {
	switch {
	case followed && !e.followed:
		t.followed++
	case e.followed && !followed:
		t.followed--
	}
	e.followed = followed
}

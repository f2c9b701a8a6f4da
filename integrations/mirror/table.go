package mirror

import (
	"time"
	"unique"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
)

// table is what a leader knows about the logs. It only schedules work and measures the lag. Every
// change of a copy rests on records that were read for it. The leader's mutex guards it all.
type table struct {
	logs map[string]*entry
	busy map[*entry]*work // the logs that are not at rest
	// queue has the busy logs that no node has reported, and that wait for their turn.
	queue  []*entry
	queued chan struct{} // wakes the dispatcher
	// changed is closed and replaced when a waiter may be able to go on.
	changed chan struct{}

	coverage coverage
	followed int  // the entries with that flag
	scanned  bool // the source's logs have been listed once
	// earlier is the report of the previous leader, until the first scan has used it.
	earlier *meta.MirrorReport
}

// entry is all that a log at rest costs.
type entry struct {
	name string
	// The versions of the two records that were handled last. Zero means that there is none.
	original, replica meta.Version
	// These describe the original, as of readAt.
	summary summary
	nodes   *ensemble
	readAt  time.Time
	// followed means that the log's home is the source, so it should have a copy.
	followed bool
	// fenced is the last seal after which the log's writer was ended, or nil. Only the log's worker
	// uses it. It must outlast that worker, because a fence is an open, which wakes the next one.
	fenced *sealID
}

// sealID tells one seal of a log from all others.
type sealID struct {
	in   *side
	log  protocol.LogID
	term uint64
}

// work is the state of a log that is not at rest.
type work struct {
	// behind means that the copy may lack records. It has all that was committed before covered,
	// which is zero if nothing is known.
	behind  bool
	covered time.Time
	again   bool // the log was used after the present round had begun
	// replicaChanged means that the copy's record has changed since the last round began.
	replicaChanged bool
	// rescanned means that only a scan has asked for the next round.
	rescanned bool
	// opened means that a writer has opened the original since the last round that has succeeded.
	opened bool

	// The copy with the id endOf had the LSN end after its last round, and lacked that many records
	// when its original was last seen.
	endOf   protocol.LogID
	end     protocol.LSN
	records uint64

	started bool          // a goroutine tends the log
	wake    chan struct{} // ends its pause
	hurry   chan struct{} // ends its pause even if the interval is not over
	upkeep  chan struct{} // ends the pause of its upkeep

	problem error // of the last round
	trouble error // of the last upkeep
	// halted is the state in which the last verdict has let no record flow, or "". It outlasts an
	// outage, in which the mirror cannot look.
	halted    pairs.Cause
	broken    meta.Breakage
	dependent bool // its records need other logs

	used              bool      // a node has reported the log, or its record has changed, since the last upkeep
	began             time.Time // when the last round began
	rounded           time.Time // when the last one began that has completed the copy
	rounds, completed int       // how many have begun, and the number of that last one
	keptUp            time.Time // when the last upkeep that has succeeded began
}

func newTable() table {
	return table{
		logs:     map[string]*entry{},
		busy:     map[*entry]*work{},
		queued:   make(chan struct{}, 1),
		changed:  make(chan struct{}),
		coverage: newCoverage(),
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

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

// coveredAtRest returns the time before which a log has no commit that the nodes have not reported.
func (t *table) coveredAtRest(e *entry) time.Time {
	if !t.scanned {
		return recalled(t.earlier, e.name)
	}
	if e.nodes != nil {
		return e.nodes.covered
	}
	return t.coverage.all()
}

// covered returns a time before which the original has no commit that the copy lacks.
func (t *table) covered(e *entry) time.Time {
	if w := t.busy[e]; w != nil && w.behind {
		return w.covered
	}
	return t.coveredAtRest(e)
}

// touch notes that a log needs a round.
func (t *table) touch(e *entry) *work {
	w := t.busy[e]
	if w == nil {
		w = &work{wake: make(chan struct{}, 1), hurry: make(chan struct{}, 1), upkeep: make(chan struct{}, 1)}
		t.busy[e] = w
	}

	// The time is taken before the log counts as behind, because from then on it stands still.
	w.covered = t.covered(e)
	w.behind = true
	w.again = true
	w.rescanned = false
	signal(w.wake)
	return w
}

// enqueue is touch for a log that may wait behind those that are in use.
func (t *table) enqueue(e *entry) {
	before, waiting := t.busy[e]
	// A round that a node's report has asked for must not be put back.
	urgent := waiting && before.again && !before.rescanned
	w := t.touch(e)
	w.rescanned = w.started && !urgent
	w.used = w.used || w.started
	if !waiting {
		t.queue = append(t.queue, e)
		signal(t.queued)
	}
	signal(w.hurry) // a new record may have ended its problem
}

// describe notes what the original's record says. The members are those of its ensemble.
func (t *table) describe(e *entry, original *meta.Log, members protocol.Ensemble, readAt time.Time) {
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

func (t *table) follow(e *entry, followed bool) {
	switch {
	case followed && !e.followed:
		t.followed++
	case e.followed && !followed:
		t.followed--
	}
	e.followed = followed
}

// summary is what own.Need.Match may know about a log.
type summary struct {
	id     protocol.LogID
	kind   string
	holds  []string
	memory bool // a power failure may take its last records, and no node reports that
}

func summarize(r *meta.LogRecord) summary {
	s := summary{id: r.ID, kind: unique.Make(r.Mark.Kind).Value(), memory: r.Options.Durability == meta.Memory}
	for _, h := range r.Holds {
		s.holds = append(s.holds, h.Name)
	}
	return s
}

func (s summary) info(name string) btrlog.LogInfo {
	info := btrlog.LogInfo{Name: name, ID: btrlog.LogID(s.id), Mark: btrlog.Mark{Kind: s.kind}}
	for _, hold := range s.holds {
		info.Holds = append(info.Holds, btrlog.Hold{Name: hold})
	}
	return info
}

func (e *entry) info() btrlog.LogInfo { return e.summary.info(e.name) }

package coordinator

import (
	"cmp"
	"maps"
	"slices"

	"github.com/btrlog/btrlog/integrations/kafka/internal/txn"
)

// evidence is what is left of the transactions after a loss.
type evidence struct {
	entries map[string]*Entry
	hasGap  bool  // in the coordinator's own log
	settled int64 // the commit after which the surveys have traces
	latest  int64 // header.Settled
	surveys map[txn.Place]txn.Survey

	// The rest sums up the commits in the coordinator's log, which may be too large for memory.
	commits map[int64]txn.Decision // by serial
	offsets map[position]txn.Redo  // the latest, for the shards that have a gap
	torn    []damage
}

type position struct {
	shard, partition txn.Place
	group            string
}

func (ev *evidence) hasGapAt(p txn.Place) bool { return ev.surveys[p].Gap != txn.Gap{} }

// verdict is what a recovery must do.
type verdict struct {
	tasks   map[txn.Place]*task
	damages []damage
	highest int64 // of all serials and commits
}

type task struct {
	marks  []txn.Decision
	repair txn.Repair
}

// damage is a commit that has not survived whole.
type damage struct {
	name       string // empty if that is lost too
	decision   txn.Decision
	left, lost []txn.Place
	isRevoked  bool
	// isUncertain means that the missing records may only have been compacted or deleted.
	isUncertain bool
}

// transaction is all that the participants have left of one transaction.
type transaction struct {
	decision txn.Decision // from a marker, if there is one
	traces   map[txn.Place]txn.Trace
}

// judge applies these rules, and changes nothing:
//
//   - A decision in the coordinator's log stands. A mirror copies it only after its records, so
//     only a restore can have lost one of those. That is reported.
//   - A commit that only its markers know stands if all its parts are there. Otherwise it is taken
//     back, and so are its producer's later ones, which may build on it.
//   - Any other open transaction is aborted, unless its producer can still end it.
func (ev *evidence) judge() *verdict {
	v := &verdict{tasks: map[txn.Place]*task{}, damages: slices.Clone(ev.torn)}
	for p := range ev.surveys {
		v.tasks[p] = new(task)
	}
	for at, redo := range ev.offsets {
		repair := &v.tasks[at.shard].repair
		repair.Redo = append(repair.Redo, redo)
	}

	nameOf := map[int64]string{}
	isLive := map[int64]bool{}
	for name, e := range ev.entries {
		nameOf[e.Producer.ID] = name
		isLive[e.Decision.Serial] = e.isActive() && !ev.hasGap
	}
	isBroken := map[int64]bool{} // by producer
	for _, tx := range ev.transactions() {
		d := tx.decision
		v.highest = max(v.highest, d.Serial, d.Commit)
		if known, isKnown := ev.commits[d.Serial]; isKnown {
			v.end(tx, known)
			continue
		}
		if !d.Commits() {
			if !isLive[d.Serial] {
				v.abort(tx)
			}
			continue
		}

		found := ev.examine(tx)
		harm := damage{name: nameOf[d.Producer.ID], decision: d, left: slices.Collect(maps.Keys(tx.traces))}
		harm.isUncertain = found.mayBeFolded

		// A commit with a missing part is not atomic. A whole one may build on an earlier commit of
		// its producer that is taken back.
		shouldRevoke := !found.isWhole || isBroken[d.Producer.ID]
		// What an earlier recovery has begun to take back must not stand in the other places.
		harm.isRevoked = found.wasRevoked || shouldRevoke && found.isRevocable()
		if harm.isRevoked {
			isBroken[d.Producer.ID] = true
			v.abort(tx)
		} else {
			v.end(tx, d)
		}
		if harm.isRevoked || !found.isWhole {
			v.damages = append(v.damages, harm)
		}
	}
	return v
}

// addCommit takes the next decision from the coordinator's log, once the surveys are complete.
func (ev *evidence) addCommit(name string, e *Entry) {
	if ev.commits[e.Decision.Serial].Commits() { // a sweep has written it again
		return
	}
	ev.commits[e.Decision.Serial] = e.Decision

	harm := damage{name: name, decision: e.Decision}
	for i, share := range e.Shares {
		p := e.Places[i]
		// A promoted copy of this log may have a decision that a restore took from its original.
		// The copy of a partition may still have followed the recovery from that restore.
		survey := ev.surveys[p]
		isInGap := survey.Gap.From < share.End && share.End <= survey.Gap.End
		if isInGap || survey.HasUndone(e.Decision) {
			harm.lost = append(harm.lost, p)
		} else {
			harm.left = append(harm.left, p)
		}
		if ev.hasGapAt(p) {
			for _, o := range share.Offsets {
				at := position{shard: p, partition: o.Partition, group: o.Group}
				ev.offsets[at] = txn.Redo{Offset: o, Commit: e.Decision.Commit}
			}
		}
	}
	if len(harm.lost) > 0 {
		ev.torn = append(ev.torn, harm)
	}
}

// transactions returns the transactions of the surveys, in the order in which they began.
func (ev *evidence) transactions() []*transaction {
	bySerial := map[int64]*transaction{}
	for p, survey := range ev.surveys {
		for _, t := range survey.Traces {
			tx := bySerial[t.Decision.Serial]
			if tx == nil {
				tx = &transaction{decision: t.Decision, traces: map[txn.Place]txn.Trace{}}
				bySerial[t.Decision.Serial] = tx
			}
			tx.traces[p] = t
			if !t.Open {
				tx.decision = t.Decision
			}
		}
	}
	return slices.SortedFunc(maps.Values(bySerial), func(a, b *transaction) int {
		return cmp.Compare(a.decision.Serial, b.decision.Serial)
	})
}

// finding is the condition of a commit whose decision is lost.
type finding struct {
	isWhole     bool // all its records and offsets are there
	isFixed     bool // a part has taken an effect that cannot be undone
	mayBeFolded bool // the missing records may have taken effect without leaving a trace
	wasRevoked  bool // an earlier recovery has taken a part back
}

// isRevocable reports whether all parts of the commit can be taken back. Taking back only some
// would tear a commit that may be whole.
func (f finding) isRevocable() bool {
	// Records that were compacted or deleted look like lost ones, but consumers may have read them.
	mayHaveHiddenPart := !f.isWhole && f.mayBeFolded
	return !f.isFixed && !mayHaveHiddenPart
}

func (ev *evidence) examine(tx *transaction) (f finding) {
	d := tx.decision
	records := int64(0)
	for _, t := range tx.traces {
		records += t.Records
		f.isFixed = f.isFixed || t.Fixed
		f.wasRevoked = f.wasRevoked || t.Revoked
	}
	lacksRecords := records < d.Records

	lacksOffsets := false
	for p, survey := range ev.surveys {
		isPast := survey.Folded >= d.Commit
		t, hasTrace := tx.traces[p]
		switch {
		case !p.IsShard():
			f.mayBeFolded = f.mayBeFolded || lacksRecords && isPast && !hasTrace
		case d.Shards&(1<<p.Index) == 0:
		case isPast: // the offsets were stored before the decision, and so before any later commit
			f.isFixed = f.isFixed || !t.Open
		case !hasTrace || ev.hasGapAt(p):
			lacksOffsets = true
		}
	}
	f.isWhole = !lacksRecords && !lacksOffsets
	return f
}

// end gives a transaction the markers that it lacks.
func (v *verdict) end(tx *transaction, d txn.Decision) {
	for p, t := range tx.traces {
		if t.Open {
			v.tasks[p].marks = append(v.tasks[p].marks, d)
		}
	}
}

// abort also takes back the markers of a commit.
func (v *verdict) abort(tx *transaction) {
	for p, t := range tx.traces {
		task := v.tasks[p]
		switch {
		case t.Open:
			task.marks = append(task.marks, t.Decision)
			if t.Records > 0 {
				task.repair.Abandon = append(task.repair.Abandon, t.Decision)
			}
		case !t.Revoked && !t.Fixed && t.Records > 0:
			task.repair.Revoke = append(task.repair.Revoke, t)
		}
	}
}

package node

import (
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
)

// workReport is a message from a background task or an HTTP handler to a shard. Appends never
// travel this way. The kinds found, gathering, repairResult and silenceQuery are declared beside
// their senders, and the others in this file.
type workReport interface {
	// apply adds the report to the shard's batch. It runs on the shard's thread.
	apply(t *thread, now protocol.Time)
}

// ownerReport is a report for whichever shard owns a log when the report is processed. Any other
// report answers something that one shard has begun, and stays with that shard.
type ownerReport interface {
	workReport
	about() protocol.LogID
}

// notify sends a report to the thread.
func (t *thread) notify(r workReport) {
	t.inbox.report(r)
	t.socket.Wake()
}

// reported processes a report from the inbox.
func (t *thread) reported(now protocol.Time, r workReport) {
	if forOwner, ok := r.(ownerReport); ok && t.passReport(forOwner) {
		return
	}
	r.apply(t, now)
}

// passReport keeps a report about a log from a shard that does not own the log. The shard would
// ignore most kinds, but would restore the log from its metadata as if it had lost it (D5).
func (t *thread) passReport(r ownerReport) (passed bool) {
	log := r.about()
	switch r.(type) {
	case *repairResult, recordsReplaced:
		if t.handovers.postpone(log, r) {
			return true
		}
	}
	owner := t.node.threads[t.node.owner(log)]
	if owner == t {
		return false
	}
	if _, counted := r.(*silenceQuery); counted {
		t.hearing.queries.Add(-1)
		owner.hearing.queries.Add(1)
	}
	owner.notify(r)
	return true
}

// jobEnded is the outcome of one job of the shard's planner.
type jobEnded archiver.Report

func (r jobEnded) apply(t *thread, now protocol.Time) { t.plan.Reported(now, archiver.Report(r)) }

// packEnded holds a portion of the outcomes of a round of packing.
type packEnded struct {
	reports []archiver.Report
	taken   chan struct{} // closed once the shard has processed them
}

func (r packEnded) apply(t *thread, now protocol.Time) {
	for _, outcome := range r.reports {
		t.plan.Reported(now, outcome)
	}
	close(r.taken)
}

// tailWanted asks that the tail of a log be archived now.
type tailWanted struct{ log protocol.LogID }

func (r tailWanted) about() protocol.LogID { return r.log }

func (r tailWanted) apply(t *thread, _ protocol.Time) {
	t.plan.ArchiveTail(r.log, t.core.Machine().Highest(r.log))
}

// logOvertaken says that other nodes have archived a log up to an LSN.
type logOvertaken struct {
	log      protocol.LogID
	archived protocol.LSN
}

func (r logOvertaken) about() protocol.LogID { return r.log }

func (r logOvertaken) apply(t *thread, _ protocol.Time) {
	t.core.Machine().Overtaken(r.log, r.archived)
}

// logDeleted says that a log is deleted.
type logDeleted struct{ log protocol.LogID }

func (r logDeleted) about() protocol.LogID { return r.log }

func (r logDeleted) apply(t *thread, _ protocol.Time) {
	t.core.Deleted(r.log)
	t.dropHeard(r.log)
}

// logForgettable says that the shard may forget a log for which it has promised the given epoch.
type logForgettable struct {
	log      protocol.LogID
	promised protocol.Epoch
}

func (r logForgettable) about() protocol.LogID { return r.log }

func (r logForgettable) apply(t *thread, _ protocol.Time) {
	if t.gate.Holds(r.log) {
		return // a later round of collection reports it again
	}
	t.core.Forget(r.log, r.promised)
	t.dropHeard(r.log)
}

// logLeft holds an installed epoch whose ensemble does not include this node.
type logLeft struct {
	log       protocol.LogID
	installed *protocol.Activate
}

func (r logLeft) about() protocol.LogID { return r.log }

func (r logLeft) apply(t *thread, _ protocol.Time) { t.leaveLog(r.installed) }

// flushAgeRead holds the flush age from a log's metadata.
type flushAgeRead struct {
	log protocol.LogID
	ms  uint32
}

func (r flushAgeRead) about() protocol.LogID { return r.log }

func (r flushAgeRead) apply(t *thread, _ protocol.Time) { t.core.SetFlushAge(r.log, r.ms) }

// epochMissed holds metadata whose installed epoch this member may not have activated.
type epochMissed struct {
	log      protocol.LogID
	recorded *protocol.Recorded
}

func (r epochMissed) about() protocol.LogID { return r.log }

func (r epochMissed) apply(t *thread, _ protocol.Time) {
	t.core.Contest(r.recorded.Installed)
	if r.recorded.Installed.Settings.Memory {
		t.core.Concede(r.recorded) // the other nodes sync only for their own epoch (A9)
	}
}

// recordsReplaced holds the metadata of a log that has replaced records of this node.
type recordsReplaced struct {
	log      protocol.LogID
	recorded *protocol.Recorded
}

func (r recordsReplaced) about() protocol.LogID { return r.log }

func (r recordsReplaced) apply(t *thread, _ protocol.Time) { t.core.Concede(r.recorded) }

package archiver

import (
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Failure snapshots (P12, paper 4.3). When N − Qw nodes of a log are down, each remaining node
// writes its part of the log's tail to the object store. It stops at the highest LSN that it stored
// when it noticed the failure. Later records have a full quorum among the running nodes.
//
// The nodes are ranked by a hash, and the first one writes immediately. Its tail may be incomplete
// (H7), so each following node waits one more grace period and adds any missing records. Nothing
// waits for a snapshot or relies on one. A snapshot only limits the damage if another disk fails.

// snapshot is the state of one log's failure snapshot.
type snapshot struct {
	down     uint64        // identifies the set of nodes that are down; another set needs another snapshot
	rank     int           // of this node among those that are up
	limit    protocol.LSN  // highest LSN stored when the failure was noticed
	seen     protocol.Time // when it was noticed
	next     protocol.Time // not before
	running  int           // jobs in progress
	failures int
	failed   bool // one of the current jobs failed
	refused  bool // a job was refused, because the workers are busy
	stale    bool // the records of one job have changed since it was planned
	wrote    bool // there was something to write
	done     bool
	// objects lists the archive objects that are known to hold parts of the tail. The list is
	// needed because the jobs end in any order, and archived-through must not rise past a hole.
	objects []protocol.ArchivedObject
	listed  bool // still endangered
}

// planSnapshots dispatches the jobs of the failure snapshots that are due.
func (p *Planner) planSnapshots() {
	now := p.now
	if now < p.watch {
		return
	}
	p.watch = now + p.cfg.WatchEvery
	for _, s := range p.snaps {
		s.listed = false
	}
	p.danger = p.danger[:0]
	p.shard.Endangered(p.world.Living, p.onUnknown, p.onEndangered)
	p.requested()
	slices.Sort(p.danger) // the shard lists them in any order
	for _, log := range p.danger {
		p.snapshotOf(now, log)
	}
	for log, s := range p.snaps {
		if !s.listed && s.running == 0 {
			// The nodes are back, so delete the entry. While they are down, the entry must remain
			// even if the whole log is archived. Otherwise the next record would start a new
			// snapshot, with an object of its own.
			delete(p.snaps, log)
		}
	}
}

// ArchiveTail requests a snapshot of a log's records up to limit, although no node is down. The
// records that a restarted node has missed then no longer depend on the other nodes. A request is
// ignored while an earlier one for the log is in progress.
func (p *Planner) ArchiveTail(log protocol.LogID, limit protocol.LSN) {
	if p.tails == nil {
		p.tails = make(map[protocol.LogID]protocol.LSN)
	}
	if p.tails[log] == 0 && limit != 0 {
		p.tails[log] = limit
	}
}

// requested lists the snapshots of ArchiveTail. A failure snapshot of the same log replaces the
// request.
func (p *Planner) requested() {
	for log, limit := range p.tails {
		if s := p.snaps[log]; s != nil && (s.listed || s.done && s.down == 0) {
			delete(p.tails, log)
		} else {
			p.endangered(log, 0, limit, 0)
		}
	}
}

// endangered notes that a log needs a snapshot, or still needs it.
func (p *Planner) endangered(log protocol.LogID, rank int, limit protocol.LSN, down uint64) {
	s := p.snaps[log]
	if s == nil || s.down != down && s.running == 0 {
		s = &snapshot{down: down, limit: limit, seen: p.now}
		if p.snaps == nil {
			p.snaps = make(map[protocol.LogID]*snapshot)
		}
		p.snaps[log] = s
	}
	s.listed, s.rank = true, rank
	if !s.done && s.running == 0 && p.now >= max(s.next, s.seen+protocol.Time(rank)*p.cfg.Grace) {
		p.danger = append(p.danger, log)
	}
}

// snapshotOf dispatches the jobs of one log's snapshot.
func (p *Planner) snapshotOf(now protocol.Time, log protocol.LogID) {
	s := p.snaps[log]
	s.failed, s.stale, s.refused = false, false, false
	s.objects = s.objects[:0] // the new jobs find them again
	p.shard.Snapshot(log, s.limit, now, func(seg protocol.Segment) {
		// Another node may have written the snapshot already, so check the store before writing.
		// Only the first node by hash writes at once.
		seg.Rank = min(s.rank+s.failures, 1)
		key := keyOf(&seg)
		key.Snapshot = true
		if p.dispatch(Job{Key: key, Segment: seg}) {
			s.running++
			s.wrote = true
		} else {
			s.refused = true
		}
	})
	if s.running == 0 {
		p.snapshotEnded(now, s)
	}
}

// snapshotReported handles the outcome of one job of a snapshot.
func (p *Planner) snapshotReported(now protocol.Time, r *Report) {
	s := p.snaps[r.Key.Log]
	if s == nil {
		return
	}
	s.running--
	if len(r.Objects) > 0 {
		s.objects = append(s.objects, r.Objects...)
		p.union = append(p.union[:0], s.objects...)
		p.archived(now, r.Key.Log)
	}
	if r.Outcome != Done {
		s.failed = true
		s.stale = s.stale || r.Outcome == Stale
	}
	if s.running == 0 {
		p.snapshotEnded(now, s)
	}
}

func (p *Planner) snapshotEnded(now protocol.Time, s *snapshot) {
	switch {
	case s.refused && !s.failed:
		s.next = now + p.cfg.FirstPause
	case !s.failed:
		s.done = true
		s.objects = nil
		if s.wrote {
			p.snapshots++
		}
	case s.stale:
		// Some records were archived or voided in the meantime. The rest are planned again.
	default:
		s.next = now + p.cfg.pause(s.failures)
		s.failures++
	}
}

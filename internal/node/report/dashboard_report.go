package report

import (
	"context"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"time"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
)

const (
	// A shard ranks its logs only when it is asked for a report. It waits rankPerLog for each of
	// its logs between two rankings, and at least rankEvery. The work per second therefore does not
	// grow with the number of logs.
	rankEvery  = protocol.Time(1500 * time.Millisecond)
	rankPerLog = protocol.Time(time.Millisecond)
	// rankGrace is how long a ranking stays valid after the next one was due.
	rankGrace = protocol.Time(10 * time.Second)
	// reportTimeout bounds a report's wait for the shards.
	reportTimeout = time.Second
	// shownSegments is how many segments a dashboard.Copy lists.
	shownSegments = 3
)

// ranker ranks the logs of a shard. Only the shard's thread uses it.
type ranker struct {
	walk logWalk[struct{}]
	due  protocol.Time // of the next walk; zero while nobody looks
	last *dashboard.Ranking

	next        *dashboard.Ranking
	row         dashboard.LogRow
	verdicts    verdicts         // those of the latest walk
	living      *protocol.Living // as of its start
	began, span protocol.Time    // the start of the latest walk, and the time since the one before
	// before and committed hold the committed LSN of each recently written log, as of the previous
	// and the latest walk. Records that only a minority stores make no rate.
	before, committed map[protocol.LogID]protocol.LSN
}

// ranking returns the latest ranking, which is immutable and may be nil. It starts a walk if one is
// due, or if the logs at risk have changed.
func (t *Shard) ranking(now protocol.Time, v verdicts, living *protocol.Living) *dashboard.Ranking {
	r := &t.ranker
	if r.walk.inProgress() || now < r.due && (now-r.began < rankEvery || maps.Equal(v, r.verdicts)) {
		return r.last
	}
	wait := max(rankEvery, protocol.Time(t.core.Count())*rankPerLog)
	if r.due == 0 {
		wait = rankEvery / 2 // rates need a second walk
	}
	r.due, r.began, r.span, r.verdicts, r.living = now+wait, now, now-r.began, v, living
	r.next = &dashboard.Ranking{Stamp: uint64(now)}
	r.before, r.committed = r.committed, make(map[protocol.LogID]protocol.LSN, len(r.committed))
	r.walk = logWalk[struct{}]{begin: func() {}, visit: t.rank, end: func(protocol.Time) struct{} {
		r.last, r.before = r.next, nil
		return struct{}{}
	}, fail: func(chan<- struct{}) {}}
	r.walk.ask(now, t, make(chan struct{}, 1))
	return r.last
}

// Ranks reports whether the shard ranks its logs, which it does only while somebody looks.
func (t *Shard) Ranks() bool { return t.ranker.due != 0 }

func (t *Shard) rank(id protocol.LogID, now protocol.Time) {
	r := &t.ranker
	g, ok := t.core.Machine().Glance(id, now)
	if !ok {
		return
	}
	r.row = dashboard.LogRow{Name: g.Name, Epoch: uint64(g.Activated), UnarchivedBytes: g.UnarchivedBytes,
		OldestMS: int64(g.OldestAge / protocol.Time(time.Millisecond))}
	if g.LastAppend != 0 && now-g.LastAppend < r.due-r.began+rankGrace {
		if before, ok := r.before[id]; ok && g.Watermark > before {
			r.row.Rate = math.Ceil(float64(g.Watermark-before)/time.Duration(r.span).Seconds()*10) / 10
		}
		r.committed[id] = g.Watermark
	}
	r.next.Past.Add(float64(g.Highest), len(g.Peers))
	if risk, ok := t.riskOf(id, r.verdicts); ok {
		r.row.Risk = risk
	} else if g.UnarchivedBytes == 0 && r.row.Rate == 0 {
		return
	}
	living, up := r.living, 0
	for _, p := range g.Peers {
		if !living.DownFor(p, id) {
			up++
		}
	}
	r.next.Present.Add(r.row.Rate, up)
	r.next.Unarchived += float64(g.UnarchivedBytes) / float64(max(up, 1))
	r.next.Rank(&r.row)
}

// Advance implements Walk.
func (r *ranker) Advance(now protocol.Time) bool { return r.walk.Advance(now) }

// Abandon implements Walk.
func (r *ranker) Abandon() { r.walk.Abandon() }

// Forget frees the ranker's memory once nobody looks.
func (r *ranker) Forget(now protocol.Time) {
	if r.due != 0 && now > r.due+rankGrace && !r.walk.inProgress() {
		*r = ranker{}
	}
}

// inspect runs f on the shard's thread and delivers the result. If the shard has stopped or hangs,
// nothing is delivered.
func inspect[T any](t *Shard, f func(now protocol.Time) T) <-chan T {
	answer := make(chan T, 1)
	if t.inspections.Add(1) > maxInspections {
		t.inspections.Add(-1)
		return answer
	}
	t.thread.Post(Query{Answer: func(now protocol.Time) {
		t.inspections.Add(-1)
		answer <- f(now)
	}, Abandon: func() { t.inspections.Add(-1) }})
	return answer
}

// maxInspections bounds the inspections that wait for a hung shard.
const maxInspections = 256

// shardReport is the part of a report that only a shard's thread can read.
type shardReport struct {
	records       uint64
	disk          int64
	logs, waiting int
	ranking       *dashboard.Ranking
}

// report returns the node's part of the dashboard, without what the caller has.
func (rep *Reporter) report(ctx context.Context, have dashboard.Have) dashboard.Report {
	snap := rep.host.Snapshot(Readiness)
	r := dashboard.Report{Node: string(rep.cfg.ID), Cluster: snap.Cluster.String(),
		Incarnation: snap.Incarnation.String(),
		Version:     release.Version, Process: rep.cfg.Process, DiskBudget: rep.cfg.DiskBudget}
	switch ps := rep.unready(snap); {
	case len(ps) == 0:
	case ps[0].Kind == StoreLost || ps[0].Kind == StoreUnreachable || ps[0].Kind == NotArchiving:
		r.Problem = "it cannot use the object store" // the page gives the cause once, not for each node
	default:
		r.Problem = health.Brief(firstOf(ps).Error())
	}
	rep.addShardReports(ctx, &r, rep.currentVerdicts(), snap.Living)
	snap = rep.host.Snapshot(Everything) // the shards may have taken long, and rates need counts of one moment
	r.UptimeMS = snap.Uptime.Milliseconds()
	for s, why := range refusalReasons {
		if why != "" {
			r.Refused += rep.refusals(protocol.Status(s))
		}
	}
	for _, denied := range snap.Denied {
		r.Refused += denied
	}
	for _, s := range snap.Shards {
		r.Queue += s.Inbox
	}
	// The snapshot has read these first, so they cannot exceed the totals.
	r.StartPuts, r.StartGets, r.StartLists = snap.StartPuts, snap.StartGets, snap.StartLists
	for _, c := range snap.Requests {
		r.Puts, r.Gets, r.Lists = r.Puts+c.Sent("put"), r.Gets+c.Sent("get")+c.Sent("head"), r.Lists+c.Sent("list")
	}
	r.CrossBytes = snap.Zones.CrossedBytes
	r.Stages[dashboard.Network].Add(snap.RoundTrips)
	r.Omit(have)
	r.Healing = healingReport(snap)
	r.Events = events.Latest(rep.recorder.journal.After(have.Seq), dashboard.LatestEvents)
	return r
}

func healingReport(snap *Snapshot) dashboard.Healing {
	s := &snap.Heal
	h := dashboard.Healing{Leader: string(s.Leader), Waiting: s.Waiting, Logs: s.Logs, Blocked: s.Blocked}
	if len(s.Blockers) > 0 {
		h.Blocker = fmt.Sprintf("%s: %s", s.Blockers[0].Log, health.Brief(s.Blockers[0].Why))
	}
	return h
}

func (rep *Reporter) addShardReports(ctx context.Context, r *dashboard.Report, v verdicts, living *protocol.Living) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	answers := make([]<-chan shardReport, len(rep.shards))
	for i, t := range rep.shards {
		answers[i] = inspect(t, func(now protocol.Time) shardReport {
			return shardReport{t.earlierRecords + t.core.Stats().Records, int64(t.core.Store().Stats().SegmentBytes),
				t.core.Count(), t.thread.Local().Waiting, t.ranking(now, v, living)}
		})
	}
	for i, t := range rep.shards {
		select {
		case s := <-answers[i]:
			t.metrics.records.Store(s.records)
			r.DiskBytes, r.Logs, r.Queue = r.DiskBytes+s.disk, r.Logs+s.logs, r.Queue+s.waiting
			if s.ranking != nil {
				r.Ranking.Merge(s.ranking)
			}
		case <-ctx.Done():
			if r.Problem == "" {
				r.Problem = fmt.Sprintf("shard %d did not answer within %v; its disk may hang", i, reportTimeout)
			}
		}
		r.Records += t.metrics.records.Load()
		r.Stages[dashboard.Total].Add(&t.metrics.total)
		for d := range t.metrics.stages {
			r.Stages[dashboard.Shard].Add(&t.metrics.stages[d][stageApply])
			r.Stages[dashboard.Device].Add(&t.metrics.stages[d][stageWrite])
			r.Stages[dashboard.Reply].Add(&t.metrics.stages[d][stageReply])
		}
	}
}

// copyOf describes this node's copy of a log.
func (rep *Reporter) copyOf(ctx context.Context, id uint64) dashboard.Copy {
	type state struct {
		protocol.LogStatus
		known bool
		runs  []protocol.StoredRun
		view  lst.View
	}
	log := protocol.LogID(id)
	t := rep.shards[rep.host.Owner(log)]
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	var s state
	select {
	case s = <-inspect(t, func(protocol.Time) state {
		l, known := t.core.Log(log)
		return state{l, known, t.core.Machine().LastRuns(log, shownSegments), t.core.View()}
	}):
	case <-ctx.Done():
		return dashboard.Copy{Problem: "its shard does not answer"}
	}
	if !s.known {
		return dashboard.Copy{Problem: "it does not know the log"}
	}
	if s.Unsure {
		return dashboard.Copy{Problem: "it has lost state, and is reading the log's metadata"}
	}
	c := dashboard.Copy{Activated: uint64(s.Activated), Archived: uint64(s.ArchivedThrough), Committed: uint64(s.CLSN),
		Highest: uint64(s.Highest), Gaps: len(s.Missing) + len(s.Damaged)}
	for _, run := range s.runs {
		// A run has no place if it is not written yet, or has just been dropped.
		if at, err := shard.Locate(s.view, log, run.Label, run.From); err == nil {
			c.Segments = append(c.Segments, dashboard.Segment{Epoch: uint64(run.Label), First: uint64(run.From),
				Last: uint64(run.To), File: fmt.Sprintf("%s/%08x.lst", filepath.Base(t.dir), at.Segment),
				Offset: at.Offset})
		}
	}
	return c
}

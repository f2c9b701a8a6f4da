package collect

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// addLogs adds logs on three nodes. If records is set, each has two objects of one record.
func (p *place) addLogs(count int, retention meta.Retention, records bool) (known []Known) {
	p.t.Helper()
	o := meta.DefaultOptions()
	o.Retention = retention
	for i := range count {
		log, err := p.cat.Create(p.t.Context(), fmt.Sprintf("log-%05d", i), o)
		if err != nil {
			p.t.Fatal(err)
		}
		l := Known{ID: log.Record.ID, Name: log.Record.Name, Peers: []protocol.Incarnation{8, testInc, 9},
			FlushAgeMS: log.Record.Settings().FlushAgeMS}
		for records && l.Archived < 2 {
			l.Archived++
			x := l.Archived
			s := protocol.Segment{Log: l.ID, Label: 1, SegStart: x, First: x, Last: x, CLSN: x, Complete: true}
			_, err := p.arch.Flush(p.t.Context(), s, func(yield func(archive.Record, error) bool) {
				yield(archive.Record{LSN: x, Label: 1, Data: []byte{1}}, nil)
			})
			if err != nil {
				p.t.Fatal(err)
			}
		}
		known = append(known, l)
	}
	return known
}

// reads runs rounds of ten minutes, and returns how many records they have read.
func (p *place) reads(rounds int, known []Known) int64 {
	p.t.Helper()
	before := p.cat.Requests().Reads
	for range rounds {
		p.elapsed += 10 * time.Minute
		p.wall = p.wall.Add(10 * time.Minute)
		if err := p.c.Round(p.t.Context(), p.c.round+1, known); err != nil {
			p.t.Fatal(err)
		}
	}
	return p.cat.Requests().Reads - before
}

func (p *place) untrimmed(known []Known) (count int) {
	p.t.Helper()
	for _, l := range known {
		log, err := p.cat.Load(p.t.Context(), l.Name)
		if err != nil {
			p.t.Fatal(err)
		}
		if log.Record.TrimBefore <= 1 {
			count++
		}
	}
	return count
}

// Each round is cut off after five logs, and takes so long that the next two are skipped. So its
// number always has the same remainder, which makes it this node's turn for only a third.
func TestEveryLogIsTrimmedWhenEveryRoundOverruns(t *testing.T) {
	const logs, perRound = 60, 5
	p := newPlace(t, Rules{})
	known := p.addLogs(logs, meta.Retention{Bytes: 1}, true)
	var endRound context.CancelFunc
	var expiredBefore uint64
	p.c.cfg.Failed = func(protocol.LogID, error) {}
	p.c.cfg.Bound = func(ctx context.Context) (context.Context, context.CancelFunc) {
		return ctx, func() {
			if p.c.Counts().Expired == expiredBefore+perRound {
				endRound()
			}
		}
	}
	for round := range uint64(logs/perRound + 1) {
		var ctx context.Context
		ctx, endRound = context.WithCancel(t.Context())
		expiredBefore = p.c.Counts().Expired
		_ = p.c.Round(ctx, 3*(round+1), known) // it ends early
		endRound()
	}
	if left := p.untrimmed(known); left > 0 {
		t.Errorf("%d of %d logs were never trimmed", left, logs)
	}
}

func TestRequestsFollowChanges(t *testing.T) {
	const logs = 2500
	p := newPlace(t, Rules{})
	p.c.cfg.Orphans = 1 << 30 // the place's own log would count as a stranger
	known := p.addLogs(logs, meta.Retention{}, false)
	if reads := p.reads(1, known); reads > logs/5 {
		t.Errorf("the first round after a start has read %d records of %d", reads, logs)
	}
	p.reads(6, known) // in which the listing gets round
	if reads := p.reads(3*idleRounds, known); reads != logs {
		t.Errorf("in three idle days, one of three nodes has read %d records of %d", reads, logs)
	}

	change := func(l Known) meta.Log {
		log, err := p.cat.SetOptions(t.Context(), l.Name, l.ID, func(o *meta.Options) { o.FlushAge = time.Second })
		if err != nil {
			t.Fatal(err)
		}
		return log
	}
	change(known[10])
	p.reads(6, known)
	if len(p.ages) == 0 {
		t.Error("the listing has not shown a change")
	}
	known[10].FlushAgeMS = 1000
	p.ages = nil
	p.c.Changed(known[20].ID, meta.VersionOf(change(known[20]).ETag))
	for range 3 {
		p.c.cursor = meta.CursorAfter("log-01000") // the listing does not show the log
		p.reads(1, known)
	}
	if len(p.ages) != 1 {
		t.Errorf("after the healer's notice, the shard was told %v", p.ages)
	}
}

func TestRetentionByAgeWaitsWithoutRequests(t *testing.T) {
	const logs, age = 30, 100 * 10 * time.Minute
	p := newPlace(t, Rules{})
	p.c.cfg.Thorough = 1 << 30
	known := p.addLogs(logs, meta.Retention{Age: age}, true)
	p.reads(3, known)
	p.c.orphans.from = 1 << 30 // that search has a pace of its own
	lists := p.arch.Counters().List.OK
	if reads := p.reads(95, known); reads > logs || p.arch.Counters().List.OK != lists || p.untrimmed(known) != logs {
		t.Errorf("before the age: %d reads, %d listings", reads, p.arch.Counters().List.OK-lists)
	}
	p.reads(9, known)
	if p.untrimmed(known) > 0 {
		t.Errorf("%d logs are not trimmed soon after the age", p.untrimmed(known))
	}
	lists = p.arch.Counters().List.OK
	p.reads(500, known)
	if p.arch.Counters().List.OK != lists || len(p.c.ages) > 0 {
		t.Errorf("after the trim: %d listings, and ages of %d logs", p.arch.Counters().List.OK-lists, len(p.c.ages))
	}
}

func TestCollectionGoesOnWhenTheClockIsSetBack(t *testing.T) {
	p := newPlace(t, Rules{})
	p.rounds(1_000_000, 1_000_001, false)
	if _, err := p.cat.Trim(t.Context(), "orders", p.log.ID, 21); err != nil {
		t.Fatal(err)
	}
	p.rounds(500, 501, false)
	if n := p.objects(); n != 2 {
		t.Errorf("%d objects are left, want 2", n)
	}
}

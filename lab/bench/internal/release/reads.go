package release

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// recentBytes is the size of the log "recent", which only the nodes hold.
	recentBytes = 28 << 20
	// archivedBytes is the size of the log "archived". The nodes have dropped its first segments.
	archivedBytes = 150 << 20
	// undone is how many records a rollback reads, unless they would take over 8 MiB.
	undone = 20_000
)

// recordsIn returns how many records fill so many bytes of a segment.
func (u *uses) recordsIn(bytes int) int { return bytes / protocol.EncodedSize(u.sizes.Mean()) }

func (u *uses) fillArchived(s *site) {
	u.ask(turn{s, block{Task: "append", Log: "archived", Records: u.recordsIn(archivedBytes)}})
	u.ask(turn{s, block{Task: "archive", Log: "archived", To: u.recordsIn(archivedBytes - 20<<20)}})
}

// fill creates the logs "recent" and "archived".
func (u *uses) fill(s *site) {
	u.fillArchived(s)
	u.ask(turn{s, block{Task: "append", Log: "recent", Records: u.recordsIn(recentBytes),
		Options: btrlog.LogOptions{SegmentBytes: 2 * recentBytes, FlushAge: -1}}})
}

func (u *uses) readRows(now, old *site) {
	u.fill(now)
	u.fill(old)
	last := u.recordsIn(recentBytes)

	got := u.inTurns(3*u.rounds,
		turn{now, block{Task: "read at random", Log: "recent", To: last, Records: min(200, last/8+1)}},
		turn{now, block{InFlight: 1, Length: 2 * smallBlock}})
	p50 := ratioOf([2][]outcome(got), func(o outcome) float64 { return o.P50.Seconds() * 1e6 })
	u.rows.AtMost(fmt.Sprintf("p50 of a cold Read at random, over a lone commit: %.0f over %.0f µs", p50.A, p50.B),
		p50, 0.5, 0.3)

	got = u.inTurns(3*u.rounds,
		turn{now, block{Task: "scan forward", Log: "recent", To: last, Records: last}},
		turn{now, block{Task: "scan archive", Log: "archived", To: last, Records: last}})
	u.rateRow("a scan of the nodes, over one of a quick archive", got[0], got[1], 0.6, 1)

	for _, s := range []*site{now, old} {
		s.store.SetDistance(bucket.Distance{Request: 30 * time.Millisecond})
	}
	u.backwardRows(now, old, "recent", last, 0.2)
	now.store.Take()
	u.backwardRows(now, old, "archived", u.recordsIn(13<<20), 0.1)
	if u.err == nil && !slices.ContainsFunc(now.store.Take(), readsSegment) {
		u.err = errors.New("the nodes have served the records that only the archive should hold")
	}
}

func readsSegment(r bucket.Request) bool {
	return r.Method == "GET" && strings.HasPrefix(r.Key, "arch/")
}

// backwardRows reads the records that end at the given LSN.
func (u *uses) backwardRows(now, old *site, log string, to int, must float64) {
	read := func(s *site, task string) turn {
		return turn{s, block{Task: task, Log: log, To: to, Records: min(undone, u.recordsIn(8<<20)),
			Length: 2 * time.Second}}
	}
	got := u.inTurns(2*u.rounds,
		read(now, "read backwards"), read(old, "scan forward"),
		read(now, "scan backward"), read(now, "scan forward"))
	u.rateRow("Reads backwards, "+log+", over the last release's Scan", got[0], got[1], must, 0.5)
	u.rateRow("the backward scan, "+log+", over the forward one", got[2], got[3], 0.5, 0.9)
}

// followerRows gives each number of followers its own log, because a writer goes on telling the
// nodes of each commit for a while after its last follower has left.
func (u *uses) followerRows(now, old *site) {
	targets := []struct {
		followers int
		must, aim float64
	}{{3, 0.85, 0.95}, {10, 0.7, 0.9}, {50, 0.3, 0.6}}
	var turns []turn
	for _, s := range []*site{now, old} {
		alone := block{InFlight: 1, Length: 6 * smallBlock}
		turns = append(turns, turn{s, alone})
		for _, t := range targets {
			b := alone
			b.Task = "followed"
			b.Log = fmt.Sprint("followed-by-", t.followers)
			b.Callers = t.followers
			turns = append(turns, turn{s, b})
		}
	}
	got := u.inTurns(3*u.rounds, turns...)
	before := got[len(got)/2:]
	for i, t := range targets {
		what := fmt.Sprintf("lone commits beside %d followers, over alone", t.followers)
		u.rateRow(what, got[1+i], got[0], t.must, t.aim)
		u.rateRow("the same in the last release", before[1+i], before[0], 0, 0)
	}
}

// restartRows counts the requests that wait for each other, the nodes' too. It makes the store so
// slow that all other work takes less time than one request.
func (u *uses) restartRows(now, old *site) {
	const request = 200 * time.Millisecond
	for _, s := range []*site{now, old} {
		u.fillArchived(s)
		// Each turn's takeover has the log archived, after which the nodes keep only its end.
		u.ask(turn{s, block{Task: "append", Log: "recent", Records: 100}})
		s.store.SetDistance(bucket.Distance{Request: request})
	}
	for _, t := range []struct {
		log  string
		must float64
	}{{"recent", 7}, {"archived", 11}} {
		restart := block{Task: "restart", Log: t.log}
		got := u.inTurns((u.rounds+1)/2, turn{now, restart}, turn{old, restart})
		r := ratioOf([2][]outcome(got), func(o outcome) float64 { return float64(o.Took / request) })
		u.rows.AtMost("requests in turn until a restart's first record, "+t.log, stats.Ratio{Ratio: r.A}, t.must, 0)
		u.rows.Printed("the same in the last release", r.B)
	}
}

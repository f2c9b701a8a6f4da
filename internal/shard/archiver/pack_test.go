package archiver

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The packer's rounds are Every apart and only made when somebody wants one; one that left
// something over is followed by the next at once, one that failed after a pause, and a full shard
// waits for none.
func TestRounds(t *testing.T) {
	r := Rounds{Every: 40 * second}
	next := func(what string, want protocol.Time) {
		t.Helper()
		if got := r.Next(); got != want {
			t.Errorf("%s: the next round is at %d, not at %d", what, got, want)
		}
	}
	round := func(now protocol.Time, more bool, pause protocol.Time) {
		r.Begin()
		r.End(now, more, pause)
	}
	next("nothing to pack", never)
	r.Want()
	next("the first", 0)
	round(100*second, false, 0)
	next("all is packed", never)
	r.Want()
	next("wanted again", 140*second)
	r.Hurry()
	next("a full shard", 0)
	round(110*second, true, 0)
	next("too much for one round", 110*second)
	round(111*second, false, 30*second)
	next("a failure", 141*second)
	r.Begin()
	r.Want() // too late for the round in progress
	r.Hurry()
	r.End(150*second, false, 0)
	next("a shard that became full during a round", 0)
	r.Begin()
	r.End(151*second, false, 0)
	next("and was helped", never)
}

// The rest of a segment whose beginning was packed is left to the packer only if the whole segment
// is short. Nodes that do not know of the pack decide by the whole: they take a long segment over
// after a grace period, and the packer's round, which comes later, used to write the rest again.
func TestRestOfALongSegmentIsNotPacked(t *testing.T) {
	const log, limit = 1, 1 << 20 / 16 // PackShare of the fixture's segments
	for _, c := range []struct {
		name  string
		sizes [3]int // of the records of a segment, of which the first is packed early
		jobs  int
	}{
		{"a short segment", [3]int{limit / 4, limit / 4, limit / 4}, 0},
		{"a long segment with a short rest", [3]int{limit / 2, limit / 3, limit / 3}, 1},
	} {
		f := newFixture(t, Config{Grace: second, PackEvery: 40 * second})
		w := f.write(log, protocol.Settings{Peers: []protocol.Incarnation{self}})
		w.append(1, c.sizes[0], false)
		w.committed(1, 0)
		f.commit(1)
		f.tick(2)
		f.Reported(2, packed(log, 1))
		w.append(3, c.sizes[1], false)
		w.append(3, c.sizes[2], false)
		w.committed(3, 3)
		f.commit(3)
		f.tick(3 + f.cfg.Retry)
		if len(f.jobs) != c.jobs || f.pack != (c.jobs == 0) {
			t.Errorf("%s: %d jobs for the rest, want %d; left to the packer: %v", c.name, len(f.jobs), c.jobs, f.pack)
		}
		if c.jobs == 1 && len(f.jobs) == 1 && (f.jobs[0].Segment.First != 2 || f.jobs[0].Segment.Last != 3) {
			t.Errorf("%s: LSNs [%d,%d] are written, want [2,3]", c.name, f.jobs[0].Segment.First,
				f.jobs[0].Segment.Last)
		}
	}
}

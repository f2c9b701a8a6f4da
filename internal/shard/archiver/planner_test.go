package archiver

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Logs in which nothing happens are not looked at until something of them is due, and then all of
// it is given out, however few jobs are taken at a time. Each tick used to look at every log.
func TestIdleLogsCostNothingUntilTheyAreDue(t *testing.T) {
	const logs, room = 1000, 16
	f := newFixture(t, Config{Grace: second})
	f.room = room
	const age = 3600 * second
	for id := protocol.LogID(1); id <= logs; id++ {
		w := f.write(id, protocol.Settings{FlushAgeMS: uint32(time.Hour.Milliseconds()),
			Peers: []protocol.Incarnation{self}})
		w.append(1, 50, false)
		w.committed(1, 0)
	}
	f.commit(1)
	f.tick(2)
	if f.visits != logs || f.Pending() != logs {
		t.Fatalf("%d looks at %d new logs, %d stretches to come", f.visits, logs, f.Pending())
	}
	for now := protocol.Time(3); now < age; now += age / 1000 {
		f.tick(now)
	}
	if f.visits != logs || len(f.jobs) != 0 {
		t.Fatalf("%d looks at idle logs, %d jobs", f.visits-logs, len(f.jobs))
	}
	times := make(map[protocol.LogID]int)
	now := age + 3*second
	for range 2 * logs / room {
		f.tick(now)
		for _, j := range f.drain() {
			times[j.Key.Log]++
			f.Reported(now, Report{Key: j.Key,
				Objects: []protocol.ArchivedObject{{Label: 1, First: 1, Last: 1, CLSN: 1}}})
		}
		f.commit(1)
		now += f.cfg.Retry
	}
	for id := protocol.LogID(1); id <= logs; id++ {
		if l, _ := f.core.Log(id); times[id] != 1 || l.ArchivedThrough != 1 {
			t.Fatalf("log %v: %d jobs, archived through %d", id, times[id], l.ArchivedThrough)
		}
	}
	if f.visits > 4*logs {
		t.Fatalf("%d looks at %d logs", f.visits, logs)
	}
	if f.Pending() != 0 || !f.Idle() || len(f.queue) != 0 || len(f.order) != 0 {
		t.Fatalf("with all archived the planner has %d stretches, %d logs, %d queued", f.Pending(), len(f.logs),
			len(f.queue))
	}
}

// A look at a log in which something happened allocates nothing, or busy logs would cost garbage
// twenty times a second.
func TestLookingAllocatesNothing(t *testing.T) {
	f := newFixture(t, Config{Grace: second})
	w := f.write(1, protocol.Settings{Peers: []protocol.Incarnation{self}})
	w.append(1, 50, false)
	w.committed(1, 0)
	f.commit(1)
	f.tick(2)
	now, before := protocol.Time(3), f.visits
	world := World{Monitor: func(protocol.Incarnation, protocol.Time) {}}
	dispatch := func(Job) bool { return true }
	allocs := testing.AllocsPerRun(100, func() {
		now += second
		f.scheduleVisit(1, now)
		f.Tick(now, world, dispatch)
	})
	if allocs > 0 || f.visits-before < 100 {
		t.Errorf("%v allocations in each of %d looks", allocs, f.visits-before)
	}
}

// A segment is left to the first node of its order, also when this node still waits to learn that
// older records are archived. Both nodes used to write it then.
func TestNewSegmentIsLeftToItsFirstNode(t *testing.T) {
	const log, age = 1, 2 * second
	f := newFixture(t, Config{Grace: second})
	w := f.write(log, protocol.Settings{FlushAgeMS: uint32(age / protocol.Millisecond),
		Peers: []protocol.Incarnation{self, self + 1}})
	now := protocol.Time(1)
	w.segment(now, 50)
	w.segment(now, 50)
	w.committed(now, w.next-1)
	f.commit(now)
	f.tick(now) // the first jobs are never reported, so archived-through does not rise
	f.drain()
	now += 10 * age
	f.tick(now)
	f.drain()
	left := 0
	for range 20 {
		w.segment(now, 50)
		w.committed(now, w.next-1)
		f.commit(now)
		f.tick(now)
		for _, j := range f.drain() {
			if j.Segment.Rank > 0 {
				t.Fatalf("segment %d of rank %d is written as soon as it is complete", j.Key.First, j.Segment.Rank)
			}
		}
		f.tick(now + second)
		for _, j := range f.drain() {
			if j.Segment.Rank > 0 {
				left++
			}
		}
		now += 2 * second
	}
	if left < 5 {
		t.Fatalf("only %d of 20 segments were left to the other node for a grace", left)
	}
}

// A node learns late that the first part of a segment is archived. By then another one may have
// written the rest, so this one looks before it writes.
func TestRestOfALearnedSegmentIsLookedFor(t *testing.T) {
	f := newFixture(t, Config{Grace: second})
	w := f.write(1, protocol.Settings{Peers: []protocol.Incarnation{self}})
	w.append(1, 50, false)
	w.append(1, 50, false)
	w.committed(1, 2)
	f.commit(1)
	f.tick(2)
	if jobs := f.drain(); len(jobs) != 1 || jobs[0].Segment.Rank != 0 {
		t.Fatalf("a complete segment: %+v", jobs)
	} else {
		f.Reported(3, done(jobs[0].Key)) // the store has its first record
	}
	f.commit(3)
	f.tick(4)
	if jobs := f.drain(); len(jobs) != 1 || jobs[0].Key.First != 2 || jobs[0].Segment.Rank == 0 {
		t.Fatalf("the rest of the segment: %+v", jobs)
	}
}

// A fast log's segments are hashed once while they are cached. A slow log's segments are not.
func TestFastLogsAreHashedAhead(t *testing.T) {
	const segments = 12
	for _, c := range []struct {
		fill protocol.Time
		fast bool
	}{{second / 10, true}, {2 * second, false}} {
		f := newFixture(t, Config{Grace: second, CacheBytes: 4 << 20})
		w := f.write(1, protocol.Settings{FlushAgeMS: 3_600_000, Peers: []protocol.Incarnation{self, 10, 11}})
		now := protocol.Time(1)
		var jobs []Job
		tick := func(now protocol.Time) {
			f.tick(now)
			for _, j := range f.drain() {
				if jobs = append(jobs, j); !j.HashOnly {
					f.Reported(now, done(j.Key))
				} else {
					f.Reported(now, Report{Key: j.Key, Outcome: Hashed})
				}
			}
			f.commit(now)
		}
		for range segments + 1 {
			w.segment(now, 100)
			w.committed(now, w.next-2)
			f.commit(now)
			tick(now)
			now += c.fill
		}
		tick(now + 60*second)
		hashes, own, checks := map[Key]int{}, map[Key]bool{}, 0
		for _, j := range jobs {
			switch {
			case (j.Within == c.fill) != c.fast:
				t.Errorf("a segment that filled in %d ns is to be read within %d ns", c.fill, j.Within)
			case j.HashOnly:
				hashes[j.Key]++
			case j.Segment.Rank == 0:
				own[j.Key] = true
			case !own[j.Key]:
				if checks++; c.fast && hashes[j.Key] != 1 {
					t.Errorf("segment %d was hashed %d times before its check", j.Key.First, hashes[j.Key])
				}
			}
		}
		if checks == 0 || c.fast && len(hashes) != checks || !c.fast && len(hashes) != 0 {
			t.Errorf("fast: %v: %d segments were hashed ahead, and %d checked", c.fast, len(hashes), checks)
		}
	}
}

package archiver

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// A store that is slow for all nodes must not be sent each segment by each of them: a node that
// waits for its own segments leaves the others' to the others. It used to take them over after a
// grace, while they were being written.
func TestSlowStoreIsNoReasonToTakeOver(t *testing.T) {
	const grace, segments = second, 16
	f := newFixture(t, Config{Grace: grace})
	w := f.write(1, protocol.Settings{Peers: []protocol.Incarnation{self, 10}})
	for range segments {
		w.segment(1, 50)
	}
	w.committed(1, segments)
	f.commit(1)
	planned := func(now protocol.Time) (first, second []Key) {
		f.tick(now)
		for _, j := range f.drain() {
			if j.Segment.Rank == 0 {
				first = append(first, j.Key)
			} else {
				second = append(second, j.Key)
			}
		}
		return first, second
	}
	mine, theirs := planned(2)
	if len(mine) < 2 || len(mine) > segments-2 || len(theirs) > 0 {
		t.Fatalf("%d segments are this node's, %d of the other's are planned at once", len(mine), len(theirs))
	}
	for now := grace / 4; now < 8*grace; now += grace / 4 {
		if first, second := planned(now); len(first)+len(second) > 0 {
			t.Fatalf("after %v, with its own segments not archived yet, %d of the other node's are taken over",
				time.Duration(now), len(second))
		}
	}
	// Its own took so long; the others get as much and more. Then somebody has died.
	for _, k := range mine {
		f.Reported(8*grace, done(k))
	}
	if _, second := planned(9 * grace); len(second) > 0 {
		t.Fatalf("%d segments are taken over as soon as a slow store has taken this node's own", len(second))
	}
	if _, second := planned((maxBackoff+1)*grace + 2); len(second) != segments-len(mine) {
		t.Fatalf("%d of %d segments of a dead node are taken over", len(second), segments-len(mine))
	}
}

// One quick store, and what waits for a dead node waits for a grace as before.
func TestHandoverFollowsTheStore(t *testing.T) {
	const grace = protocol.Time(2 * time.Second)
	var h backoff
	if got := h.wait(grace, 0); got != grace {
		t.Errorf("with nothing known %v", time.Duration(got))
	}
	for range 50 {
		h.observe(grace, grace/10)
	}
	if got := h.wait(grace, 0); got != grace {
		t.Errorf("with a quick store %v", time.Duration(got))
	}
	for range 50 {
		h.observe(grace, 3*grace)
	}
	if got := h.wait(grace, 0); got < 6*grace || got > 7*grace {
		t.Errorf("where a segment takes %v, %v", time.Duration(3*grace), time.Duration(got))
	}
	for range 50 {
		h.observe(grace, grace/10)
	}
	if got := h.wait(grace, 0); got != grace {
		t.Errorf("with a store that is quick again %v", time.Duration(got))
	}
	// One outage is forgotten. A segment that had waited for an hour used to have the next sixty
	// wait for half a minute.
	h.observe(grace, 3600*grace)
	for range 40 {
		h.observe(grace, grace/10)
	}
	if got := h.wait(grace, 0); got != grace {
		t.Errorf("40 segments after an outage %v", time.Duration(got))
	}
	if got := h.wait(grace, 1000*grace); got != maxBackoff*grace {
		t.Errorf("without an end %v", time.Duration(got))
	}
}

// A record that came in this batch is not in the store yet, so nobody knows how long its segment
// is. It used to be taken for a long one, and became an object of its own. And what another node
// has packed is not looked for while the range below it is still on its way.
func TestYoungAndLearnedStretchesAreNoObjects(t *testing.T) {
	const grace = second
	f := newFixture(t, Config{Grace: grace, PackEvery: 40 * second})
	w := f.write(1, protocol.Settings{Peers: []protocol.Incarnation{self}})
	for range 2 {
		w.segment(1, 50)
	}
	w.committed(1, 2)
	f.tick(2)
	if len(f.jobs) > 0 {
		t.Fatalf("%d segments are no objects of packs before they are in the store", len(f.jobs))
	}
	f.commit(2)
	f.tick(3 + f.cfg.Retry)
	if len(f.jobs) > 0 || !f.pack {
		t.Fatalf("%d segments are not left to the packer", len(f.jobs))
	}
	now := 10 * grace
	f.Reported(now, packed(1, 2))
	f.tick(now)
	if len(f.jobs) > 0 {
		t.Fatal("a stretch that another node has packed is looked for")
	}
	if l, _ := f.core.Log(1); l.ArchivedThrough != 0 {
		t.Fatalf("archived through %d with a hole below", l.ArchivedThrough)
	}
	f.Reported(now, packed(1, 1))
	f.tick(now + 2*f.cfg.Recheck)
	if l, _ := f.core.Log(1); l.ArchivedThrough != 2 {
		t.Fatalf("archived through %d, of 2 that were packed", l.ArchivedThrough)
	}
}

// Short segments wait for the rounds of the packer, which are far apart however quick the store is.
// That used to be taken for a slow store, and a node with idle logs waited for half a minute before
// it took over from a dead one.
func TestPackingIsNoSlowStore(t *testing.T) {
	const grace, segments, log = second, 16, 1
	f := newFixture(t, Config{Grace: grace, PackEvery: 40 * second})
	w := f.write(log, protocol.Settings{Peers: []protocol.Incarnation{self, 10}})
	write := func(now protocol.Time, size int) {
		t.Helper()
		for range segments {
			w.segment(now, size)
			w.committed(now, w.next-1)
			f.commit(now)
		}
	}
	write(1, 50)
	f.tick(2)
	if len(f.jobs) > 0 {
		t.Fatalf("%d short segments are not left to the packer", len(f.jobs))
	}
	now, here := 40*grace, 0
	for k, e := range f.logs[log].ranges {
		if e.rank == 0 {
			f.Reported(now, done(k))
			here++
		}
	}
	for k, e := range f.logs[log].ranges {
		if e.rank > 0 { // the other node's pack
			f.Reported(now, packed(log, k.First))
		}
	}
	if l, _ := f.core.Log(log); here == 0 || here == segments || l.ArchivedThrough != segments {
		t.Fatalf("%d of %d segments were packed here, archived through %d", here, segments, l.ArchivedThrough)
	}
	// Long ones now. The other node dies.
	write(now, 100<<10)
	f.tick(now)
	mine := f.drain()
	for _, j := range mine {
		if j.Segment.Rank > 0 {
			t.Fatalf("segment at %d is taken over at once", j.Key.First)
		}
		f.Reported(now, done(j.Key))
	}
	f.tick(now + grace)
	if got := len(f.jobs); len(mine) == segments || got != segments-len(mine) {
		t.Errorf("%d segments of a dead node are taken over after a grace, of %d", got, segments-len(mine))
	}
}

// A range that lacks a record here is left to the nodes that have it all, and to their packers.
// It used to become an object of its own after a few graces, while a slow store took the whole, or
// before they had their round.
func TestHolesAreLeftToOthers(t *testing.T) {
	const grace, every = second, 40 * second
	for _, c := range []struct {
		size          int
		early, latest protocol.Time // not before, and by when
	}{
		{50, every, 6 * (every + grace)},
		{1 << 20, maxBackoff * grace, (maxBackoff + 1) * grace},
	} {
		f := newFixture(t, Config{Grace: grace, PackEvery: every})
		w := f.write(1, protocol.Settings{Peers: []protocol.Incarnation{self, 10, 11}})
		w.append(1, c.size, false)
		w.append(1, c.size, true)
		w.append(1, c.size, false)
		w.committed(1, 3)
		f.commit(1)
		// jobs are the first LSNs of the ranges that go out.
		jobs := func(from, to protocol.Time) (ranges []protocol.LSN) {
			for now := from; now < to; now += grace / 4 {
				f.tick(now)
				for _, j := range f.drain() {
					if !j.Key.IsListing() {
						ranges = append(ranges, j.Key.First)
					}
				}
			}
			return ranges
		}
		if early := jobs(2, c.early); len(early) > 0 {
			t.Errorf("records of %d bytes: the stretches at %v go out before other nodes can have archived the whole",
				c.size, early)
		}
		if small := c.size == 50; small && !f.pack {
			t.Errorf("the packer does not look what others have packed")
		}
		// The other two are dead.
		if late := jobs(c.early, c.latest); len(late) != 2 {
			t.Errorf("records of %d bytes: the stretches at %v are archived in the end, of 1 and 3", c.size, late)
		}
	}
}

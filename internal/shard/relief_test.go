package shard

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// R15: while the object store fails, a takeover needs the reserve more than a file that is largely
// live does. The tail of a quiet log is still moved out of the way.
func TestCarryingSparesTheReserveWhileTheStoreFails(t *testing.T) {
	for _, test := range []struct {
		pins               int
		archiving, carries bool
	}{{1, true, true}, {30, true, true}, {1, false, true}, {30, false, false}} {
		c, w := smallShard(t)
		for range test.pins {
			wantAck(t, do(t, c, w.append(1, recordBytes)), protocol.StatusOK)
		}
		fillUp(t, c)
		c.Deleted(testLog + 1)
		commit(t, c)
		for _, now := range []protocol.Time{1, 1 + carryAfter} {
			c.Relieve(now, test.archiving)
			commit(t, c)
		}
		if got := c.Stats().CarriedBytes; (got > 0) != test.carries {
			t.Errorf("%+v: %d bytes were carried", test, got)
		}
	}
}

// L4: the end of a window has overtaken its beginning, and fills all files. The rations that close
// the hole are archived, but they are too few to finish a file, and lie behind all those records.
func TestRecordsAboveAHoleKeepNoShardFull(t *testing.T) {
	c, w := smallShard(t)
	var hole []*protocol.Append
	for range 400 {
		hole = append(hole, w.append(1, recordBytes))
	}
	for do(t, c, w.append(1, recordBytes)).Acks[0].Ack.Status == protocol.StatusOK {
		if w.next > 800 {
			t.Fatal("the budget is not kept")
		}
	}
	now := protocol.Time(1)
	tick := func() {
		now += 100 * protocol.Millisecond
		c.Relieve(now, true)
		commit(t, c)
		if _, err := c.Store().Reclaim(); err != nil {
			t.Fatal(err)
		}
	}
	for _, a := range hole {
		a.CLSN = a.First - 1
		for began := now; ; {
			tick()
			c.Step(now, 5, a)
			if commit(t, c).Acks[0].Ack.Status == protocol.StatusOK {
				break
			}
			if now-began > 10*carryAfter {
				t.Fatalf("LSN %d is refused for good, with %+v", a.First, c.Store().Room())
			}
		}
		c.Archived(now, testLog, []protocol.ArchivedObject{{Label: 1, First: 1, Last: a.First, CLSN: a.First}})
	}

	// With the store as full as before and nothing to gain, carrying must come to rest.
	for range 200 {
		tick()
	}
	carried := c.Stats().CarriedBytes
	for range 200 {
		tick()
	}
	if more := c.Stats().CarriedBytes - carried; more > 0 {
		t.Errorf("an idle shard has carried another %d bytes", more)
	}
}

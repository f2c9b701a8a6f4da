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

//go:build linux

package history

import (
	"testing"
	"time"
)

func TestOnlyAnotherUserEndsAWriter(t *testing.T) {
	const s = int64(time.Second)
	// The writer opens the log from 10 s to 11 s in epoch 5, and ends at 20 s.
	writer := []Event{
		{T: 10 * s, ID: 1, Op: Open}, {T: 11 * s, ID: 1, Op: Open, Out: OK, Epoch: 5},
		{T: 20 * s, ID: 1, Op: End, Out: Failed, Err: "fenced"},
	}
	open := func(call, ret int64, out Outcome, epoch uint64) []Event {
		return []Event{{T: call * s, ID: 1, Op: Open}, {T: ret * s, ID: 1, Op: Open, Out: out, Epoch: epoch}}
	}
	for name, c := range map[string]struct {
		other    []Event
		problems int
	}{
		"nobody else":                           {nil, 1},
		"a takeover after some moves":           {open(19, 21, OK, 9), 0},
		"an open that the writer has overtaken": {open(9, 12, OK, 4), 1},
		"a takeover after the end":              {open(21, 22, OK, 6), 1},
		"a takeover that failed":                {open(15, 16, Failed, 0), 0},
		"an earlier open that failed":           {open(1, 2, Failed, 0), 1},
		"an open whose process was killed":      {open(15, 0, "", 0)[:1], 0},
		"the same, long before":                 {open(1, 0, "", 0)[:1], 1},
	} {
		f := new(found)
		if Merge([][]Event{writer, c.other})[0].ends(f); len(f.list) != c.problems {
			t.Errorf("%s: problems %q, want %d", name, f.list, c.problems)
		}
	}
}

package release

import (
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
)

// crowdBlock is short, because the store keeps all records in memory.
const crowdBlock = 3 * smallBlock

func (u *uses) appenderRows(now, old *site) {
	one := block{Task: "pipeline", Callers: 1, Length: crowdBlock}
	many := block{Task: "pipeline", Callers: 16, Length: crowdBlock}
	got := u.inTurns(3*u.rounds, turn{now, many}, turn{now, one}, turn{old, many}, turn{old, one})
	u.rateRow("pipelined appends from 16 goroutines, over one", got[0], got[1], 0.7, 0.9)
	u.rateRow("the same in the last release", got[2], got[3], 0, 0)

	for _, callers := range []int{4, 16, 64, 256} {
		group := block{Task: "commit", Callers: callers, Records: 1, Length: crowdBlock}
		batch := block{Task: "commit", Callers: 1, Records: callers, Length: crowdBlock}
		if callers*u.sizes.Mean() > btrlog.MaxRecordBytes {
			break
		}
		got := u.inTurns(3*u.rounds, turn{now, group}, turn{old, group}, turn{now, batch})
		u.rateRow(fmt.Sprintf("commits of %d callers, over the last release", callers), got[0], got[1], 0, 0)
		u.rateRow("the same over one caller that batches as many", got[0], got[2], 0, 0)
	}
}

// windowRows shows what a larger window gains in rate, and what it costs the takeover after a
// writer has crashed with its window full.
func (u *uses) windowRows(now, _ *site) {
	windows := []int{1024, 4096, 16384}
	var floods, crashes []turn
	for _, window := range windows {
		options := btrlog.LogOptions{Window: window}
		floods = append(floods, turn{now, block{Task: "pipeline", Log: fmt.Sprint("flooded-", window),
			Options: options, Callers: 1, Length: crowdBlock}})
		crashes = append(crashes, turn{now, block{Task: "crash", Log: fmt.Sprint("crashed-", window),
			Options: options, Records: min(3*window, u.recordsIn(32<<20)), Length: time.Second}})
	}
	rates := u.inTurns(2*u.rounds, floods...)
	takeovers := u.inTurns(3*u.rounds, crashes...)
	for i := 1; i < len(windows); i++ {
		u.rateRow(fmt.Sprintf("pipelined appends with a window of %d, over %d", windows[i], windows[0]),
			rates[i], rates[0], 0, 0)
		sides := [2][]outcome{takeovers[i], takeovers[0]}
		took := ratioOf(sides, func(o outcome) float64 { return o.Took.Seconds() * 1e3 })
		repaired := ratioOf(sides, func(o outcome) float64 { return float64(o.Records) })
		u.rows.AtMost(fmt.Sprintf("a takeover after a crash: %.1f over %.1f ms, for %.0f over %.0f repaired records",
			took.A, took.B, repaired.A, repaired.B), took, 0, 0)
	}
}

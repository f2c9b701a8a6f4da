package own

import (
	"slices"

	"github.com/btrlog/btrlog"
)

// LostEnds returns the losses that took the end of a log, each with those that directly precede it.
// Unlike after a hole, no later record depends on them, so a replay may skip them.
func LostEnds(log btrlog.LogInfo) (ends []btrlog.LostRange) {
	for _, r := range slices.Backward(log.Lost) {
		if len(ends) > 0 && ends[0].From == r.To+1 {
			ends[0].From = r.From
		} else if r.Skipped {
			ends = slices.Insert(ends, 0, r)
		}
	}
	return ends
}

// LostHoles returns the other losses that have a lost end behind them. Nodes upload segments in any
// order, so a bucket may lack one and have the next. The records between a hole and its lost end
// may depend on the hole.
func LostHoles(log btrlog.LogInfo) (holes []btrlog.LostRange) {
	ends := LostEnds(log)
	for _, r := range log.Lost {
		next := slices.IndexFunc(ends, func(end btrlog.LostRange) bool { return end.To >= r.To })
		if next >= 0 && r.To < ends[next].From {
			holes = append(holes, r)
		}
	}
	return holes
}

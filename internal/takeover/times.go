package takeover

import (
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Times is the inner form of btrlog.OpenTimes, which documents the exported fields.
type Times struct {
	Token    time.Duration
	Fence    time.Duration
	Tail     time.Duration
	Repair   time.Duration
	Record   time.Duration
	Activate time.Duration
}

// stageClock measures the time that an Opener spends in each stage.
type stageClock struct {
	stage protocol.Stage
	since protocol.Time
	times Times
}

// enter records the current stage. Stages can repeat, because an open returns to fencing if the
// tail differs from what the nodes reported.
func (c *stageClock) enter(now protocol.Time, stage protocol.Stage) {
	if stage == c.stage {
		return
	}
	passed := time.Duration(now - c.since)
	switch c.stage {
	case protocol.StageFence:
		c.times.Fence += passed
	case protocol.StageFetch:
		c.times.Tail += passed
	case protocol.StageRepair:
		c.times.Repair += passed
	case protocol.StageInstall:
		c.times.Record += passed
	case protocol.StageActivate:
		c.times.Activate += passed
	case protocol.StageDone, protocol.StageFailed:
	}
	c.stage, c.since = stage, now
}

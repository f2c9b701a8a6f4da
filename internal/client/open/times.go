package btrlog

import (
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
)

// OpenTimes breaks down the duration of an open by stage (section 4.2 of the BtrLog paper). A stage
// with no work takes almost no time.
type OpenTimes struct {
	Token    time.Duration // read the metadata and acquire the epoch (first compare-and-swap)
	Fence    time.Duration // get durable promises and stored ranges from a read quorum
	Tail     time.Duration // fetch tail records that did not arrive with the promises
	Repair   time.Duration // rewrite the tail on a quorum, and copy records to new nodes
	Record   time.Duration // record the ensemble and history (second compare-and-swap)
	Activate time.Duration // durably activate the epoch on a quorum
}

// Total returns the sum of all stages.
func (t OpenTimes) Total() time.Duration {
	return t.Token + t.Fence + t.Tail + t.Repair + t.Record + t.Activate
}

// openClock measures the time that an Opener spends in each stage.
type openClock struct {
	stage protocol.Stage
	since time.Time
	times OpenTimes
}

// enter records the current stage. Stages can repeat, because an open returns to fencing if the
// tail differs from what the nodes reported.
func (c *openClock) enter(stage protocol.Stage) {
	if stage == c.stage {
		return
	}
	now := time.Now()
	passed := now.Sub(c.since)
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
	}
	c.stage, c.since = stage, now
}

// Package archiver decides what one shard of a node archives, when, and how: a segment as an object
// of its own, short stretches of many logs in a pack, the tails of endangered logs in a failure
// snapshot.
//
// It is a pure machine. Its inputs are the time, what the protocol shard says about its logs, and
// the reports of finished jobs. Its outputs are jobs. It has no clock, goroutine, channel, object
// store or random source, and the order of its jobs depends only on its inputs. So a node's thread
// and the simulator can run the same code. Package work, below this one, carries out the jobs.
//
// Which node archives a segment: the node of rank 0 does so at once. The node of rank k takes over
// if k graces have passed without a result, and checks the store before it writes. So a healthy
// cluster makes one PUT per segment (A2).
//
// The planner visits a log when something has changed in it (protocol.Shard.Touched), when a job
// has been reported, and when something in it is due; for the latter, logs stand in a queue. So a
// tick costs as much as is due, and idle logs cost nothing. A log that the planner never visits
// again is never archived, so every visit ends by scheduling the next one (Planner.lookInto).
package archiver

import (
	"math"

	"github.com/btrlog/btrlog/internal/protocol"
)

const second = 1000 * protocol.Millisecond

// never is later than any other time.
const never = protocol.Time(math.MaxInt64)

// Config sets the times and limits of a planner. A zero field means its default.
type Config struct {
	// Grace is how long the node of the next rank waits for the one before it to archive a segment.
	Grace protocol.Time
	// PackEvery is the interval between the packer's rounds; 0 disables packing.
	PackEvery protocol.Time
	// PackShare: a stretch may be packed if it ends in the first 1/PackShare of its segment's full
	// size, and in the first MiB. Default 16.
	PackShare uint64
	// WatchEvery is how often the planner looks for logs that need a failure snapshot. Default 250
	// ms.
	WatchEvery protocol.Time
	// Retry is when the planner returns to a stretch whose records were not in the store yet.
	// Default 50 ms.
	Retry protocol.Time
	// FirstPause and LastPause are the shortest and longest pause after a failure. Each pause is
	// twice the one before. Defaults 1 s and 30 s.
	FirstPause, LastPause protocol.Time
	// Recheck is when the planner looks again for a stretch that is in the object store but still
	// above archived-through. Default 1 min.
	Recheck protocol.Time
	// Rules break the planner's rules; only the simulator sets them.
	Rules Rules
}

// Rules are switches that each break one rule. The zero value is the product; see protocol.Rules.
type Rules struct {
	// NoRanks breaks A2: a node archives every complete segment at once, without checking whose
	// turn it is.
	NoRanks bool
}

const (
	// patience is how many graces a node waits before it checks the object store for records that
	// it lacks itself.
	patience = 5
	// packLimit is the offset in its segment, in bytes, up to which a stretch may be packed, however
	// large the log's segments are.
	packLimit = 1 << 20
)

func (c Config) filled() Config {
	set := func(v *protocol.Time, d protocol.Time) {
		if *v == 0 {
			*v = d
		}
	}
	set(&c.WatchEvery, second/4)
	set(&c.Retry, second/20)
	set(&c.FirstPause, second)
	set(&c.LastPause, 30*second)
	set(&c.Recheck, 60*second)
	if c.PackShare == 0 {
		c.PackShare = 16
	}
	return c
}

// pause returns how long to wait after one more failure, given the number of earlier failures in a
// row.
func (c *Config) pause(failures int) protocol.Time {
	return min(c.LastPause, c.FirstPause<<min(failures, 16))
}

// Shard is the planner's view of its shard; shard.Core implements it. The planner calls it only
// from within its own methods, on the shard's thread.
type Shard interface {
	Touched(visit func(protocol.LogID))
	FlushableOf(log protocol.LogID, now protocol.Time, visit func(protocol.Segment))
	BehindOf(log protocol.LogID, visit func(log protocol.LogID, archived protocol.LSN, blank bool))
	// RangeBytes returns the size of the records of a stretch, and the offset in its segment at
	// which they end. An error may be temporary: a record of the current batch is not in the store
	// yet.
	RangeBytes(s protocol.Segment) (bytes, end uint64, err error)
	Endangered(living *protocol.Living, unknown func(protocol.Incarnation),
		visit func(log protocol.LogID, rank int, limit protocol.LSN, absent uint64))
	Snapshot(log protocol.LogID, limit protocol.LSN, now protocol.Time, visit func(protocol.Segment))
	// Archived takes what the object store holds of a log. It makes archived-through durable and
	// drops the data below it in one commit. If the data were dropped first, a crash could forget
	// archived-through, and the node would call the dropped records absent (H5).
	Archived(now protocol.Time, log protocol.LogID, objects []protocol.ArchivedObject)
}

// Key identifies a stretch. A zero Label stands for a look at everything that the store has of a
// log.
type Key struct {
	Log      protocol.LogID
	Label    protocol.Epoch
	SegStart protocol.LSN
	First    protocol.LSN
	Snapshot bool // of a failure snapshot
}

func keyOf(s *protocol.Segment) Key {
	return Key{Log: s.Log, Label: s.Label, SegStart: s.SegStart, First: s.First}
}

// Look reports whether the key stands for a look at the store.
func (k *Key) Look() bool { return k.Label == 0 }

// Job is one task at the object store: to archive Segment or, if Key.Look, to find out what the
// store has of the log above Key.First. Whoever accepts a job must take a view of the shard's store
// at the same moment, so that records, labels and watermark are one snapshot (A3). Its outcome must
// be reported to the planner.
type Job struct {
	Key     Key
	Segment protocol.Segment
	// Late is the time from which on another node may be writing the same stretch. For a failure
	// snapshot it is zero.
	Late protocol.Time
}

// Outcome says how a job ended.
type Outcome uint8

const (
	// Done: the object store has answered, or has accepted the object. Report.Objects lists what it
	// holds.
	Done Outcome = iota
	// Untried: the job was not attempted.
	Untried
	// Stale: the records have changed since the job was planned. They are planned again at once.
	Stale
	// Unreachable: the object store does not answer. The job is repeated after a pause, or as soon
	// as the store answers.
	Unreachable
	// Failed: the job is repeated after a pause.
	Failed
	// Learned: this is not the outcome of a job. Objects lists what another node's pack holds of
	// the log.
	Learned
)

// Report says how a job ended and what the object store is now known to hold. A failure may have
// Objects, too.
type Report struct {
	Key     Key
	Outcome Outcome
	Objects []protocol.ArchivedObject
}

// World is what a planner has to know about the rest of its node.
type World struct {
	// Answered counts the node's jobs that the object store has completed. When it rises, stretches
	// that wait for the store to answer are due again.
	Answered uint64
	// Living says which nodes are alive. Sought is called for incarnations that it does not know.
	Living *protocol.Living
	Sought func(inc protocol.Incarnation, now protocol.Time)
}

// Package archiver decides which records a shard archives, and when. A segment gets its own object.
// Short ranges from many logs share a pack. If some of a log's nodes are down, the log's tail goes
// into a failure snapshot.
//
//	shard ── changed logs ──► Planner ──── jobs ───► package work ──► object store
//	      ◄── Archived ──────         ◄── reports ──
//
// The planner is a deterministic state machine. Its inputs are the time, the state of the shard's
// logs, and the reports of finished jobs. It has no clock, goroutine, channel, object store or
// random source. So a node and the simulator can run the same code.
//
// The nodes of a log are ranked for each segment. The node of rank 0 archives the segment
// immediately. The node of rank k takes over after k grace periods, and checks the store before it
// writes. So a healthy cluster makes one PUT per segment (A2).
//
// The planner visits a log when the log changes (protocol.Shard.Touched), when one of its jobs
// ends, or when a scheduled time arrives. So the cost of a tick depends on the work due, and idle
// logs cost nothing. A log that is never visited is never archived, so every visit must schedule
// the next one (Planner.visitLog).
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
	// Grace is how long a node waits for the node ranked before it to archive a segment.
	Grace protocol.Time
	// PackEvery is the interval between the packer's rounds; 0 disables packing.
	PackEvery protocol.Time
	// PackShare limits packing to ranges that end within the first 1/PackShare of a full segment.
	// The ranges must also end within the segment's first MiB. Default 16.
	PackShare uint64
	// WatchEvery is how often the planner looks for logs that need a failure snapshot. Default 250
	// ms.
	WatchEvery protocol.Time
	// Retry is the delay before revisiting a range whose records were not yet in the shard's store.
	// Default 50 ms.
	Retry protocol.Time
	// FirstPause and LastPause are the shortest and longest pause after a failure. Each pause is
	// twice the one before. Defaults 1 s and 30 s.
	FirstPause, LastPause protocol.Time
	// Recheck is the delay before a range is checked again. The delay applies if the range is in
	// the object store but the log's archived-through LSN has not reached the range. Default 1 min.
	Recheck protocol.Time
	// CacheBytes is the size of the shard's cache of recent records. The segments of a fast log
	// are read before they leave that cache. Zero disables this.
	CacheBytes uint64
	// MaxCacheBytes is the size up to which that cache may grow; see cache.go. Default CacheBytes.
	MaxCacheBytes uint64
	// Rules enables deliberate bugs. Only the simulator sets it.
	Rules Rules
}

// Rules holds switches that each break one rule. Production uses the zero value; see
// protocol.Rules.
type Rules struct {
	// NoRanks breaks A2: a node archives every complete segment at once, without checking whose
	// turn it is.
	NoRanks bool
}

const (
	// patience is the number of grace periods that a node waits before checking the object store
	// for records that it lacks.
	patience = 5
	// packLimit is the highest segment offset, in bytes, at which a packed range may end. It
	// applies no matter how large the log's segments are.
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
	c.MaxCacheBytes = max(c.MaxCacheBytes, c.CacheBytes)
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

// Shard is the planner's view of its shard; shard.Core implements it. It is called only from within
// the planner's methods, on the shard's thread.
type Shard interface {
	Touched(visit func(protocol.LogID))
	FlushableOf(log protocol.LogID, now protocol.Time, visit func(protocol.Segment))
	BehindOf(log protocol.LogID, visit func(log protocol.LogID, archived protocol.LSN, blank bool))
	// RangeBytes returns the total size of a range's records, and the segment offset at which the
	// range ends. An error may be temporary: records of the current batch are not in the store yet.
	RangeBytes(s protocol.Segment) (bytes, end uint64, err error)
	Endangered(living *protocol.Living, unknown func(protocol.Incarnation),
		visit func(log protocol.LogID, rank int, limit protocol.LSN, absent uint64))
	Snapshot(log protocol.LogID, limit protocol.LSN, now protocol.Time, visit func(protocol.Segment))
	// Archived receives a log's archived objects. In one commit, it persists the archived-through
	// LSN and drops the data below that LSN. If the data were dropped first, a crash could lose the
	// new archived-through LSN, and the node would report the dropped records as absent (H5).
	Archived(now protocol.Time, log protocol.LogID, objects []protocol.ArchivedObject)
}

// Key identifies a range of records. A key with a zero Label stands for a listing of the log's
// archived objects.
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

// IsListing reports whether the key stands for a listing.
func (k *Key) IsListing() bool { return k.Label == 0 }

// Job is one object store task. Normally it archives Segment. If Key.IsListing is true, it lists
// the log's objects above Key.First instead. The caller must take a view of the shard's store when
// it accepts the job, so that records, labels and watermark are consistent (A3). The caller must
// later report the outcome to the planner.
type Job struct {
	Key     Key
	Segment protocol.Segment
	// Late is the time after which another node may be writing the same range. It is zero for a
	// failure snapshot.
	Late protocol.Time
	// Within, if not zero, limits the time over which a worker may spread reading the records.
	Within protocol.Time
	// HashOnly means that the job only prepares a later job for the same range (archive.HashAhead).
	// Its outcome is always Hashed.
	HashOnly bool
	// LookOnly means that the job writes nothing. Unless it finds the whole range, it is Untried.
	LookOnly bool
}

// Outcome says how a job ended.
type Outcome uint8

const (
	// Done means that the job succeeded. Report.Objects lists the objects found or written.
	Done Outcome = iota
	// Untried means that the job was not attempted.
	Untried
	// Stale means that the records changed after the job was planned. They are replanned
	// immediately.
	Stale
	// Unreachable means that the object store did not reply. The job is retried after a pause, or
	// as soon as the store is back.
	Unreachable
	// Failed means that the job hit another error. It is retried after a pause.
	Failed
	// Learned marks a report that does not come from a job. Report.Objects lists the log's ranges
	// that were found in another node's pack.
	Learned
	// NoRound marks a report that the packer could not begin a round, because the object store
	// failed. It concerns no log.
	NoRound
	// Hashed means that a job with HashOnly has ended. If it failed, the range's next job runs into
	// the same error.
	Hashed
	// Unsynced means that too few nodes have synced the records (A9). The job is retried after a
	// pause.
	Unsynced
)

// Report describes how a job ended and which objects are now known to exist. Even a failed job may
// report Objects.
type Report struct {
	Key     Key
	Outcome Outcome
	Objects []protocol.ArchivedObject
}

// World describes the rest of the node to a planner.
type World struct {
	// Answered counts the node's jobs that the object store has carried out. When the count rises,
	// the planner retries the ranges that were waiting for the store.
	Answered uint64
	// Written counts the bytes that the shard has written to its store.
	Written uint64
	// Living says which nodes are alive. Monitor is called for incarnations that Living does not
	// know.
	Living  *protocol.Living
	Monitor func(inc protocol.Incarnation, now protocol.Time)
	// Short means that the shard is short of disk space; see short.go. Lacks is then called for a
	// log whose next committed record is neither here nor in the archive. The log's other nodes
	// should be asked to archive it (ArchiveTail).
	Short bool
	Lacks func(protocol.LogID)
}

package report

import (
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/metrics"
)

// An append passes through three stages on a node: building the batch, committing it, and queuing
// the replies.
const (
	stageApply = iota
	stageWrite
	stageReply
	stages
)

// StageNames holds the values of the label stage.
var StageNames = [stages]string{"apply", "write", "reply"}

// durabilities labels a batch as forced to the device or acknowledged from memory. A batch is
// acknowledged from memory only if all its logs use memory durability (P14).
var durabilities = [2]string{"disk", "memory"}

// Meter holds a shard's metrics. They are atomic, so reading them never blocks the shard.
type Meter struct {
	requests [protocol.KindEnd]atomic.Uint64
	refused  [protocol.KindEnd][protocol.StatusEnd]atomic.Uint64 // by the kind of the request
	stages   [2][stages]metrics.Histogram
	total    metrics.Histogram // the sum of the stages
	records  atomic.Uint64     // records written, as of the last report
	Full     atomic.Bool       // appends are refused for lack of space
	Logs     atomic.Int64      // number of logs, updated periodically
	Held     atomic.Int64      // like Logs, without those that have moved to other nodes
	Credit   atomic.Uint32     // what the acks carry
	last     atomic.Pointer[shardSample]

	Appends int // appends in the current batch; used only by the shard's thread
}

// Stepped counts a request that the shard processes.
func (t *Meter) Stepped(m protocol.Request) {
	k := m.MessageKind()
	t.requests[k].Add(1)
	if k == protocol.KindAppend {
		t.Appends++
	}
}

// Opens returns how often the shard was told that a log has been opened or deleted.
func (t *Meter) Opens() uint64 {
	return t.requests[protocol.KindActivate].Load() + t.requests[protocol.KindDrop].Load()
}

// CountReply counts the reply to a request of kind k if it is a refusal.
func (t *Meter) CountReply(k protocol.Kind, s protocol.Status) {
	if s != protocol.StatusOK && s < protocol.StatusEnd {
		t.refused[k][s].Add(1)
	}
}

// Times records the stage latencies of a batch's appends.
func (t *Meter) Times(appends int, forced bool, apply, write, reply time.Duration) {
	n := uint64(appends)
	h := &t.stages[0]
	if !forced {
		h = &t.stages[1]
	}
	h[stageApply].Observe(apply, n)
	h[stageWrite].Observe(write, n)
	h[stageReply].Observe(reply, n)
	t.total.Observe(apply+write+reply, n)
}

// shardSample holds a shard's statistics at one point in time.
type shardSample struct {
	core    shard.Stats
	totals  protocol.Totals
	store   lst.Stats
	socket  ring.Stats
	parked  int
	waiting int // datagrams that exceeded their log's share of a batch
	unsent  uint64
	// unarchived holds the number of unarchived bytes per tenant, if any tenant has a limit on such
	// bytes.
	unarchived map[string]uint64
	exposures  exposures
	stuck      int // logs that have waited too long for an open to finish
}

// sample captures the shard's statistics. It runs on the shard's thread.
func (t *Shard) sample(totals protocol.Totals, unarchived map[string]uint64, x exposures, stuck int) *shardSample {
	local := t.thread.Local()
	p := &shardSample{
		core:    t.core.Stats(),
		totals:  totals,
		store:   t.core.Store().Stats(),
		socket:  local.Socket,
		parked:  local.Parked,
		waiting: local.Waiting,
		unsent:  local.Unsent,

		unarchived: unarchived,
		exposures:  x,
		stuck:      stuck,
	}
	t.metrics.last.Store(p)
	return p
}

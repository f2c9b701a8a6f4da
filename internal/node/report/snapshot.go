package report

import (
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

// Depth says how much of a Snapshot is filled. Each depth includes those before it, and takes more
// of the node's locks. A health check must not wait for a lock whose holder waits for the logger.
type Depth int

// The depths of a snapshot.
const (
	Vitals     Depth = iota // the process and its shards
	Readiness               // the object store
	Watch                   // the peers, and the counts that become events
	Everything              // all other counts
)

// Snapshot is the state of a node at about one moment, without its logs. While the node starts,
// only the fields marked "always" are filled.
type Snapshot struct {
	// Vitals

	Phase       string        // always: what the startup is doing; empty once the node serves
	Stopping    bool          // always
	Uptime      time.Duration // always
	Now         protocol.Time // always: the shards' clock
	Incarnation protocol.Incarnation
	Cluster     wire.ClusterID
	Address     string
	Living      *protocol.Living
	Shards      []ShardSnapshot
	Disks       []datadir.State
	Hazards     []hazard.Found

	// Readiness; always

	StoreLost      error         // why the object store is not the cluster's
	Displaced      error         // why no client finds the node under its name
	Unadopted      error         // why the logs do not count on the node's disk yet
	StoreFailing   time.Duration // how long it has not answered
	StoreError     error
	StoreRefusing  time.Duration // how long writes of metadata have been failing
	StoreRefusal   error
	StoreSlow      time.Duration // how long its reads take, if they are slow
	Credentials    error         // why others must refuse the node's credentials
	ArchiveFailing time.Duration // how long nothing could be archived
	ArchiveError   string
	SpoiltObject   string // as in Status
	// These are the files of package contested.
	UncheckedFiles, ReplacedFiles []string
	// MissingObjects is as in Status.
	MissingObjects []string

	// Watch

	Self             meta.NodeRecord // as last read
	Peers            []Peer
	Denied           [auth.ReasonEnd]uint64
	FailureSnapshots uint64

	// Everything

	ExpectedMemory int64                 // always: in bytes
	Requests       []*storecount.Counter // always: to the object store; they go on counting
	// DroppedMessages counts the log messages that have not reached their reader; always.
	DroppedMessages uint64
	// These count the requests with which the node tested the store when it started.
	StartPuts, StartGets, StartLists uint64

	Identity                                    Identity
	ShardDiskBudget, ShardCache                 int64 // in bytes, for each shard
	Flush                                       FlushStatus
	FlushWaiting                                int64 // jobs that wait for a worker
	Pack                                        PackStatus
	Collect                                     CollectStatus
	Forgotten                                   uint64 // logs that the collector has dropped
	HandedOver, HandoversAborted, HandoverBytes uint64 // between shards
	Repairs                                     []Repair
	HTTP                                        HTTPStatus
	Security                                    SecurityStatus
	Heal                                        heal.Status
	ReplaceIn                                   map[protocol.NodeID]time.Duration // see heal.Healer.Countdowns
	Zones                                       Zones
	RoundTrips                                  *metrics.Histogram // of heartbeats; it goes on counting
}

// Serving reports whether the node's startup was complete.
func (v *Snapshot) Serving() bool { return v.Phase == "" }

// ShardSnapshot is what any goroutine can tell about a shard.
type ShardSnapshot struct {
	// Vitals

	Latched error  // why its store has failed for good
	Alive   bool   // its goroutine runs
	Dir     string // its data directory
	// StuckFor, if not zero, is how long its goroutine has been unable to serve. Stalled means that
	// it is stuck, or that its disk hangs. Storeless means that it waits for space for a new store.
	StuckFor           time.Duration
	Stalled, Storeless bool

	// Everything

	Counts            ShardCounts // Unanswered lacks Local.Unsent
	Inbox, InboxBytes int
}

// Local is the state that only a shard's goroutine may read.
type Local struct {
	Port    uint16
	Counts  ShardCounts // Unanswered lacks Unsent
	Unsent  uint64      // replies that could not be sent
	Socket  ring.Stats
	Parked  int // reads that wait for the watermark
	Waiting int // requests that exceeded their log's share of a batch
}

// Peer is another node, as the heartbeats see it.
type Peer struct {
	meta.NodeRecord
	Down    bool
	Problem string        // why the last heartbeat failed
	Unwell  bool          // it has answered that heartbeat with the status 503
	RTT     time.Duration // smoothed
	Hearsay bool          // see PeerStatus
}

// Zones counts the traffic between and within zones.
type Zones struct {
	CrossedBytes      uint64                     // from clients in other zones
	Relayed           [transport.RelayEnd]uint64 // packets for peers, by outcome
	Accepted, Refused uint64                     // packets from forwarders
}

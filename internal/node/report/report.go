// Package report describes a running node to people and programs: status, metrics, health, events,
// the dashboard, the doctor's examination, the protection of its logs, and surveys of the cluster.
//
// It knows the node only as a [Host], which fills a [Snapshot], and each shard's goroutine only as
// a [Thread]. Whatever visits all logs of a shard is a [Walk], which that goroutine advances
// between its batches.
package report

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
)

// Config holds what is known when the node is created, and never changes.
type Config struct {
	ID         protocol.NodeID
	Process    uint64 // a random number of this process
	Zone       string
	Dir        string // the data directory for the node's own files
	Store      string // the object store, for messages
	Durability string // the disk write mode, in words
	Buffered   bool
	DiskBudget int64        // in bytes, for all shards; 0 means no limit
	Prices     *cost.Prices // nil means the built-in table

	StoreGrace, PeerInterval time.Duration // as in the node's configuration

	// CheckStart tries what a start of the node would need, until its context ends.
	CheckStart func(context.Context) StartCheck
	// WaitingCredentials returns why the store's changed credentials are not in use, or nil.
	WaitingCredentials func() error
	// ConfirmStore checks now whether the object store is still the cluster's. It returns nil if
	// the store does not answer.
	ConfirmStore func(context.Context) error
	// ReadStoreClock writes to the object store, to learn its time.
	ReadStoreClock func(context.Context) (meta.StoreClock, error)

	Credentials *auth.Files // nil if the node has none
	Logger      *slog.Logger
	Sparse      *sparselog.Logger
	Stopping    <-chan struct{} // closed when the node begins to stop
}

// Host is the node. Any goroutine may call its methods, and none of them waits for a shard.
type Host interface {
	// Snapshot returns the node's current state, to the given depth.
	Snapshot(Depth) *Snapshot
	// Owner returns the index of a log's shard.
	Owner(protocol.LogID) int
	// Access reports whether the node accepts a request's credentials, and whether they allow
	// monitoring.
	Access(*http.Request) (known, monitor bool)
	// Transport adds the node's credentials to requests for other nodes.
	Transport(*http.Transport) Transport
	// SawNodes tells the node how many nodes are registered, so that it can look for new ones.
	SawNodes(count int)
	// ReviewLogs has the node check whether the logs have moved to other nodes.
	ReviewLogs(...protocol.LogID)
	// Overtaken has the node check whether others have archived a log up to the given LSN.
	Overtaken(protocol.LogID, protocol.LSN)
	// CapsTenants reports whether any tenant has a limit on its unarchived bytes.
	CapsTenants() bool
	// EachRefusal visits the nonzero counts of requests that exceeded a tenant's limit.
	EachRefusal(visit func(tenant, limit string, refused uint64))
	// FreeBytes returns each shard's share of the free space on its disk, where that is known. It
	// hangs if a file system does.
	FreeBytes() map[int]int64
}

// Transport carries requests to other nodes.
type Transport interface {
	http.RoundTripper
	CloseIdleConnections()
}

// Thread is the goroutine that drives a shard.
type Thread interface {
	// Post queues a query and wakes the goroutine. It does not block.
	Post(Query)
	// Local returns the state that the goroutine owns. Only that goroutine may call it.
	Local() Local
}

// Query is a question for a shard. Exactly one of its functions is called, unless the shard hangs.
// Neither may block.
type Query struct {
	Answer  func(now protocol.Time) // runs on the shard's goroutine
	Abandon func()                  // the shard has stopped
}

// Walk visits all logs of a shard, a few at a time. Only the shard's goroutine may use it.
type Walk interface {
	// Advance visits the next few logs, if a walk is in progress. It reports whether logs remain.
	Advance(now protocol.Time) (more bool)
	// Forget frees a result that has expired.
	Forget(now protocol.Time)
	// Abandon ends the walk for good, because the shard stops.
	Abandon()
}

// Reporter reports on one node. The node calls Init, AddShard and Shard.Open, and Start, in that
// order. Events, health and metrics work from Init on.
type Reporter struct {
	cfg    Config
	host   Host
	shards []*Shard

	catalog    *meta.Catalog
	index      *index.Index
	client     *http.Client // for other nodes
	background *sync.WaitGroup

	pages       pages
	encoded     encodedStatus
	recorder    recorder
	board       board
	below       belowSince
	assessor    assessor
	alerting    alerting
	mirrors     mirrors
	storeClock  storeClock
	examination examination
	startChecks startChecks
	surveying   chan struct{} // holds a token while a survey runs
}

// Init reads what earlier runs have left in the data directory.
func (rep *Reporter) Init(cfg Config, host Host) {
	rep.cfg = cfg
	rep.host = host
	rep.storeClock = storeClock{read: cfg.ReadStoreClock, turn: make(chan struct{}, 1)}
	rep.surveying = make(chan struct{}, 1)
	rep.assessor.wake = make(chan struct{}, 1)
	rep.assessor.renewed = make(chan struct{})
	rep.openEvents()
	rep.alerting.readLatched(cfg.Dir)
}

// Start begins the background work, which ends with ctx and is counted in wg. The shards must be
// running.
func (rep *Reporter) Start(
	ctx context.Context, wg *sync.WaitGroup, cluster wire.ClusterID, catalog *meta.Catalog, logs *index.Index,
	peers *http.Client,
) {
	rep.index = logs
	rep.background = wg
	rep.catalog = catalog
	rep.client = peers
	rep.startMirrors(ctx, cluster)
	rep.startDashboard(ctx, cluster)
	wg.Go(func() { rep.watchProtection(ctx) })
	wg.Go(func() { rep.keepAssessing(ctx) })
	wg.Go(func() { rep.noticeEvents(ctx) })
}

// Shard reports on one shard. Only the shard's goroutine may call its exported methods.
type Shard struct {
	rep      *Reporter
	index    int
	thread   Thread
	metrics  *Meter
	core     *shard.Core
	dir      string
	recovery *lst.RecoveryReport

	inspections atomic.Int32 // calls of inspect that wait for the thread

	// The shard's goroutine owns the remaining fields.
	statuses logWalk[ShardStatus]
	briefs   logWalk[ShardStatus]
	ids      logWalk[ShardStatus]
	samples  logWalk[*shardSample]
	ranker   ranker
	reopens  map[protocol.LogID]protocol.Epoch // see NoteRecord
	openers  map[protocol.LogID]opener         // see NoteRecord
	fences   map[protocol.LogID]fence          // see fencedFor

	earlierRecords uint64 // written to stores that were replaced
}

// AddShard adds the next shard, whose goroutine counts in meter.
func (rep *Reporter) AddShard(thread Thread, meter *Meter) *Shard {
	t := &Shard{rep: rep, index: len(rep.shards), thread: thread, metrics: meter}
	rep.shards = append(rep.shards, t)
	return t
}

// Open returns the walks over a shard that was recovered from dir. The node calls it before the
// shard's goroutine runs, and that goroutine calls it when it replaces the store.
func (t *Shard) Open(core *shard.Core, dir string, recovery *lst.RecoveryReport) []Walk {
	if t.core != nil {
		t.earlierRecords += t.core.Stats().Records
	}
	t.core = core
	t.dir = dir
	t.recovery = recovery
	t.makeWalks()
	return []Walk{&t.statuses, &t.briefs, &t.ids, &t.ranker, &t.samples}
}

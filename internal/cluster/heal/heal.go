// Package heal keeps every log on nodes that are alive and wanted. It is the "higher-level
// monitoring component" that the paper leaves as future work (section 4.3).
//
// Every node runs a Healer, and one of them leads by a lease in the metadata store. The leader
// gives up nodes that have been silent for too long, finds the logs that are in the wrong place,
// and has them moved:
//
//	leader ── order ──► every node ── reply to a waiting request ──► the log's live writer (P11)
//	   └───── no writer claims the order ──► the leader opens the log as maintenance (P16)
//
// The logs of a disk that hangs move in the same way. The leader also has logs opened where they
// are, to end a node's doubt; see doubts.go.
//
// The leader keeps nothing that matters in memory. Drains and failures are in the nodes' records,
// resizes are in the logs' records, and the lease notes a rebalance, so any other node can take
// over. No rule of safety depends on this package, because every move is an open.
//
// A live writer moves its own log, because it knows its pending records and need not be fenced.
// Orders in acks would miss idle writers, and polling the store would cost requests for each log.
// One node always leads, so commands have an address and opens do not fence each other. The lease
// has no deadline: each node times it on its own clock, so wrong clocks do no harm.
package heal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The defaults of Config.
const (
	DefaultReplaceAfter        = 10 * time.Minute
	DefaultReplaceStoppedAfter = 24 * time.Hour
	DefaultMaxFailed           = 2
	DefaultSwapsPerSecond      = 200
	DefaultScanEvery           = time.Hour
)

// Config configures a Healer. The leader's settings apply, so give all nodes the same ones.
type Config struct {
	// Connect returns the client that moves logs. It is required, and is called when first needed.
	Connect func(context.Context) (Client, error)
	// ReplaceAfter is how long a node may give no sign of life before its logs are moved.
	// ReplaceStoppedAfter applies instead if the node was shut down in order. Negative means never.
	ReplaceAfter, ReplaceStoppedAfter time.Duration
	// MaxFailed is the number of simultaneous failures up to which the healer acts. A failure is
	// one silent host, or a zone whose nodes are all silent.
	MaxFailed int
	// SwapsPerSecond bounds the compare-and-swaps that moves cause in any one second. A move takes
	// two, so a limit of 1 allows one move every two seconds.
	SwapsPerSecond int
	// ScanEvery is the interval between scans of all logs when nothing calls for one. Such a scan
	// finds what a lost notice has hidden, and tells the nodes which of their logs have changed.
	ScanEvery time.Duration
}

// Fill sets the defaults and validates c.
func (c *Config) Fill() error {
	for _, d := range []struct {
		value *time.Duration
		def   time.Duration
	}{
		{&c.ReplaceAfter, DefaultReplaceAfter}, {&c.ReplaceStoppedAfter, DefaultReplaceStoppedAfter},
		{&c.ScanEvery, DefaultScanEvery},
	} {
		if *d.value == 0 {
			*d.value = d.def
		}
	}
	if c.MaxFailed == 0 {
		c.MaxFailed = DefaultMaxFailed
	}
	if c.SwapsPerSecond == 0 {
		c.SwapsPerSecond = DefaultSwapsPerSecond
	}
	if c.MaxFailed < 0 || c.SwapsPerSecond < 0 {
		return fmt.Errorf("healing: %d failures and %d swaps per second; both must be positive",
			c.MaxFailed, c.SwapsPerSecond)
	}
	return nil
}

// term returns the length of the lease. It is short enough for another node to take over before a
// dead leader is due for replacement. It is long enough for stores that allow one write per object
// and second.
func (c *Config) term() time.Duration {
	if c.ReplaceAfter < 0 {
		return time.Minute
	}
	return min(max(c.ReplaceAfter/2, 4*time.Second), time.Minute)
}

// ErrWriterActive is the error of a Client.Move that found the log's writer at work.
var ErrWriterActive = errors.New("the writer is active")

// Client is the part of the client library that the healer uses. Package mover implements it.
type Client interface {
	// Move moves a log by a maintenance open, if its writer has been silent for the given time.
	Move(ctx context.Context, log string, nodes []string, qw int, silentFor time.Duration) error
	// RetireNode retires a node. If a log still names the node, the error has the type Invalid.
	RetireNode(ctx context.Context, name string) error
	Close() error
}

// Peer is a registered node, as the local node sees it.
type Peer struct {
	meta.NodeRecord
	// Answers means that the node's latest heartbeat succeeded.
	Answers bool
	// Silence is the time since the node last answered. It does not include time before the local
	// node started to listen. Unrenewed is the time since its record was last seen to be renewed.
	Silence, Unrenewed time.Duration
	// Full means that the node has used up its disk budget.
	Full bool
	// Doubts means that the node has damaged logs.
	Doubts bool
	// Opens counts the opens and deletions of logs that the node has heard of since it started.
	Opens uint64
	// Stalled, if not nil, holds the logs that the node has been unable to serve for StalledFor,
	// although it answers.
	Stalled    protocol.LogSet
	StalledFor time.Duration
}

// stalls reports whether the node has said that it cannot serve a log.
func (p *Peer) stalls(log protocol.LogID) bool { return p.Stalled != nil && p.Stalled.Has(log) }

// Usage is what a node knows about a log.
type Usage struct {
	Bytes   uint64 // stored and not archived
	Records uint64 // the number of records in Bytes
	Highest protocol.LSN
	// Committed is how far the node knows the log to be committed.
	Committed protocol.LSN

	// Name, Members and Qw are those of the Activated epoch.
	Name      string
	Activated protocol.Epoch
	Members   []protocol.Incarnation
	Qw        int
	// InDoubt means that the node cannot tell where the log ends (D1), and Unsure that it has yet
	// to read the log's metadata (D2).
	InDoubt, Unsure bool
}

// Host is the node in which a Healer runs. All methods may be called concurrently.
type Host interface {
	// Peers returns all registered nodes, including the local one. It does not block.
	Peers() []Peer
	// Refresh rereads the nodes' records and sends each node a heartbeat.
	Refresh(ctx context.Context) error
	// Silence is like Peer.Silence for any incarnation. Heard is false if it has never answered.
	Silence(protocol.Incarnation) (silence time.Duration, heard bool)
	// Call sends a request with a JSON body to another node, and decodes the reply unless out is
	// nil.
	Call(ctx context.Context, address, path string, in, out any) error
	// Usage asks a node about its logs. If with is not empty, the answer may leave out the logs
	// that have none of those members.
	Usage(ctx context.Context, address string, with []protocol.Incarnation) (map[protocol.LogID]Usage, error)
	// Record adds an event to the node's journal.
	Record(events.Event)
	// ReviewLogs makes the node check whether it still holds the given logs.
	ReviewLogs(...protocol.LogID)
	// LogChanged tells the node of a new version of the record of one of its logs.
	LogChanged(Change)
}

// Healer is one node's part in healing.
type Healer struct {
	cfg     Config
	host    Host
	catalog *meta.Catalog
	index   *index.Index
	log     *sparselog.Logger
	self    meta.LeaseRecord // the lease as this process writes it
	board   board
	done    <-chan struct{}

	connecting slowlock.Mutex
	client     Client

	leasing slowlock.Mutex // held during requests for the lease
	seenAt  time.Time      // when the lease's current revision was first seen, or its write began
	leading sync.WaitGroup

	mu     sync.Mutex
	lease  meta.Lease
	leader *leader // nil unless this node leads
	ctx    context.Context
}

// New returns the healer of the node with the given name and HTTP address. It works until ctx ends.
// The caller must call cfg.Fill before New, and Run after it.
func New(
	ctx context.Context, cfg Config, host Host, catalog *meta.Catalog, logs *index.Index,
	id protocol.NodeID, address string, log *sparselog.Logger,
) *Healer {
	h := &Healer{cfg: cfg, host: host, catalog: catalog, index: logs, log: log, ctx: ctx, done: ctx.Done()}
	h.self = meta.LeaseRecord{Holder: id, Address: address, Process: catalog.Nonce(), TermMS: cfg.term().Milliseconds()}
	h.board.init(h.self.Process[:8])
	return h
}

// Run takes part in the election, and leads whenever it wins. It returns when the healer's context
// has ended and all work has stopped.
func (h *Healer) Run() {
	// A node that knows no nodes yet would note in the lease that it has no majority, and the next
	// node would take the lease away.
	for end := time.Now().Add(time.Second); len(h.host.Peers()) == 0 && time.Now().Before(end); {
		if retry.Sleep(h.ctx, 10*time.Millisecond) != nil {
			break
		}
	}
	for announced := false; h.ctx.Err() == nil; {
		if err := h.elect(h.ctx); err != nil && h.ctx.Err() == nil {
			h.log.Repeat(slog.LevelWarn, "", "cannot read or write the healer's lease", "error", err)
		}
		if !announced { // the leader may not know this node yet
			announced = h.notify(h.ctx, notice{Joined: true}) == nil
		}
		h.awaitElection()
	}
	h.leasing.Lock()
	defer h.leasing.Unlock()
	h.leading.Wait()
	if lease, leader := h.current(); leader != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second) // a renewal may delay it by one
		defer cancel()
		free := meta.LeaseRecord{Process: h.self.Process, Rebalancing: leader.rebalancing()}
		free.Replans = leader.replanCount()
		_, _ = h.catalog.SwapLease(ctx, lease, free) // or it expires
	}
	h.connecting.Lock()
	defer h.connecting.Unlock()
	if h.client != nil {
		_ = h.client.Close() // it does not own the store, so it cannot fail
	}
}

// awaitElection waits for a third of a term. It returns earlier if the leader stops answering,
// because the leader may have released the lease. It also does when the leader begins to seem dead.
func (h *Healer) awaitElection() {
	lease, _ := h.current()
	answers := func() bool {
		p, err := lookUp(h.host.Peers(), lease.Record.Holder)
		return err == nil && p.Answers
	}
	seemsDead := func() bool {
		h.leasing.Lock()
		defer h.leasing.Unlock()
		_, dead := h.seemsDead(&lease.Record)
		return dead
	}
	answered, seemedDead := answers(), seemsDead()
	for end := time.Now().Add(h.cfg.term() / 3); time.Now().Before(end); {
		if retry.Sleep(h.ctx, min(time.Until(end), time.Second)) != nil {
			return
		}
		now := answers()
		if answered && !now || !seemedDead && seemsDead() {
			return
		}
		answered = now
	}
}

func (h *Healer) current() (meta.Lease, *leader) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease, h.leader
}

// Leader returns the node that held the lease when this one last looked, and whether this process
// leads.
func (h *Healer) Leader() (holder protocol.NodeID, leads bool) {
	lease, l := h.current()
	return lease.Record.Holder, l != nil
}

// elect renews the lease or takes it if possible, and starts or stops leading accordingly.
func (h *Healer) elect(ctx context.Context) error {
	h.leasing.Lock()
	defer h.leasing.Unlock()
	if h.ctx.Err() != nil {
		return h.ctx.Err()
	}
	if len(h.host.Peers()) == 0 {
		// Without peers the lease would claim no majority, and any other node could take it.
		_ = h.host.Refresh(ctx) // after a failure, that claim is the truth
	}
	ctx, cancel := context.WithTimeout(ctx, h.cfg.term()/2)
	defer cancel()
	lease, l := h.current()
	mine := h.self
	mine.Majority = h.cfg.judge(h.host.Peers()).majority
	var err error
	if l == nil {
		var read meta.Lease
		if read, err = h.catalog.LoadLease(ctx); err != nil {
			return err
		}
		if read.Record.Write != lease.Record.Write {
			h.seenAt = time.Now()
		}
		lease = read
	}
	if l != nil || h.mayTake(&lease.Record, mine.Majority) || mine.Majority && h.holderIsDead(ctx, &lease.Record) {
		mine.Rebalancing = lease.Record.Rebalancing
		if l != nil {
			mine.Rebalancing, mine.Replans = l.rebalancing(), l.replanCount()
		} else if mine.Rebalancing {
			mine.Replans = lease.Record.Replans + 1
		}
		began := time.Now()
		if next, failed := h.catalog.SwapLease(ctx, lease, mine); failed == nil {
			lease, h.seenAt = next, began
		} else {
			err = failed
		}
	}
	h.follow(lease, lease.Record.Process == mine.Process && time.Since(h.seenAt) < h.cfg.term() &&
		(err == nil || l != nil))
	return err
}

// mayTake reports whether the lease is free, has expired, or belongs to a node that is cut off.
func (h *Healer) mayTake(r *meta.LeaseRecord, majority bool) bool {
	return r.Holder == "" || r.Holder == h.self.Holder || h.timeLeft(r) < 0 || majority && !r.Majority
}

// timeLeft returns how long a lease lasts unless it is renewed. Callers hold leasing.
func (h *Healer) timeLeft(r *meta.LeaseRecord) time.Duration {
	return min(time.Duration(r.TermMS)*time.Millisecond, time.Minute) - time.Since(h.seenAt)
}

// deadAfter is how long a leader may give no sign of life before it loses an unexpired lease.
const deadAfter = 5 * time.Second

// seemsDead reports whether the lease's holder has neither answered this node nor renewed the lease
// for deadAfter. Callers hold leasing.
func (h *Healer) seemsDead(r *meta.LeaseRecord) (holder Peer, dead bool) {
	holder, err := lookUp(h.host.Peers(), r.Holder)
	return holder, err == nil && !holder.Answers && min(holder.Silence, time.Since(h.seenAt)) >= deadAfter
}

// holderIsDead reports whether the lease's holder seems dead, and the other nodes agree. A mistake
// only wastes work until that holder next tries to renew the lease. Callers hold leasing.
func (h *Healer) holderIsDead(ctx context.Context, r *meta.LeaseRecord) bool {
	holder, dead := h.seemsDead(r)
	longAgo := func(_ *Peer, ago time.Duration) bool { return ago >= deadAfter/2 } // heartbeats are not in step
	return dead && len(h.unheard(ctx, h.host.Peers(), []Peer{holder}, longAgo)) > 0
}

// follow notes the lease, and starts or stops the leader's work.
func (h *Healer) follow(lease meta.Lease, leads bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch h.lease = lease; {
	case leads && h.leader == nil:
		l := newLeader(h)
		l.inherit(&lease.Record)
		h.leader = l
		h.leading.Go(l.run)
	case !leads && h.leader != nil:
		h.leader.stop()
		h.leader = nil
	}
}

// connect returns the client, and creates it if necessary.
func (h *Healer) connect(ctx context.Context) (Client, error) {
	h.connecting.Lock()
	defer h.connecting.Unlock()
	if h.client != nil || h.ctx.Err() != nil {
		return h.client, h.ctx.Err()
	}
	c, err := h.cfg.Connect(ctx)
	if err == nil {
		h.client = c
	}
	return c, err
}

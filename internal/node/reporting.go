package node

import (
	"context"
	"net/http"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

// This file is the border to package report: the only code that reads the node on its behalf.

// The types that a node's methods return, and that its clients decode.
type (
	Status      = report.Status      // see Node.Status
	ShardStatus = report.ShardStatus // part of Status
	LogStatus   = report.LogStatus   // part of ShardStatus
	Identity    = report.Identity    // served at IdentityPath
	AuthMode    = report.AuthMode    // part of Identity
)

// The values of AuthMode.
const (
	AuthRequired     = report.AuthRequired
	AuthTransitional = report.AuthTransitional
	AuthInsecure     = report.AuthInsecure
	AuthLoopback     = report.AuthLoopback
)

// Status returns the status of the node and all its shards. If a shard does not reply in time, its
// Problem field says so.
func (n *Node) Status() Status { return n.reporter.Status() }

// Metrics returns the node's current metrics.
func (n *Node) Metrics() []metrics.Family { return n.reporter.Metrics() }

// Protection returns the node's current view of its logs. The node must be serving.
func (n *Node) Protection() report.Protection { return n.reporter.Protection() }

// Healthy returns an error if the node is stopping or needs a restart. It never waits for a shard.
func (n *Node) Healthy() error { return n.reporter.Healthy() }

// Record adds an event to the node's history and writes it as a log line. Any goroutine may call
// it, except a shard's thread, because the logger may block.
func (n *Node) Record(e events.Event) { n.reporter.Record(e) }

// The parts of ExpectedMemory, in bytes. docs/OPERATIONS.md lists them for the operator.
const (
	baseMemory = 160 << 20 // the program, its buffers, and garbage that is not collected yet
	logMemory  = 8 << 10   // an idle log
	nameMemory = 2 << 10   // a log of the whole cluster, in the index and in a survey
)

// ExpectedMemory returns the expected upper bound on the process's resident memory, in bytes. It
// adds up the memory budget, the segments being archived, a fixed base, and an amount per log and
// per session. It excludes large requests and requests queued during overload. These two kinds of
// request have separate limits. ExpectedMemory may be called at any time.
func (n *Node) ExpectedMemory() int64 {
	logs := int64(0)
	for _, t := range n.threads {
		logs += t.metrics.Logs.Load()
	}
	names := int64(0)
	if n.serving() {
		names = int64(n.index.Names())
	}
	sessions := int64(n.security.sessions.count() * len(n.threads))
	workers := int64(n.cfg.FlushWorkers*len(n.crews.byDisk)) + n.crews.allowedSpares()
	archiving := workers*protocol.DefaultSegmentBytes + n.cfg.ArchiveCacheBytes
	return n.cfg.MemoryBudgetBytes + archiving + baseMemory + logs*logMemory + names*nameMemory +
		sessions*sessionMemory
}

func (n *Node) reportConfig() report.Config {
	c := &n.cfg
	return report.Config{
		ID: c.ID, Process: n.process, Zone: c.Zone, Dir: n.dir.Home, Store: c.Store.String(), Prices: c.Prices,
		Durability: c.durability(), Buffered: c.Buffered, DiskBudget: c.DiskBudgetBytes, StoreGrace: c.StoreGrace,
		PeerInterval: c.PeerInterval, Credentials: n.security.files, Logger: c.Logger, Sparse: n.log, Stopping: n.done,
		CheckStart:         n.checkStart,
		ConfirmStore:       n.confirm,
		WaitingCredentials: func() error { return storecount.WaitingCredentials(c.Store) },
		ReadStoreClock: func(ctx context.Context) (meta.StoreClock, error) {
			return meta.ReadStoreClock(ctx, n.requests.probe.Wrap(c.Store), c.Root, c.ID)
		},
	}
}

// host implements report.Host.
type host struct{ n *Node }

func (h host) Snapshot(depth report.Depth) *report.Snapshot {
	n := h.n
	v := &report.Snapshot{Uptime: time.Since(n.started), Now: n.now()}
	if phase := n.phase.Load(); phase != nil {
		v.Phase = *phase
	} else {
		n.addVitals(v)
	}
	v.Stopping = n.stopping() // after the shards, or one that has just been stopped would look dead
	if depth >= report.Readiness {
		v.StoreLost = n.guard.problem()
		v.MissingObjects = n.bucket.missing()
		v.Displaced = n.guard.displacement()
		v.Unadopted = n.adoption.problem()
		v.UncheckedFiles, v.ReplacedFiles = n.contests.files.Paths()
		v.StoreFailing, v.StoreError = n.requests.health.Failing()
		v.StoreRefusing, v.StoreRefusal = n.requests.health.Refusing()
		v.StoreSlow = n.requests.health.Slow()
		v.ArchiveFailing, v.ArchiveError = n.flusher.failing()
		v.SpoiltObject = n.flusher.spoilt.recent()
		v.Credentials = n.security.invalid(time.Now())
	}
	if depth >= report.Watch && v.Serving() {
		n.addWatch(v)
	}
	if depth >= report.Everything {
		r := &n.requests
		v.ExpectedMemory = n.ExpectedMemory()
		if dropped := n.cfg.DroppedMessages; dropped != nil {
			v.DroppedMessages = dropped()
		}
		v.Requests = []*storecount.Counter{r.metadata, r.archive, r.proxy,
			r.probe}
		if v.Serving() {
			v.StartPuts = r.startPuts.Load()
			v.StartGets = r.startGets.Load()
			v.StartLists = r.startLists.Load()
			n.addWork(v)
			n.addShardCounts(v)
		}
	}
	return v
}

func (n *Node) addVitals(v *report.Snapshot) {
	v.Incarnation = n.dir.Inc
	v.Cluster = n.cluster
	v.Address = n.advertise
	v.Hazards = n.hazards.found
	v.Living = n.watcher.living.Load()
	v.Shards = make([]report.ShardSnapshot, len(n.threads))
	for i, t := range n.threads {
		store := t.store.Load()
		v.Shards[i] = report.ShardSnapshot{Dir: store.Disk.Path, Alive: t.vitals.alive.Load(),
			StuckFor: t.vitals.stuckFor(), Stalled: n.disks.stalledFor(&t.vitals) > 0,
			Storeless: t.vitals.storeless.Load() != 0}
		if store.Disk.Lost() == nil { // otherwise the shard is getting another store
			v.Shards[i].Latched = store.core.Store().Err()
		}
	}
	v.Disks = n.disks.states()
}

func (n *Node) addWatch(v *report.Snapshot) {
	for r := range v.Denied {
		v.Denied[r] = n.security.denied[r].Load()
	}
	v.FailureSnapshots = n.flusher.snapshots.Load()
	w := &n.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	v.Self = w.self
	v.Living = w.living.Load()
	v.Peers = make([]report.Peer, len(w.nodes))
	for i, r := range w.nodes {
		down, _ := v.Living.Down(r.Incarnation)
		b := w.beats[r.ID]
		v.Peers[i] = report.Peer{NodeRecord: r, Down: down, Problem: b.problem, Unwell: b.unwell,
			RTT: w.rtt[r.ID], Hearsay: b.hearsay}
	}
}

func (n *Node) addWork(v *report.Snapshot) {
	v.Identity = n.identity()
	v.Heal = n.HealStatus()
	v.Security = n.securityStatus()
	v.RoundTrips = &n.watcher.roundTrips
	if h := n.healing.healer; h != nil {
		v.ReplaceIn = h.Countdowns()
	}
	v.Pack = n.packer.status()
	v.Collect = n.collector.status()
	v.Repairs = n.repairer.status()
	v.HandedOver, v.HandoversAborted, v.HandoverBytes = n.balancing.Counts()
	v.Forgotten = n.collector.Counts().Forgotten
	v.FlushWaiting = n.crews.waitingJobs()
	f := &n.flusher
	t := &n.traffic
	v.Flush = report.FlushStatus{Done: f.flushed.Load(), Failed: f.failed.Load(), Running: f.running.Load(),
		Snapshots: v.FailureSnapshots, Store: n.cfg.Store.String(), Archive: n.archive.Counters()}
	if text, at := f.last(); text != "" {
		v.Flush.LastError = text
		v.Flush.LastErrorAt = &at
	}
	v.HTTP = report.HTTPStatus{Running: int64(t.requests.Used()), Bytes: t.bodies.Bytes(), Served: t.served.Load(),
		Refused: t.refused.Load(), Malformed: t.malformed.Load(), Timeouts: t.timeouts.Load()}
	v.Zones.CrossedBytes = n.crossedByHTTP.Load()
	for o := range transport.RelayEnd {
		v.Zones.Relayed[o] = n.relay.Count(o)
	}
}

func (n *Node) addShardCounts(v *report.Snapshot) {
	options := n.cfg.storeOptions(len(n.threads))
	v.ShardDiskBudget = options.DiskBudgetBytes
	v.ShardCache = int64(options.TailCacheBytes)
	for i, t := range n.threads {
		s := &v.Shards[i]
		s.Counts = t.counts()
		s.Inbox, s.InboxBytes = t.inbox.depth()
		v.Flush.Pending += t.plan.pending.Load()
		v.Zones.CrossedBytes += t.zones.crossedBytes.Load()
		v.Zones.Accepted += t.zones.accepted.Load()
		v.Zones.Refused += t.zones.refused.Load()
	}
}

func (h host) Owner(log protocol.LogID) int { return h.n.owner(log) }

func (h host) Access(r *http.Request) (known, monitor bool) {
	by, err := h.n.authenticate(r)
	return err == nil, err == nil && (by == nil || by.identity.Has(auth.Monitor))
}

func (h host) Transport(base *http.Transport) report.Transport { return h.n.peerTransport(base) }

func (h host) SawNodes(count int) {
	w := &h.n.watcher
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stale = w.stale || count > len(w.nodes)+1
}

func (h host) ReviewLogs(ids ...protocol.LogID) { h.n.ReviewLogs(ids...) }

func (h host) Overtaken(log protocol.LogID, archived protocol.LSN) {
	h.n.threads[h.n.owner(log)].notify(logOvertaken{log, archived})
}

func (h host) CapsTenants() bool { return h.n.security.tenants.capped.Load() }

func (h host) EachRefusal(visit func(tenant, limit string, refused uint64)) {
	h.n.security.tenants.eachRefusal(visit)
}

func (h host) FreeBytes() map[int]int64 {
	shares := map[int]int64{}
	disks := h.n.disks.states()
	sharing := map[string]int64{}
	for _, d := range disks {
		sharing[d.Mount] += int64(len(d.Shards))
	}
	for _, d := range disks {
		if len(d.Shards) == 0 || d.HungForMS > 0 { // a lost disk may hang too
			continue
		}
		if free, known := freeBytes(d.Dir); known {
			for _, i := range d.Shards {
				shares[i] = free / sharing[d.Mount]
			}
		}
	}
	return shares
}

// Post implements report.Thread.
func (t *thread) Post(q report.Query) {
	if t.vitals.stuckFor() > 0 || !t.inbox.ask(q) { // queries would pile up at a thread that hangs
		q.Abandon()
	}
	t.socket.Wake()
}

// Local implements report.Thread.
func (t *thread) Local() report.Local {
	return report.Local{Port: t.port, Counts: t.counts(), Unsent: t.outbox.unsent, Socket: t.socket.Stats(),
		Parked: t.parkedCount + t.feeds.subscribers, Waiting: t.backlog.items}
}

func (t *thread) counts() report.ShardCounts {
	c := &t.counters
	return report.ShardCounts{
		Messages: c.messages.Load(), Batches: c.batches.Load(), BadPackets: c.badPackets.Load(),
		OtherCluster: c.otherCluster.Load(), OtherVersion: c.otherVersion.Load(), Unexpected: c.unexpected.Load(),
		Forwarded: c.forwarded.Load(), Overloaded: c.overloaded.Load(), InboxRefused: t.inbox.refusals(),
		Unanswered: c.lost.Load(),
	}
}

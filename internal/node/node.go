// Package node runs a log node. It surrounds internal/shard with threads, sockets, an HTTP server
// and background workers. Each shard has one goroutine, which processes requests in batches.
// Package report describes the node to the outside; reporting.go is all that it sees.
//
//	UDP, streams ────────────► shard thread: receive, step, commit ──► outbox ──► replies
//	                             ▲    │
//	HTTP, other shards ──► inbox ┘    ▼ jobs
//	                         ▲─────── workers: archive, repair, read metadata
//	                         reports
//
// # Invariants
//
//   - A data directory belongs to one process, one node and one cluster (ND1). See package datadir.
//   - A log belongs to the shard that already stores the log's state value (ND2). A hash chooses
//     the shard only for logs that no shard stores yet. Otherwise a restart with a different shard
//     count would lose the log's promise. Busy logs change shards; see handover.go.
//   - If a shard fails, the whole node stops and Run returns the error (ND3, P14). A partly working
//     node would leave its clients hanging. Only if its disk has failed, and another one works,
//     does the shard go on there with an empty store. See disks.go. A disk that hangs or is
//     full stalls only its own shards. See stalls.go.
//   - Queues are bounded, and a request that does not fit is refused immediately (ND4, P15).
package node

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/intake"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/network/stagetrace"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/balance"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/objstore"
)

// Node is a running log node.
type Node struct {
	cfg     Config
	dir     *datadir.Set
	cluster wire.ClusterID
	catalog *meta.Catalog
	index   *index.Index // of all logs; it stays empty unless the node leads or surveys
	archive *archive.Archive
	threads []*thread
	active  int // number of shards, from shard 0, that accept new logs
	owners  balance.Owners
	disks   diskWatch
	stores  storeOpener
	changes diskChanges

	network   hostnet.Network // nil but in tests
	udp       net.UDPAddr
	port      int
	advertise string
	listener  net.Listener
	mtu       int // see Config.MTU
	server    *http.Server
	traffic   traffic
	journal   journal
	streams   *intake.Slots
	reporter  report.Reporter
	echoes    doctor.Responder
	security  *security

	log      *sparselog.Logger
	requests requests // to the object store
	phase    atomic.Pointer[string]

	base       time.Time
	started    time.Time
	registered atomic.Bool
	crews      crewPool
	flusher    flusher
	urgency    urgency
	tails      tailAsker
	collector  collector
	packer     packer
	watcher    watcher
	lookups    lookups
	guard      guard
	bucket     bucketWatch
	contests   contests
	rollback   *rollbackGuard
	process    uint64 // random number of this process
	repairer   repairer
	healing    healing
	reviewer   reviewer
	balancing  balancing

	hazards    hazardCheck
	adoption   adoption
	limit      limitMarker
	neighbours neighbourhood
	packs      packExchange

	relay         *transport.Relay
	crossedByHTTP atomic.Uint64 // bytes of messages from other zones

	stop       context.CancelFunc
	background sync.WaitGroup // the tasks in tasks.go, what they start, and HTTP
	failed     chan error     // the first error of a part
	closing    sync.Once
	closed     error
	done       chan struct{} // closed when Close has begun

}

// Run runs a node until ctx ends or a component fails. It returns nil after a clean shutdown. After
// an error, the caller must exit the process with a non-zero status.
func Run(ctx context.Context, cfg Config) error {
	n, err := Start(ctx, cfg)
	if err != nil {
		return err
	}
	return n.Wait(ctx)
}

// Wait blocks until ctx ends, then closes the node and returns the result of Close. If a component
// fails first, Wait tries to close the node and returns that component's error. After an error, the
// caller must exit the process with a non-zero status.
func (n *Node) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
		defer n.announceStop()
		return n.Close()
	case err := <-n.failed:
		// The failure matters more than any error from Close. With a hung disk, Close may never
		// return, and the process exit cleans up instead.
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			n.reporter.MarkLatched()
			_ = n.Close()
		}()
		timer := time.NewTimer(2 * closeTimeout)
		defer timer.Stop()
		select {
		case <-closed:
		case <-timer.C:
		}
		return err
	}
}

// Start starts a node and returns once it is serving. ctx applies only to the startup. Errors
// describe the problem and how to fix it.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	if err := cfg.fill(); err != nil {
		return nil, err
	}
	udp, err := net.ResolveUDPAddr("udp", cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("node: listen address %q: %w", cfg.Listen, err)
	}
	secure := new(security)
	if err := secure.loadCredentials(&cfg, udp); err != nil {
		return nil, err
	}
	dir, err := datadir.Open(append([]string{cfg.Dir}, cfg.ExtraDirs...), cfg.ID,
		datadir.Options{FS: cfg.FS, HungAfter: cfg.StuckAfter})
	if err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, dir: dir, process: random64(), active: cfg.Shards, udp: *udp, base: time.Now(),
		security: secure, started: time.Now(),
		failed: make(chan error, 1), done: make(chan struct{})}
	n.rollback = newRollbackGuard(n)
	n.network = hostnet.Of(ctx)
	background, stop := context.WithCancel(hostnet.With(context.Background(), n.network))
	n.stop = stop
	n.log = sparselog.New(cfg.Logger)
	if secure.files != nil {
		secure.keys = n.newKeyRenewer()
	}
	n.reporter.Init(n.reportConfig(), host{n})
	n.requests.init()
	n.traffic.limit()
	n.streams = intake.NewSlots("streams", maxStreams, maxStreams/2)
	n.repairer.wants = make(chan repairJob, 4*repairWorkers)
	n.reviewer.wake = make(chan struct{}, 1)
	n.owners.Init(n.active, nil)
	n.makeThreads()
	n.connectParts()
	if err := n.start(ctx, background); err != nil {
		n.abandon()
		return nil, err
	}
	return n, nil
}

func (n *Node) start(ctx, background context.Context) error {
	joining, cancel := n.startContext(ctx, n.cfg.StartTimeout)
	defer cancel()
	// Set a phase before serving HTTP, because a node without a phase counts as started.
	n.enter("waiting for the object store")
	if err := n.hazards.checkDirs(); err != nil {
		return err
	}
	// Bind the sockets first. HTTP can then report the startup's progress, and datagrams that
	// arrive before the threads run are not lost.
	if err := n.listen(); err != nil {
		return err
	}
	var err error
	if n.catalog, err = n.newCatalog(n.requests.metadata.Wrap(n.cfg.Store)); err != nil {
		return err
	}
	n.security.reserved = n.newReservedGuard(background)
	if err := n.serve(); err != nil {
		return err
	}
	if err := n.joinCluster(joining); err != nil {
		return err
	}
	if err := n.startSecurity(joining); err != nil {
		return err
	}
	if n.guard.keeper.Dir.Start == "" { // it has never registered
		same := storeCheck{&n.cfg, n.requests.metadata.Wrap(n.cfg.Store), n.catalog, n.newPeerClient()}
		if err := same.run(joining); err != nil {
			return err
		}
	}
	// A refusal must leave the shards' stores as the older release wrote them.
	migration := levelMigration{&n.cfg, n.cluster.String(), n.catalog, n.peerTransport(new(http.Transport))}
	if err := migration.run(joining); err != nil {
		return err
	}
	check := abandonCheck{host: n, dir: n.dir, catalog: n.catalog, stores: &n.stores}
	if err := check.mayAbandonDisks(ctx); err != nil {
		return err
	}
	if err := n.openShards(); err != nil {
		return err
	}
	n.enter("registering")
	if err := n.register(ctx); err != nil {
		return err
	}
	if err := n.rollback.check(); err != nil {
		return err
	}
	n.lookups.init(background)
	n.startRelay()
	n.initWatcher() // before the threads, which ask it which nodes are down
	for _, t := range n.threads {
		t.outbox.cluster = n.cluster
		t.vitals.beat.Store(int64(n.now()))
		t.vitals.alive.Store(true)
		t.countLogs()
		t.reclaim = make(chan struct{}, 1)
		go func() {
			defer close(t.ended)
			if err := t.run(); err != nil {
				n.fail(err)
			}
		}()
	}
	n.collector.Collector = n.newCollector()
	n.startTasks(background)
	n.Record(events.Event{Kind: events.NodeStarted, Node: string(n.cfg.ID),
		Reason: "it runs release " + release.Version + " as incarnation " + n.dir.Inc.String()})
	n.phase.Store(nil)
	n.cfg.Logger.Info("node serves", "node", n.cfg.ID, "incarnation", n.dir.Inc.String(), "cluster", n.cluster.String(),
		"address", n.advertise, "auth", string(n.security.mode),
		"shards", len(n.threads), "durability", n.cfg.durability())
	return nil
}

// abandon undoes a start that failed.
func (n *Node) abandon() {
	n.stop()
	if n.server != nil {
		n.server.Close() // the start's error is the one that counts
	} else if n.listener != nil {
		n.listener.Close()
	}
	n.background.Wait()
	for _, t := range n.threads {
		if t.socket != nil {
			t.socket.Close()
		}
		if t.core == nil {
			continue
		}
		if err := t.core.Close(); err != nil {
			n.cfg.Logger.Warn("closing a store after a failed start", "shard", t.index, "error", err)
		}
	}
	_ = n.security.close() // the start's error is the one that counts
	_ = n.dir.Close()
}

// enter publishes the current startup phase.
func (n *Node) enter(phase string) { n.phase.Store(&phase) }

// serving reports whether startup is complete. Until then, other goroutines must not use the fields
// that startup initializes.
func (n *Node) serving() bool { return n.phase.Load() == nil }

// fail records the first component failure, which Run returns.
func (n *Node) fail(err error) {
	n.cfg.Logger.Info("node fails", "error", err) // only Info, because the caller prints the error too
	select {
	case n.failed <- err:
	default:
	}
}

// Failed returns a channel that delivers the first component failure. After a failure, the caller
// must close the node and exit the process (ND3).
func (n *Node) Failed() <-chan error { return n.failed }

// now returns the time since the node started. It is the shards' only clock.
func (n *Node) now() protocol.Time { return protocol.Time(time.Since(n.base)) + 1 }

// elapsed returns the monotonic time by which the ages of archived records and packs are measured.
func (n *Node) elapsed() time.Duration {
	if n.cfg.elapsed != nil {
		return n.cfg.elapsed()
	}
	return time.Since(n.base)
}

// owner returns the shard that stores a log, or that will store it if the log is new (ND2).
func (n *Node) owner(log protocol.LogID) int { return n.owners.Of(log) }

// indexReadAhead is the number of requests that the index makes at once.
const indexReadAhead = 64

// joinCluster learns the cluster's ID. It rejects a store that ignores write conditions (A6) and a
// directory from another cluster. It retries an unreachable store until the startup deadline.
func (n *Node) joinCluster(ctx context.Context) error {
	var err error
	n.index = index.New(n.catalog.WithAhead(indexReadAhead), "")
	n.archive, err = archive.New(ownStore{n.requests.archive.Wrap(n.cfg.Store), n}, archive.Options{Root: n.cfg.Root,
		Sleep: retry.Sleep, Rand: mathrand.Float64, Compression: n.cfg.Compression, Elapsed: n.elapsed,
		Settled: n.cfg.PackSettled, KeepAhead: collectAtOnce, PackBytes: n.cfg.PackBytes,
		Spoilt: func(why error) { n.flusher.noteSpoilt(n.log, why) }})
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	n.makeKeeper()
	if n.dir.Shards() > 0 { // it has served before
		n.background.Go(func() { n.rollback.askEarly(ctx) })
	}
	return n.probeAndJoin(ctx)
}

func (n *Node) newCatalog(store objstore.Store) (*meta.Catalog, error) {
	c, err := meta.New(store,
		meta.Config{Root: n.cfg.Root, Random: random64, Now: time.Now, Sleep: retry.Sleep, Ahead: 16, Polls: true})
	if err != nil {
		return nil, fmt.Errorf("node: %w", err)
	}
	return c, nil
}

// makeThreads creates a thread for every existing or configured shard.
func (n *Node) makeThreads() {
	for i := range max(n.cfg.Shards, n.dir.Shards()) {
		t := &thread{node: n, index: i, parked: make(map[protocol.LogID][]parkedRead),
			gate:     protocol.NewGate[origin](protocol.Rules{}),
			hold:     n.cfg.holdFunc(),
			ended:    make(chan struct{}),
			maxBatch: int(min(maxBatchBytes, n.cfg.SegmentBytes/4))}
		t.feeds.byLog = make(map[protocol.LogID]*feed)
		t.hearing.logs = make(map[protocol.LogID]*heard)
		t.tracer.every = stagetrace.Interval(n.cfg.TraceEvery)
		t.inbox.maxItems, t.inbox.maxBytes = n.cfg.InboxMessages, n.cfg.InboxBytes
		t.vitals = vitals{index: i, cfg: &n.cfg, now: n.now, store: &t.store, metrics: &t.metrics}
		t.relief = relief{urgency: &n.urgency, wakeReclaimer: t.wakeReclaimer}
		t.handovers = handoverSide{host: t, balancing: &n.balancing, gate: t.gate, backlog: &t.backlog,
			hearing: &t.hearing}
		t.scheduler = scheduler{host: t, backlog: &t.backlog, shares: &t.shares, metrics: &t.metrics}
		t.pipeline = pipeline{index: i, cfg: &n.cfg, answer: t.answer}
		t.reporter = n.reporter.AddShard(t, &t.metrics)
		n.threads = append(n.threads, t)
	}
}

// openShards opens the store of every shard (steps 2 and 3 in package datadir).
func (n *Node) openShards() error {
	total := len(n.threads)
	if b := n.cfg.DiskBudgetBytes; b > 0 && b/int64(total) < minFiles*n.cfg.SegmentBytes {
		return fmt.Errorf("node: disk budget of %d bytes: %s has %d shard(s), and each needs at least %d files of %d "+
			"bytes; give it %d bytes or more, or smaller segment files",
			b, n.dir.Home, total, minFiles, n.cfg.SegmentBytes, int64(total)*minFiles*n.cfg.SegmentBytes)
	}
	if err := n.stores.arrangeDisks(); err != nil {
		return err
	}
	n.enter("recovering the shards' stores")
	n.contests.find(n.dir.Disks())
	errs := make([]error, total)
	var wg sync.WaitGroup
	for i, t := range n.threads {
		wg.Go(func() { errs[i] = t.openFirstStore() })
	}
	wg.Wait()
	err := errors.Join(errs...)
	if err == nil {
		err = n.rollback.reopenOlder()
	}
	if err == nil {
		err = n.dropOvertaken()
	}
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	n.stores.logDisks("")
	n.logLosses()
	stores := make([]*shardStore, total)
	for i, t := range n.threads {
		stores[i] = t.store.Load()
	}
	hasLogs, err := n.balancing.settleOwners(stores, n.now())
	if err != nil {
		return err
	}
	n.reviewer.all = hasLogs // a log may have moved while the node was down
	for _, t := range n.threads {
		t.useStore()
	}
	losses := make([]uint32, total)
	for i, t := range n.threads {
		if losses[i] = t.core.Loss(); t.core.Forgetful() {
			n.repairer.forgetful = true
			for _, other := range n.threads {
				other.core.Forgot()
			}
		}
	}
	return n.dir.SetShards(losses)
}

// listen binds TCP and shard 0's UDP socket to one port, and the other shards' sockets.
func (n *Node) listen() error {
	const tries = 20 // with port 0, the chosen TCP port may already be in use for UDP
	for try := 1; ; try++ {
		err := n.listenOnce()
		if err == nil {
			break
		}
		n.unlisten()
		if n.udp.Port != 0 || try == tries {
			return fmt.Errorf("node: %w", err)
		}
	}
	var err error
	if n.advertise, err = n.cfg.advertised(&n.udp, n.port); err != nil {
		return err
	}
	for i, t := range n.threads {
		t.published = publishedPort(n.advertise, &n.udp, i, t.port)
		t.outbox.published = t.published
	}
	return nil
}

func (n *Node) listenOnce() error {
	var err error
	if n.listener, err = hostnet.Listen(n.network,
		&net.TCPAddr{IP: n.udp.IP, Port: n.udp.Port, Zone: n.udp.Zone}); err != nil {
		return err
	}
	n.port = n.listener.Addr().(*net.TCPAddr).Port
	ip, ok := netip.AddrFromSlice(n.udp.IP)
	if !ok {
		ip = netip.IPv6Unspecified()
	}
	ip = ip.Unmap()
	n.mtu = n.cfg.replyMTU(ring.InterfaceMTU(ip))
	sockets := make(map[uint16]*ring.Socket)
	for i, t := range n.threads {
		port := n.port
		if i > 0 {
			port = 0
			if n.udp.Port != 0 {
				port = n.port + i
			}
		}
		cfg := ring.Config{Batch: ringBatch, BacklogBytes: streamBacklog, Spin: n.cfg.Spin, BusyPoll: n.cfg.Spin,
			Destinations: true, Network: n.network}
		socket, err := ring.Listen(netip.AddrPortFrom(ip, uint16(port)), cfg)
		if errors.Is(err, syscall.EAFNOSUPPORT) && ip == netip.IPv6Unspecified() {
			ip = netip.IPv4Unspecified() // a host without IPv6
			socket, err = ring.Listen(netip.AddrPortFrom(ip, uint16(port)), cfg)
		}
		if err != nil {
			return fmt.Errorf("shard %d: %w", i, err)
		}
		t.socket, t.port = socket, socket.LocalAddr().Port()
		t.outbox = outbox{socket: socket, shard: i, port: t.port, mtu: n.mtu, open: make(map[remote]int),
			sockets: sockets, detour: socket.NewBatch(1)}
		sockets[t.port] = socket
	}
	return nil
}

func (n *Node) unlisten() {
	if n.listener != nil {
		n.listener.Close()
		n.listener = nil
	}
	for _, t := range n.threads {
		if t.socket != nil {
			t.socket.Close()
			t.socket = nil
		}
	}
}

// reclaimer syncs a store's unforced commits and frees its unused files, once per releaseEvery. If
// the power fails, a log with memory durability therefore loses at most the records of that
// interval plus the time that a sync takes, even if the log is idle. This work blocks on the disk,
// so it runs outside the shard's thread.
func (n *Node) reclaimer(ctx context.Context, t *thread) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.reclaim:
		}
		store := t.store.Load()
		err := store.core.Store().Sync() // does nothing if every commit was forced
		dropped := 0
		if err == nil {
			dropped, err = store.core.Store().Reclaim()
		}
		switch {
		case errors.Is(err, lst.ErrNoSpace):
			n.log.Repeat(slog.LevelWarn, strconv.Itoa(t.index), "no space to reclaim files",
				"shard", t.index, "error", err)
		case errors.Is(err, lst.ErrClosed), err != nil && n.dir.Lose(store.Disk, err): // the thread replaces the store
		case err != nil:
			n.fail(fmt.Errorf("node: shard %d: %w", t.index, err))
			return
		case dropped > 0:
			n.cfg.Logger.Debug("files reclaimed", "shard", t.index, "files", dropped)
		}
	}
}

// Incarnation returns the identity of the node's data directory.
func (n *Node) Incarnation() protocol.Incarnation { return n.dir.Inc }

// Cluster returns the ID of the node's cluster.
func (n *Node) Cluster() wire.ClusterID { return n.cluster }

// Address returns the host:port at which clients reach the node over UDP (shard 0) and HTTP.
func (n *Node) Address() string { return n.advertise }

// Port returns the port number shared by HTTP and shard 0's UDP socket.
func (n *Node) Port() int { return n.port }

func random64() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}

func (n *Node) stopping() bool {
	select {
	case <-n.done:
		return true
	default:
		return false
	}
}

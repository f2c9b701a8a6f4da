package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// Package identity decides whether this node may serve. It checks the object store at startup and
// then every Config.IdentityCheckEvery.
//
// While the store does not belong to the cluster (ID2), the node is not ready. It does not promise
// epochs, archive records or delete anything. It still acknowledges appends from open writers.
// Their records remain safe on the nodes' disks, because no node drops them. Refusing the appends
// would turn a mistake with the bucket into an outage of every database, without saving a single
// record.

const (
	// renewEvery is how often a node records a new start (ID4).
	renewEvery = time.Minute
	// settleChecks is the number of check intervals that a process waits after replacing an
	// unresponsive process.
	settleChecks = 3
	// maxCheckAge is how old the last check may be when a client asks whether the node is ready. An
	// older check is repeated.
	maxCheckAge = time.Second
	// checkTimeout bounds one check.
	checkTimeout = 5 * time.Second
	// renewTimeout bounds one renewal. Nothing but the next renewal waits for it.
	renewTimeout = time.Minute
)

// guard holds the node's identity.Keeper and the result of its last check.
type guard struct {
	keeper identity.Keeper
	// cluster is the id for requests that arrive while the node starts. It is nil before the join.
	cluster atomic.Pointer[string]

	// renewal wakes keepRenewing, the only goroutine that records new starts. A renewal waits for
	// the disks and for the store, so nothing else may wait for it.
	renewal chan struct{}
	// refreshing is set during a check for freshProblem, so that many callers cause only one.
	refreshing atomic.Bool
	// losses counts how often the store has ceased to be the cluster's.
	losses atomic.Uint64
	// turn holds a token during the check that follows an upload; see confirmUpload.
	turn chan struct{}

	mu   sync.Mutex
	lost error            // why the store is not the cluster's; nil if it is, as far as is known
	at   time.Time        // when the check that found this began
	took [3]time.Duration // by the latest successful calls of confirm, newest first

	displaced error // nil unless another directory has the node's name
}

// wantRenewal makes keepRenewing look for work now. Any goroutine may call it.
func (g *guard) wantRenewal() { signal(g.renewal) }

func (n *Node) makeKeeper() {
	d := n.dir
	n.guard.renewal = make(chan struct{}, 1)
	n.guard.turn = make(chan struct{}, 1)
	n.guard.keeper = identity.Keeper{Catalog: n.catalog, Dir: d.Identity(), Save: d.Save, Ask: n.whoIs,
		Sleep: n.settle, Settle: settleChecks * n.cfg.IdentityCheckEvery}
}

// settle announces the wait for the previous process, and waits. Most pods meet it at every
// restart, because nothing answers at a deleted pod's address.
func (n *Node) settle(ctx context.Context, d time.Duration) error {
	n.cfg.Logger.Warn("the node's previous address does not answer; waiting before serving, in case a process "+
		"still runs there", "address", n.guard.keeper.Former.HTTP, "wait", d)
	_ = retry.Sleep(ctx, d) // it returns the cause, which need not match the error of ctx
	return ctx.Err()
}

// problem returns why the object store is not the cluster's, or nil.
func (g *guard) problem() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.lost
}

// displacement returns why no client finds the node under its name, or nil.
func (g *guard) displacement() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.displaced
}

// setDisplacement reports whether the node has just lost its name.
func (g *guard) setDisplacement(err error) (isNews bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	isNews = err != nil && g.displaced == nil
	g.displaced = err
	return isNews
}

// recordCheck stores the result of a check that began at the given time, and logs a change. It
// returns why the store is not the cluster's, according to that check or the latest one.
func (n *Node) recordCheck(began time.Time, err error) error {
	g := &n.guard
	g.mu.Lock()
	defer g.mu.Unlock()
	switch was := g.lost; {
	case began.Before(g.at): // checks overlap, and a later one has ended first
		if errors.Is(err, identity.ErrStoreLost) {
			return err
		}
	case errors.Is(err, identity.ErrStoreLost):
		g.lost, g.at = err, began
		if was == nil {
			g.losses.Add(1)
			n.cfg.Logger.Error("the object store does not belong to this cluster: no log can be opened, nothing is "+
				"archived or deleted; open writers continue", "store", n.cfg.Store.String(), "error", err)
		}
	case err == nil:
		g.lost, g.at = nil, began
		if was != nil {
			n.cfg.Logger.Warn("the object store belongs to this cluster again", "store", n.cfg.Store.String())
		}
	}
	return g.lost
}

// confirm checks that the store still belongs to the cluster. It also returns nil if the store is
// unreachable, because other requests will detect that.
func (n *Node) confirm(ctx context.Context) error {
	began := time.Now()
	err := n.guard.keeper.VerifyStore(ctx)
	if err == nil {
		n.guard.noteLatency(time.Since(began))
	}
	return n.recordCheck(began, err)
}

func (g *guard) noteLatency(took time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	copy(g.took[1:], g.took[:])
	g.took[0] = took
}

// latency returns how long a check takes. It is the shortest of the latest ones, so that a pause of
// this host does not look like a distant store.
func (g *guard) latency() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Min(g.took[:])
}

// confirmUpload is confirm for an upload that has just ended. Uploads that end during a check share
// the next one. The running check cannot vouch for them, because it may have read the store before
// that was replaced (ID2).
func (n *Node) confirmUpload(ctx context.Context, ended time.Time) error {
	g := &n.guard
	patience := time.NewTimer(checkTimeout)
	defer patience.Stop()
	select {
	case g.turn <- struct{}{}:
		defer func() { <-g.turn }()
	case <-patience.C: // one request that hangs must not stop all uploads
	case <-ctx.Done():
		return ctx.Err()
	}
	g.mu.Lock()
	lost, covered := g.lost, g.at.After(ended)
	g.mu.Unlock()
	if covered {
		return lost
	}
	return n.confirm(ctx)
}

// freshProblem is like guard.problem, but first repeats a check that is older than maxCheckAge.
func (n *Node) freshProblem() error {
	g := &n.guard
	g.mu.Lock()
	lost, old := g.lost, time.Since(g.at) > maxCheckAge
	g.mu.Unlock()
	if !old || !n.serving() || !g.refreshing.CompareAndSwap(false, true) {
		return lost
	}
	defer g.refreshing.Store(false)
	ctx, cancel := context.WithTimeout(n.lookups.ctx, maxCheckAge)
	defer cancel()
	return n.confirm(ctx)
}

// watchIdentity periodically checks that the store belongs to the cluster and that no other process
// has replaced this node.
func (n *Node) watchIdentity(ctx context.Context) {
	for retry.Sleep(ctx, n.cfg.IdentityCheckEvery) == nil {
		err := n.checkIdentity(ctx)
		if errors.Is(err, identity.ErrTwin) {
			n.fail(fmt.Errorf("node: %w", err))
			return
		}
		if err == nil {
			n.guard.wantRenewal()
		}
	}
}

func (n *Node) checkIdentity(ctx context.Context) error {
	ctx, cancel := n.storeContext(ctx, checkTimeout)
	defer cancel()
	began := time.Now()
	err := n.guard.keeper.Verify(ctx)
	if err == nil || errors.Is(err, identity.ErrDisplaced) {
		if n.guard.setDisplacement(err) {
			n.cfg.Logger.Error("the node has lost its name, and is not ready", "error", err)
		}
		err = nil // the store is the cluster's
	}
	n.recordCheck(began, err)
	if err != nil && !errors.Is(err, identity.ErrStoreLost) && ctx.Err() == nil {
		n.log.Repeat(slog.LevelWarn, "", "cannot check the node's record in the object store", "error", err)
	}
	return err
}

// keepRenewing records a new start whenever one is due (ID4), and at once after a shard has changed
// disks (DK3). Each successful check of watchIdentity wakes it, so a failure is tried again then.
func (n *Node) keepRenewing(ctx context.Context) {
	renewed := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.guard.renewal:
		}
		if n.changes.made.Load() > n.changes.announced.Load() {
			n.changes.announce(ctx)
			continue
		}
		doubted := n.requests.health.DoubtsWrites() // a renewal shows whether writes fail
		due := time.Since(renewed) >= renewEvery || doubted
		// A renewal is a sign of life, and it must write to every disk.
		if !due || len(n.reporter.Unhealthy()) > 0 || n.disks.hasHungDisk() {
			continue
		}
		if err := n.renew(ctx); err == nil {
			renewed = time.Now()
		} else if ctx.Err() == nil {
			n.log.Repeat(slog.LevelWarn, "", "cannot renew the node's record in the object store", "error", err)
		}
	}
}

// renew records a new start, in the directories and then in the object store.
func (n *Node) renew(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	if err := n.guard.keeper.VerifyStore(ctx); err != nil {
		return err
	}
	return n.guard.keeper.Renew(ctx)
}

// ownStore prevents writes to an object store that does not belong to the cluster. It checks again
// after each write, because the node will drop its local copy of the records once it considers them
// archived.
type ownStore struct {
	objstore.Store
	n *Node
}

func (s ownStore) refuse(op, key string, kind, err error) error {
	return &objstore.Error{Store: s.String(), Op: op, Key: key, Kind: kind, Err: err}
}

func (s ownStore) Put(
	ctx context.Context, key string, body []byte, m map[string]string, c objstore.Condition,
) (objstore.Info, error) {
	if err := s.n.guard.problem(); err != nil {
		return objstore.Info{}, s.refuse("put", key, objstore.ErrUnavailable, err)
	}
	info, err := s.Store.Put(ctx, key, body, m, c)
	if err == nil {
		if lost := s.n.confirmUpload(ctx, time.Now()); lost != nil {
			return objstore.Info{}, s.refuse("put", key, objstore.ErrUnknown, lost)
		}
	}
	return info, err
}

func (s ownStore) Delete(ctx context.Context, key string) error {
	if err := s.n.guard.problem(); err != nil {
		return s.refuse("delete", key, objstore.ErrUnavailable, err)
	}
	return s.Store.Delete(ctx, key)
}

// processHeader names the header that identifies a node in every identity reply, even during
// startup. It holds the node ID, the incarnation and a random process number. The number lets a
// process recognize its own reply.
const processHeader = "Btrlog-Process"

func (n *Node) sign(w http.ResponseWriter) {
	w.Header().Set(processHeader, fmt.Sprintf("%s %v %016x", n.cfg.ID, n.dir.Inc, n.process))
}

// whoIs contacts the address in a node's metadata record to find out whether the registered process
// is still running.
func (n *Node) whoIs(ctx context.Context, old meta.NodeRecord) identity.Sign {
	if old.HTTP == "" {
		return identity.Silent
	}
	ctx, cancel := context.WithTimeout(ctx, aliveTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+old.HTTP+identityPath, nil)
	if err != nil {
		return identity.Gone
	}
	// Use no proxy, because it could answer for a node that is gone.
	transport := n.peerTransport(&http.Transport{DisableKeepAlives: true})
	defer transport.CloseIdleConnections() // ends a dial that is still waiting
	resp, err := (&http.Client{Transport: transport}).Do(req)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return identity.Gone
	case err != nil:
		return identity.Silent
	}
	resp.Body.Close()
	var id, inc, process string
	_, err = fmt.Sscan(resp.Header.Get(processHeader), &id, &inc, &process)
	if err != nil || id != string(old.ID) || inc != old.Incarnation.String() ||
		process == fmt.Sprintf("%016x", n.process) {
		return identity.Gone
	}
	return identity.Alive
}

// alive reports whether the process registered in the old record still replies.
func (n *Node) alive(ctx context.Context, old meta.NodeRecord) bool {
	return n.whoIs(ctx, old) == identity.Alive
}

// requests counts the node's object store requests by purpose.
type requests struct {
	health                          storecount.Health
	metadata, archive, proxy, probe *storecount.Counter

	startPuts, startGets, startLists atomic.Uint64 // those with which the node tested the store when it started
}

func (r *requests) init() {
	r.metadata, r.archive = storecount.New("metadata", &r.health), storecount.New("archive", &r.health)
	r.proxy, r.probe = storecount.New("proxy", &r.health), storecount.New("probe", &r.health)
	r.metadata.WatchWrites()
	r.proxy.WatchWrites()
}

// prober probes the object store while it is idle or failing, and logs outages and recoveries.
func (n *Node) prober(ctx context.Context) {
	store := n.requests.probe.Wrap(n.cfg.Store)
	key := "cluster.json"
	if n.cfg.Root != "" {
		key = n.cfg.Root + "/" + key
	}
	silent := false
	pause := min(n.cfg.StoreProbe, 5*time.Second)
	for retry.Sleep(ctx, pause) == nil {
		if d, _ := n.requests.health.Failing(); d > 0 || n.requests.health.Quiet() >= n.cfg.StoreProbe {
			ask, cancel := context.WithTimeout(ctx, max(n.cfg.StoreProbe, time.Second))
			// Read the body, which may stall after good headers. The outcome is in the counters.
			_, _, _ = objstore.ReadAll(ask, store, key, 1<<20)
			cancel()
		}
		switch d, err := n.requests.health.Failing(); {
		case d > n.cfg.StoreGrace && !silent:
			silent = true
			n.cfg.Logger.Warn("object store does not answer; nothing is archived, and the disk is filling up",
				"store", n.cfg.Store.String(), "for", d.Round(time.Second), "error", err)
		case d == 0 && silent:
			silent = false
			n.cfg.Logger.Warn("object store answers again", "store", n.cfg.Store.String())
		}
	}
}

// refuseStranger refuses a request of another cluster's client, and reports whether it has.
func (g *guard) refuseStranger(w http.ResponseWriter, r *http.Request) bool {
	if own := g.cluster.Load(); own != nil {
		return httpstore.RefuseStranger(w, r, *own)
	}
	return httpstore.RefuseStranger(w, r, "")
}

package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

// Heartbeats (P12, paper 4.3). Once per interval, every node requests the identity of every other
// node over HTTP, even if no client is writing. A reply counts only for the incarnation that it
// names. So if a node returns with an empty disk, its replies do not make its previous incarnation
// appear alive. A node fails the heartbeat if a shard hangs or a store has failed. The address from
// which a reply came does not matter, because a node may move to another node's old address.

// HeartbeatPath serves the node's Identity while all shards are healthy, and status 503 otherwise.
const HeartbeatPath = "/v1/heartbeat"

// registryEvery is the number of heartbeat intervals between reloads of the node list.
const registryEvery = 60

// watcher sends heartbeats and tracks which nodes are down.
type watcher struct {
	wg     sync.WaitGroup
	living atomic.Pointer[protocol.Living]
	client *http.Client

	roundTrips metrics.Histogram // of successful heartbeats

	mu       sync.Mutex
	detector *protocol.Detector
	nodes    []meta.NodeRecord // the other nodes
	self     meta.NodeRecord
	stale    bool                     // the list lacks a needed node, or has an outdated address
	finder   protocol.Finder          // decides when an unexpected reply makes the list stale
	asked    map[protocol.NodeID]bool // a heartbeat is in flight
	problem  map[protocol.NodeID]string
	rtt      map[protocol.NodeID]time.Duration // smoothed round trip of the heartbeats
}

func (n *Node) startWatcher(ctx context.Context) {
	w := &n.watcher
	w.detector = protocol.NewDetector(protocol.Time(n.cfg.PeerTimeout))
	w.finder.Slowest = registryEvery * protocol.Time(n.cfg.PeerInterval) // then it is read anyway
	w.asked, w.problem = make(map[protocol.NodeID]bool), make(map[protocol.NodeID]string)
	w.rtt = make(map[protocol.NodeID]time.Duration)
	// Use no proxy, because a proxy could reply for a node that is gone.
	transport := n.peerTransport(&http.Transport{MaxIdleConnsPerHost: 2, IdleConnTimeout: 2 * time.Minute})
	w.client = &http.Client{Transport: transport}
	w.wg.Go(func() {
		defer transport.CloseIdleConnections()
		n.watch(ctx)
	})
}

func (n *Node) watch(ctx context.Context) {
	w := &n.watcher
	ticker := time.NewTicker(n.cfg.PeerInterval)
	defer ticker.Stop()
	var all sync.WaitGroup
	defer all.Wait()
	reading := make(chan struct{}, 1)
	last := n.now()
	for i := 0; ; i++ {
		w.mu.Lock()
		stale := w.stale || i%registryEvery == 0
		w.stale = false
		w.mu.Unlock()
		if stale {
			select {
			case reading <- struct{}{}: // the store may be slow, the heartbeats go on
				all.Go(func() {
					_ = n.readRegistry(ctx) // the old list stays
					<-reading
				})
			default:
			}
		}
		w.mu.Lock()
		for _, r := range w.nodes {
			if w.asked[r.ID] || r.HTTP == "" || r.State == meta.Retired {
				continue
			}
			w.asked[r.ID] = true
			all.Go(func() { n.askPeer(ctx, r) })
		}
		// After this process was suspended or starved of CPU, the latest replies of all nodes look
		// old. Without this correction, it would consider every node down and write a failure
		// snapshot of every log.
		now := n.now()
		if late := now - last - protocol.Time(n.cfg.PeerInterval); late > protocol.Time(n.cfg.PeerTimeout)/4 {
			w.detector.Stalled(late, now)
			if late > protocol.Time(n.cfg.PeerTimeout) {
				n.ReviewLogs() // to the others, this node was down
			}
		}
		last = now
		before, living := w.living.Load(), w.detector.Living(now)
		w.living.Store(living)
		if wasCutOff(w.nodes, before, living) {
			n.ReviewLogs()
		}
		for _, r := range w.nodes {
			was, _ := before.Down(r.Incarnation)
			is, _ := living.Down(r.Incarnation)
			switch {
			case is && !was:
				n.cfg.Logger.Warn("node is down: it does not reply to heartbeats", "node", string(r.ID),
					"incarnation", r.Incarnation.String(), "for", n.cfg.PeerTimeout, "problem", w.problem[r.ID])
				n.Record(events.Event{Kind: events.NodeDown, Node: string(r.ID), Key: r.Incarnation.String(),
					Reason: "it has not replied to heartbeats for " + n.cfg.PeerTimeout.String()})
			case was && !is:
				n.cfg.Logger.Warn("node is back", "node", string(r.ID), "incarnation", r.Incarnation.String())
				n.Record(events.Event{Kind: events.NodeBack, Node: string(r.ID), Key: r.Incarnation.String(),
					Reason: "it replies to heartbeats again"})
			}
		}
		w.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// seek starts monitoring a node that a log depends on. That node may have joined the cluster after
// the list was read.
func (w *watcher) seek(inc protocol.Incarnation, now protocol.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.detector.Monitor(inc, now) && !slices.ContainsFunc(w.nodes, func(r meta.NodeRecord) bool {
		return r.Incarnation == inc
	}) {
		w.stale = true
	}
}

// readRegistry lists the other nodes of the cluster. On failure it keeps the old list.
func (n *Node) readRegistry(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, registryEvery*n.cfg.PeerInterval+n.cfg.PeerTimeout)
	defer cancel()
	var all, nodes []meta.NodeRecord
	var self meta.NodeRecord
	began := time.Now()
	for r, err := range n.catalog.Nodes(ctx) {
		if errors.Is(err, meta.ErrCorrupt) || errors.Is(err, meta.ErrNewer) {
			// One damaged record must not hide the other nodes.
			n.log.Repeat(slog.LevelWarn, string(r.Record.ID), "a node's record cannot be used", "error", err)
			var known bool
			if r.Record, known = n.healing.lastRecord(r.Record.ID); !known {
				continue
			}
		} else if err != nil {
			n.watcher.mu.Lock()
			n.watcher.finder.LookupDone(n.now(), false)
			n.watcher.mu.Unlock()
			return err
		}
		if all = append(all, r.Record); r.Record.ID != n.cfg.ID {
			nodes = append(nodes, r.Record)
		} else {
			self = r.Record
		}
	}
	n.watcher.mu.Lock()
	defer n.watcher.mu.Unlock()
	n.watcher.finder.LookupDone(n.now(), !slices.EqualFunc(n.watcher.nodes, nodes, sameButRenewed))
	n.watcher.nodes, n.watcher.self = nodes, self
	n.setZonePeers(nodes)
	n.healing.noteRegistry(all, began)
	for _, r := range nodes {
		n.watcher.detector.Monitor(r.Incarnation, n.now())
	}
	return nil
}

// sameButRenewed reports whether two records differ by a renewal at most. If renewals counted as
// news, one dead node would make every node of a large cluster read all records every second.
func sameButRenewed(a, b meta.NodeRecord) bool {
	a.Start, a.Updated, a.Revision, a.Write = b.Start, b.Updated, b.Revision, b.Write
	return a == b
}

func (n *Node) askPeer(ctx context.Context, r meta.NodeRecord) {
	began := time.Now()
	inc, problem := n.heartbeat(ctx, &r)
	w, took := &n.watcher, time.Since(began)
	if inc != 0 {
		n.healing.noteHeard(inc)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asked[r.ID], w.problem[r.ID] = false, problem
	if problem == "" {
		w.roundTrips.Observe(took, 1)
		w.rtt[r.ID] = min(took, (3*cmp.Or(w.rtt[r.ID], took)+took)/4) // one slow reply says little
	}
	if inc != 0 {
		w.detector.Heard(inc, n.now())
	}
	if (problem != "" || inc != r.Incarnation) && w.finder.Unexpected(n.now()) {
		w.stale = true // it may have moved, or have a new disk
	}
}

// heartbeat contacts the address in r. It returns the incarnation of the node that replies, or 0 if
// no node of this cluster does. The string describes any problem.
func (n *Node) heartbeat(ctx context.Context, r *meta.NodeRecord) (protocol.Incarnation, string) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.PeerTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+r.HTTP+HeartbeatPath, nil)
	if err != nil {
		return 0, err.Error()
	}
	sent := time.Now()
	resp, err := n.watcher.client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	switch {
	case err != nil:
		return 0, err.Error()
	case resp.StatusCode != http.StatusOK:
		return 0, resp.Status + ": " + string(body)
	}
	var who Identity
	if err := json.Unmarshal(body, &who); err != nil {
		return 0, "the reply is not from a log node: " + err.Error()
	}
	inc, err := strconv.ParseUint(who.Incarnation, 16, 64)
	switch {
	case err != nil:
		return 0, err.Error()
	case who.Cluster != n.cluster.String():
		return 0, "node " + string(who.Node) + " of cluster " + who.Cluster + " answers there"
	case resp.TLS != nil && auth.CheckNode(resp.TLS, string(who.Node)) != nil:
		return 0, "the reply does not match the certificate of its sender"
	case who.Node != r.ID:
		return protocol.Incarnation(inc), "node " + string(who.Node) + " answers there"
	}
	n.healing.noteFull(r.ID, resp.Header.Get(fullHeader) != "")
	n.reporter.NoteSigns(r.ID, resp.Header)
	n.reporter.NoteClock(r.ID, resp.Header, sent, time.Now())
	return protocol.Incarnation(inc), ""
}

func (n *Node) serveHeartbeat(w http.ResponseWriter, r *http.Request) {
	if err := n.Healthy(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if n.full() {
		w.Header().Set(fullHeader, "1")
	}
	n.reporter.AddSigns(w.Header())
	n.serveIdentity(w, r)
}

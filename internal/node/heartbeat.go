package node

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/node/witness"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/metrics"
)

// Heartbeats (P12, paper 4.3). Once per interval, every node requests the identity of the others
// over HTTP, even if no client is writing; see neighbours.go for which ones. A reply counts only
// for the incarnation that it names. So if a node returns with an empty disk, its replies do not
// make its previous incarnation appear alive. A node fails the heartbeat if all its disks hang or a
// store has failed. If only some shards are stalled, the reply names their logs; see stalls.go. The
// address from which a reply came does not matter, because a node may move to another node's old
// address.

// HeartbeatPath serves the node's Identity while all shards are healthy, and status 503 otherwise.
const HeartbeatPath = "/v1/heartbeat"

// doubtsHeader marks the heartbeat of a node that has damaged logs, which the healer may have to
// open.
const doubtsHeader = "Btrlog-Doubts"

// opensHeader has heal.Peer.Opens.
const opensHeader = "Btrlog-Opens"

// maxHeartbeatBytes bounds a reply. Its stalls may list every log that has changed shards.
const maxHeartbeatBytes = 32 << 20

// heartbeatReply is the body of a heartbeat.
type heartbeatReply struct {
	Identity
	Stalls   *stalls   `json:"stalls,omitempty"`
	Overview *overview `json:"overview,omitempty"`

	Synced *witness.Claim  `json:"synced,omitempty"`
	Heard  []witness.Claim `json:"heard,omitempty"` // see heardParameter
}

// beat is the outcome of one heartbeat.
type beat struct {
	inc      protocol.Incarnation // of the node that replied; 0 if no node of this cluster did
	problem  string               // empty if the expected node replied and is healthy
	unwell   bool                 // the problem is a reply with the status 503
	stalls   *stalls              // nil if it serves all its logs
	doubts   bool                 // see doubtsHeader
	opens    uint64               // see opensHeader
	signs    bool                 // see report.ShowsSigns
	overview *overview            // nil unless the node leads the healing of a large cluster
	at       time.Time            // of the reply
	hearsay  bool                 // no heartbeat was sent, because the leader says that the node is well
}

// registryEvery is the number of heartbeat intervals between reloads of the node list.
const registryEvery = 60

// watcher sends heartbeats and tracks which nodes are down.
type watcher struct {
	living atomic.Pointer[protocol.Living]
	client *http.Client

	warnedOfAddress atomic.Bool

	roundTrips metrics.Histogram // of successful heartbeats

	mu       sync.Mutex
	detector *protocol.Detector
	round    protocol.Time     // when the latest heartbeats were sent; zero before the first
	nodes    []meta.NodeRecord // the other nodes
	self     meta.NodeRecord
	vouched  bool                              // by the leader's overview; see neighbours.go
	stale    bool                              // the list lacks a needed node, or has an outdated address
	finder   protocol.Finder                   // decides when an unexpected reply makes the list stale
	asked    map[protocol.NodeID]bool          // a heartbeat is in flight
	beats    map[protocol.NodeID]beat          // the latest
	rtt      map[protocol.NodeID]time.Duration // smoothed round trip of the heartbeats
}

func (n *Node) initWatcher() {
	w := &n.watcher
	w.detector = protocol.NewDetector(protocol.Time(n.cfg.PeerTimeout))
	w.finder.Slowest = registryEvery * protocol.Time(n.cfg.PeerInterval) // then it is read anyway
	w.asked, w.beats = make(map[protocol.NodeID]bool), make(map[protocol.NodeID]beat)
	w.rtt = make(map[protocol.NodeID]time.Duration)
	w.client = n.newPeerClient()
}

func (n *Node) newPeerClient() *http.Client {
	// Use no proxy, because a proxy could reply for a node that is gone.
	transport := n.peerTransport(&http.Transport{MaxIdleConnsPerHost: 2, IdleConnTimeout: 2 * time.Minute})
	return &http.Client{Transport: transport}
}

func (n *Node) watch(ctx context.Context) {
	w := &n.watcher
	defer w.client.CloseIdleConnections()
	ticker := time.NewTicker(n.cfg.PeerInterval)
	defer ticker.Stop()
	var all sync.WaitGroup
	defer all.Wait()
	reading := make(chan struct{}, 1)
	for i := 0; ; i++ {
		sharing := n.reporter.Neighbours()
		w.mu.Lock()
		watched := n.neighbours.chooseWatched(sharing)
		w.vouched = watched != nil
		stale := w.stale || i%registryEvery == 0 && !w.vouched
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
			if watched != nil && !watched(&r) {
				n.neighbours.noteHearsay(&r)
				continue
			}
			w.asked[r.ID] = true
			all.Go(func() { n.askPeer(ctx, r) })
		}
		now := n.now()
		if late := w.stall(&n.cfg, now); late > 0 {
			w.detector.Stalled(late, now)
			if late > protocol.Time(n.cfg.PeerTimeout) {
				n.ReviewLogs() // to the others, this node was down
			}
		}
		w.round = now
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
					"incarnation", r.Incarnation.String(), "for", n.cfg.PeerTimeout, "problem", w.beats[r.ID].problem)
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

// stall returns for how long this process has been suspended or starved of CPU since the latest
// round, or zero. The replies of all nodes look old then. If that time counted, this node would
// consider every other down, and write a failure snapshot of every log. Callers hold mu.
func (w *watcher) stall(cfg *Config, now protocol.Time) protocol.Time {
	late := now - w.round - protocol.Time(cfg.PeerInterval)
	if w.round == 0 || late <= protocol.Time(cfg.PeerTimeout)/4 {
		return 0
	}
	return late
}

// silence returns for how long this node has listened to another in vain. The detector learns of a
// stall only in the next round, and other goroutines may wake up before that. Callers hold mu.
func (w *watcher) silence(cfg *Config, inc protocol.Incarnation, now protocol.Time) time.Duration {
	return time.Duration(max(0, w.detector.Silence(inc, now)-w.stall(cfg, now)))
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
	began := time.Now()
	all, err := n.listNodes(ctx)
	if err != nil {
		n.watcher.mu.Lock()
		n.watcher.finder.LookupDone(n.now(), false)
		n.watcher.mu.Unlock()
		return err
	}
	var nodes []meta.NodeRecord
	var self meta.NodeRecord
	for _, r := range all {
		if r.ID != n.cfg.ID {
			nodes = append(nodes, r)
		} else {
			self = r
		}
	}
	if why := whyUseless(n.advertise, nodes); why != "" && !n.watcher.warnedOfAddress.Swap(true) {
		n.cfg.Logger.Warn("other machines cannot use the address that the node advertises; restart it with an "+
			"--advertise that they can reach", "address", n.advertise, "reason", why)
	}
	digest := digestOf(all)
	beside := besideOf(n.cfg.ID, all)
	n.watcher.mu.Lock()
	defer n.watcher.mu.Unlock()
	n.neighbours.digest = digest
	n.neighbours.beside = beside
	nodes = n.watcher.withUnrecorded(nodes)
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
func sameButRenewed(a, b meta.NodeRecord) bool { return withoutRenewal(a) == withoutRenewal(b) }

func withoutRenewal(r meta.NodeRecord) meta.NodeRecord {
	r.Start = ""
	r.Updated = time.Time{}
	r.Revision = 0
	r.Write = ""
	return r
}

func (n *Node) askPeer(ctx context.Context, r meta.NodeRecord) {
	began := time.Now()
	b := n.heartbeat(ctx, n.watcher.client, &r)
	inc, problem := b.inc, b.problem
	w, took := &n.watcher, time.Since(began)
	if inc != 0 {
		n.healing.noteHeard(inc, true)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.asked[r.ID] = false
	w.noteBeat(&r, b)
	if problem == "" {
		w.roundTrips.Observe(took, 1)
		w.rtt[r.ID] = min(took, (3*cmp.Or(w.rtt[r.ID], took)+took)/4) // one slow reply says little
	}
	if inc != 0 {
		w.detector.Heard(inc, n.now())
	}
	if (problem != "" || inc != r.Incarnation) && !w.vouched && w.finder.Unexpected(n.now()) {
		w.stale = true // it may have moved, or have a new disk
	}
}

// noteBeat keeps the outcome of a heartbeat. Callers hold mu.
func (w *watcher) noteBeat(r *meta.NodeRecord, b beat) {
	var stalled protocol.LogSet
	if b.stalls != nil {
		if old := w.beats[r.ID].stalls; old != nil && old.Logs.Equal(b.stalls.Logs) {
			b.stalls.Logs = old.Logs // a new pointer would be news to the detector
		}
		stalled = b.stalls.Logs
	}
	if b.problem == "" {
		w.detector.HeardOfStalls(b.inc, stalled)
	} else {
		b.opens = w.beats[r.ID].opens // or the next good reply would count them all again
	}
	w.beats[r.ID] = b
}

// heartbeat contacts the address in r.
func (n *Node) heartbeat(ctx context.Context, client *http.Client, r *meta.NodeRecord) beat {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.PeerTimeout)
	defer cancel()
	address := "http://" + r.HTTP + HeartbeatPath + n.rollback.question(r.ID)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return beat{problem: err.Error()}
	}
	sent := time.Now()
	resp, err := client.Do(req)
	if err != nil {
		return beat{problem: err.Error()}
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10)) // only for the message
		unwell := resp.StatusCode == http.StatusServiceUnavailable
		return beat{problem: resp.Status + ": " + string(text), unwell: unwell}
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxHeartbeatBytes))
	if err != nil {
		return beat{problem: err.Error()}
	}
	var who heartbeatReply
	if err := json.Unmarshal(body, &who); err != nil {
		return beat{problem: "the reply is not from a log node: " + err.Error()}
	}
	inc, err := strconv.ParseUint(who.Incarnation, 16, 64)
	switch {
	case err != nil:
		return beat{problem: err.Error()}
	case who.Cluster != n.cluster.String():
		return beat{problem: "node " + string(who.Node) + " of cluster " + who.Cluster + " answers there"}
	case resp.TLS != nil && auth.CheckNode(resp.TLS, string(who.Node)) != nil:
		return beat{problem: "the reply does not match the certificate of its sender"}
	case who.Node != r.ID:
		return beat{inc: protocol.Incarnation(inc), problem: "node " + string(who.Node) + " answers there"}
	case who.Stalls != nil && who.Stalls.Logs == nil:
		return beat{problem: "the node has stalled logs, and does not say which"}
	}
	n.rollback.noteReply(protocol.Incarnation(inc), &who)
	n.healing.noteFull(r.ID, resp.Header.Get(fullHeader) != "")
	n.reporter.NoteSigns(r.ID, resp.Header)
	n.reporter.NoteClock(r.ID, resp.Header, sent, time.Now())
	opens, _ := strconv.ParseUint(resp.Header.Get(opensHeader), 10, 64) // only a hint
	return beat{
		inc:      protocol.Incarnation(inc),
		stalls:   who.Stalls,
		doubts:   resp.Header.Get(doubtsHeader) != "",
		opens:    opens,
		signs:    report.ShowsSigns(resp.Header),
		overview: who.Overview,
		at:       time.Now(),
	}
}

func (n *Node) serveHeartbeat(w http.ResponseWriter, r *http.Request) {
	if err := n.Healthy(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	reply := heartbeatReply{Identity: n.identity(), Stalls: n.disks.stalls(), Overview: n.neighbours.overview.Load()}
	query := r.URL.Query()
	reply.Synced = n.rollback.claim()
	reply.Heard = n.rollback.answer(query)
	if n.full() {
		w.Header().Set(fullHeader, "1")
	}
	if n.reporter.HasDamagedLogs() {
		w.Header().Set(doubtsHeader, "1")
	}
	w.Header().Set(opensHeader, strconv.FormatUint(n.opens(), 10))
	n.reporter.AddSigns(w.Header())
	n.sign(w)
	respond.JSON(w, reply)
}

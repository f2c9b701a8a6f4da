package node

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

// healing connects a node to package heal.
type healing struct {
	healer *heal.Healer // nil if the node takes no part

	mu       sync.Mutex
	registry []meta.NodeRecord // of all nodes, including this one
	readAt   time.Time         // when the read of registry began
	renewed  map[protocol.NodeID]time.Time
	full     map[protocol.NodeID]bool
	heard    map[protocol.Incarnation]bool
}

// lock locks mu, and creates the maps if necessary.
func (h *healing) lock() {
	if h.mu.Lock(); h.heard == nil {
		h.renewed, h.full = map[protocol.NodeID]time.Time{}, map[protocol.NodeID]bool{}
		h.heard = map[protocol.Incarnation]bool{}
	}
}

func (n *Node) startHealing(ctx context.Context) {
	if n.cfg.Heal.Connect == nil {
		return
	}
	n.healing.healer = heal.New(ctx, n.cfg.Heal, n, n.catalog, n.index, n.cfg.ID, n.advertise, n.log)
	n.background.Go(n.healing.healer.Run)
}

// healingLeader is heal.Healer.Leader, and may be called while the node starts.
func (n *Node) healingLeader() (holder protocol.NodeID, leads bool) {
	if !n.serving() || n.healing.healer == nil {
		return "", false
	}
	return n.healing.healer.Leader()
}

// opens returns heal.Peer.Opens.
func (n *Node) opens() (sum uint64) {
	for _, t := range n.threads {
		sum += t.metrics.Opens()
	}
	return sum
}

// HealStatus returns what the node knows about the healing of its cluster.
func (n *Node) HealStatus() heal.Status {
	if !n.serving() || n.healing.healer == nil {
		return heal.Status{}
	}
	return n.healing.healer.Status()
}

func (n *Node) healRoutes(mux *http.ServeMux) {
	if n.cfg.Heal.Connect == nil {
		return
	}
	// The flag "logs" also keeps browsers out.
	rights := map[heal.Audience]access{
		heal.Clients:  {needs: auth.AnyOnLog, logs: true},
		heal.Monitors: {needs: auth.Monitor},
		heal.Admins:   {needs: auth.Admin, logs: true},
		heal.Nodes:    {needs: auth.Monitor, logs: true},
	}
	for _, route := range heal.Routes {
		serve := func(w http.ResponseWriter, r *http.Request) {
			c := heal.Caller{Covers: func(string) bool { return true }, Audit: func(string, string) {}}
			if by := callerOf(r); by != nil {
				if route.Audience == heal.Nodes && !by.identity.Node {
					n.deny(w, r, by.identity.Forbid("speak as a node"))
					return
				}
				c.Covers = func(log string) bool {
					return by.identity.Allows(auth.Append|auth.Create, log) &&
						n.security.reserved.CheckLog(r.Context(), by.identity, log, 0) == nil
				}
				c.Audit = func(action, detail string) { by.Audit(audit.Event{Action: action, Detail: detail}) }
			}
			route.Serve(n.healing.healer, w, r, c)
		}
		mux.HandleFunc(route.Pattern, n.guarded(rights[route.Audience], n.whenServing(serve)))
	}
}

// noteRegistry stores the nodes' records, unless a later read has finished first. A new start nonce
// in a record is a sign of life (ID4).
func (h *healing) noteRegistry(all []meta.NodeRecord, began time.Time) {
	h.lock()
	defer h.mu.Unlock()
	if began.Before(h.readAt) {
		return
	}
	starts := map[protocol.NodeID]string{}
	for _, r := range h.registry {
		starts[r.ID] = r.Start
	}
	for _, r := range all {
		if old, known := starts[r.ID]; known && old != r.Start {
			h.renewed[r.ID] = time.Now()
		}
	}
	h.registry, h.readAt = all, began
}

// records returns the latest records of all nodes. The caller must not change them.
func (h *healing) records() []meta.NodeRecord {
	h.lock()
	defer h.mu.Unlock()
	return h.registry
}

// lastRecord returns the latest readable record of a node.
func (h *healing) lastRecord(id protocol.NodeID) (meta.NodeRecord, bool) {
	h.lock()
	defer h.mu.Unlock()
	if i := slices.IndexFunc(h.registry, func(r meta.NodeRecord) bool { return r.ID == id }); i >= 0 {
		return h.registry[i], true
	}
	return meta.NodeRecord{}, false
}

// fullHeader marks the heartbeat of a node that has used up its disk budget.
const fullHeader = "Btrlog-Full"

func (n *Node) full() bool {
	return slices.ContainsFunc(n.threads, func(t *thread) bool { return t.metrics.Full.Load() })
}

func (h *healing) noteFull(id protocol.NodeID, full bool) {
	h.lock()
	defer h.mu.Unlock()
	h.full[id] = full
}

// noteHeard notes whether the latest sign of life of a node has reached this one at first hand.
func (h *healing) noteHeard(inc protocol.Incarnation, firstHand bool) {
	h.lock()
	defer h.mu.Unlock()
	h.heard[inc] = firstHand
}

// announceStop marks the node's record, so that the healer does not take the silence for a failure.
// It runs after the node has closed, because a renewal of the record would remove the mark.
func (n *Node) announceStop() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	own := &n.guard.keeper.Dir
	_, err := n.catalog.UpdateNode(ctx, n.cfg.ID, func(r *meta.NodeRecord) error {
		// A new process may have registered already.
		r.Stopped = r.Stopped || r.Incarnation == own.Incarnation && (r.Start == own.Start || r.Start == own.Previous)
		return nil
	})
	if err != nil {
		n.cfg.Logger.Warn("cannot record the planned stop, so it counts as a failure", "error", err)
	}
}

// Peers implements heal.Host.
func (n *Node) Peers() []heal.Peer {
	h := &n.healing
	h.lock()
	peers := make([]heal.Peer, len(h.registry))
	for i, r := range h.registry {
		peers[i] = heal.Peer{NodeRecord: r, Unrenewed: time.Since(h.renewed[r.ID]), Full: h.full[r.ID]}
	}
	h.mu.Unlock()
	for i := range peers {
		p := &peers[i]
		silence, heard := n.Silence(p.Incarnation)
		b := n.latestBeat(p.ID)
		p.Opens = b.opens
		p.Answers = (heard || b.hearsay) && b.problem == "" && silence < min(n.cfg.PeerTimeout, 3*n.cfg.PeerInterval)
		p.Doubts = b.doubts
		if b.stalls != nil {
			p.Stalled = b.stalls.Logs
			p.StalledFor = time.Duration(b.stalls.ForMS) * time.Millisecond
		}
		p.Silence, p.Full = silence, p.Full || p.ID == n.cfg.ID && n.full()
	}
	return peers
}

// latestBeat returns what a node's latest heartbeat has said, or what this node's own would say.
func (n *Node) latestBeat(id protocol.NodeID) beat {
	if id == n.cfg.ID {
		return beat{stalls: n.disks.stalls(), doubts: n.reporter.HasDamagedLogs(), opens: n.opens()}
	}
	n.watcher.mu.Lock()
	defer n.watcher.mu.Unlock()
	return n.watcher.beats[id]
}

// Silence implements heal.Host.
func (n *Node) Silence(inc protocol.Incarnation) (time.Duration, bool) {
	if inc == n.dir.Inc {
		return 0, true
	}
	n.watcher.mu.Lock()
	silence := n.watcher.silence(&n.cfg, inc, n.now())
	n.watcher.mu.Unlock()
	n.healing.mu.Lock()
	defer n.healing.mu.Unlock()
	return silence, n.healing.heard[inc]
}

// Refresh implements heal.Host.
func (n *Node) Refresh(ctx context.Context) error {
	if err := n.readRegistry(ctx); err != nil {
		return err
	}
	var wg sync.WaitGroup
	for _, p := range n.Peers() {
		if p.ID == n.cfg.ID || p.State == meta.Retired || p.HTTP == "" {
			continue
		}
		wg.Go(func() {
			limit := time.Second // a node that is known to be silent must not hold up every request
			if p.Answers {
				limit = n.cfg.PeerTimeout
			}
			ctx, cancel := context.WithTimeout(ctx, limit)
			defer cancel()
			n.askPeer(ctx, p.NodeRecord)
		})
	}
	wg.Wait()
	return nil
}

// Call implements heal.Host.
func (n *Node) Call(ctx context.Context, address, path string, in, out any) error {
	method, body := http.MethodGet, []byte(nil)
	if in != nil {
		var err error
		if body, err = json.Marshal(in); err != nil {
			return err
		}
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+address+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	hostnet.ResendWhileWanted(req)
	resp, err := n.watcher.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answers %s", address, resp.Status)
	}
	if out == nil {
		return nil
	}
	return json.NewDecoder(io.LimitReader(resp.Body, 256<<20)).Decode(out)
}

// Usage implements heal.Host.
func (n *Node) Usage(
	ctx context.Context, address string, with []protocol.Incarnation,
) (map[protocol.LogID]heal.Usage, error) {
	var s struct {
		Shards []ShardStatus `json:"shard_status"`
	}
	if err := n.Call(ctx, address, report.BriefStatusWith(with), nil, &s); err != nil {
		return nil, err
	}
	out := map[protocol.LogID]heal.Usage{}
	for i := range s.Shards {
		for l := range s.Shards[i].All() {
			if id, ok := l.ID(); ok {
				records := max(l.Highest, l.ArchivedThrough) - l.ArchivedThrough
				out[id] = heal.Usage{Bytes: l.Unarchived, Records: uint64(records), Highest: l.Highest,
					Committed: max(l.Committed, l.ArchivedThrough),
					Name:      l.Name, Activated: l.Activated, Members: l.Members(), Qw: l.Qw,
					Unsure: l.Unsure, InDoubt: l.InDoubt()}
			}
		}
	}
	return out, nil
}

// LogChanged implements heal.Host.
func (n *Node) LogChanged(c heal.Change) { n.collector.Changed(c.Log, c.Version) }

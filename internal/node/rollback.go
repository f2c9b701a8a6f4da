package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/witness"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file keeps a disk that was rolled back, as to a snapshot, from passing for whole. A node
// that stops outdates all earlier copies of its directories (ID4). After a crash, it has only what
// its peers have heard (ID6); see package witness.

const (
	// heardParameter is a parameter of HeartbeatPath. It names an incarnation, and asks what the
	// node has heard from it.
	heardParameter = "heard"
	// lastRenewalPatience bounds the wait of a stopping node for a store that does not answer.
	lastRenewalPatience = 2 * time.Second
)

// ErrRolledBack means that a node has learned only after its recovery that a store is an older
// copy. It has noted that, and the next start deals with it.
var ErrRolledBack = errors.New("a disk was rolled back")

type rollbackGuard struct {
	node   *Node
	memory witness.Memory      // about the peers
	claims *witness.PeerClaims // about this node
}

func newRollbackGuard(n *Node) *rollbackGuard {
	return &rollbackGuard{node: n, claims: witness.NewPeerClaims(n.process)}
}

// outdateCopies records a last start. Call it after the last acknowledgement, or a copy that is
// made afterwards would lack records. Call it before the directories are released, or it could
// overwrite the identity that the next process has written.
func (g *rollbackGuard) outdateCopies() {
	n := g.node
	ctx, cancel := n.storeContext(context.Background(), lastRenewalPatience)
	defer cancel()
	if err := n.renew(ctx); err != nil {
		n.cfg.Logger.Warn("cannot renew the node's record at the stop, so a recent snapshot of its disk would not "+
			"be refused; the directory itself starts as usual", "error", err)
	}
}

// claim returns how far the stores are synced.
func (g *rollbackGuard) claim() *witness.Claim {
	c := &witness.Claim{Process: g.node.process, Shards: make([]witness.Position, len(g.node.threads))}
	for i, t := range g.node.threads {
		if st := t.store.Load(); st.Disk.Lost() == nil {
			end := st.core.Store().Durable()
			c.Shards[i] = witness.Position{Loss: st.recovered.Loss, Segment: end.Segment, Offset: end.Offset}
		}
	}
	return c
}

// answer returns what a heartbeat's request asks about, if anything.
func (g *rollbackGuard) answer(query url.Values) []witness.Claim {
	incarnation, err := strconv.ParseUint(query.Get(heardParameter), 16, 64)
	if err != nil {
		return nil
	}
	return g.memory.Of(protocol.Incarnation(incarnation))
}

// question returns the query of a heartbeat. It is empty once the peer has answered.
func (g *rollbackGuard) question(peer protocol.NodeID) string {
	if !g.claims.Awaits(peer) {
		return ""
	}
	return "?" + heardParameter + "=" + g.node.dir.Inc.String()
}

// noteReply takes a good heartbeat's reply.
func (g *rollbackGuard) noteReply(from protocol.Incarnation, reply *heartbeatReply) {
	if reply.Synced != nil {
		g.memory.Note(reply.Node, from, *reply.Synced)
	}
	if g.claims.Awaits(reply.Node) {
		g.claims.Add(reply.Node, reply.Heard)
	}
}

// askEarly asks all peers beside the start, so that the answers normally come before the recovery
// has ended. The heartbeats repeat the question for those that have not answered by then.
func (g *rollbackGuard) askEarly(ctx context.Context) {
	n := g.node
	client := &http.Client{Transport: n.peerTransport(&http.Transport{DisableKeepAlives: true})}
	defer client.CloseIdleConnections() // ends the dials that are still waiting
	var asking sync.WaitGroup
	defer asking.Wait()
	for r, err := range n.catalog.Nodes(ctx) {
		if peer := r.Record; err == nil && peer.ID != n.cfg.ID && peer.HTTP != "" && peer.State != meta.Retired {
			asking.Go(func() { g.ask(ctx, client, &peer) })
		}
	}
}

func (g *rollbackGuard) ask(ctx context.Context, client *http.Client, peer *meta.NodeRecord) {
	address := "http://" + peer.HTTP + HeartbeatPath + g.question(peer.ID)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return
	}
	resp, err := client.Do(req)
	if err != nil {
		return
	}
	defer func() { _ = resp.Body.Close() }()

	// Claims come only from a node that has known this incarnation, so the cluster needs no check.
	var reply heartbeatReply
	err = json.NewDecoder(io.LimitReader(resp.Body, maxHeartbeatBytes)).Decode(&reply)
	if err == nil && resp.StatusCode == http.StatusOK && reply.Node == peer.ID {
		g.claims.Add(peer.ID, reply.Heard)
	}
}

// mark records that a shard's store is an older copy, if a peer has said so.
func (g *rollbackGuard) mark(t *thread) (isOlder bool, _ error) {
	st := t.store.Load()
	peer, isOlder := g.claims.Against(t.index, st.recovered)
	if !isOlder {
		return false, nil
	}
	g.node.cfg.Logger.Error("a store has less than it had synced, so its disk was rolled back or has lost writes; "+
		"the node will vouch for no log's end until the other nodes have restored its records",
		"store", st.Dir, "witness", string(peer))
	return true, g.node.dir.Outdate(t.index)
}

// reopenOlder opens each store again that is an older copy, and so gives it a loss of unknown
// extent. Call it before the shards' losses are recorded.
func (g *rollbackGuard) reopenOlder() error {
	for _, t := range g.node.threads {
		isOlder, err := g.mark(t)
		if err != nil {
			return err
		}
		if !isOlder {
			continue
		}

		if err := t.core.Close(); err != nil {
			return err
		}
		if err := t.openStore(); err != nil {
			return err
		}
	}
	return nil
}

// check returns an error if an answer has come too late for reopenOlder.
func (g *rollbackGuard) check() error {
	var errs []error
	for _, t := range g.node.threads {
		if isOlder, err := g.mark(t); isOlder {
			errs = append(errs, err, fmt.Errorf("node: %w: %s lacks writes that it had synced. Start the node again; "+
				"it will then restore them from the other nodes", ErrRolledBack, t.store.Load().Dir))
		}
	}
	return errors.Join(errs...)
}

// watch stops the node if a peer that was silent at the start shows a store to be an older copy.
func (g *rollbackGuard) watch(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.claims.News():
		}
		if err := g.check(); err != nil {
			g.node.fail(err)
			return
		}
	}
}

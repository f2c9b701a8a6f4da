package node

import (
	"context"
	"fmt"
	"hash/fnv"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

// If every node watched every other, the heartbeats and the reads of the nodes' records would grow
// with the square of the cluster. Only the healer's leader must see all nodes. So in a large
// cluster its heartbeat carries an overview, and the others watch only
//
//   - the nodes with which they share a log;
//   - a few beside them on a ring, so that a node without logs has witnesses too;
//   - the leader, and the nodes that the overview names as troubled.
//
// For the rest, they take the leader's word that all is well. A node that lacks this word, because
// the leader is silent or knows other records, watches all nodes. So no election and no
// verdict rests on hearsay about a failure.

const (
	// smallCluster is the number of nodes up to which each watches all others.
	smallCluster = 12
	// besideWidth is the number of nodes that a node watches on each side of the ring.
	besideWidth = 2
	// overviewBeats is the number of heartbeat intervals for which an overview is good.
	overviewBeats = 3
)

// overview is what the healer's leader tells the other nodes about the cluster.
type overview struct {
	// Registry is a digest of the nodes' records. A node need not read them while its own is the
	// same.
	Registry string            `json:"registry"`
	Troubled []protocol.NodeID `json:"troubled,omitempty"`
}

// digestOf returns a digest of the records that ignores their renewals.
func digestOf(records []meta.NodeRecord) string {
	h := fnv.New64a()
	for _, r := range records {
		_, _ = fmt.Fprintln(h, withoutRenewal(r)) // a hash cannot fail
	}
	return fmt.Sprintf("%016x", h.Sum64())
}

// besideOf returns the nodes that the given one watches for the sake of the ring.
func besideOf(id protocol.NodeID, records []meta.NodeRecord) []protocol.NodeID {
	nodes := make([]placement.Node, len(records))
	for i := range records {
		nodes[i] = records[i].Placement()
	}
	return placement.Beside(id, besideWidth, nodes)
}

// neighbourHost is what a neighbourhood needs of the node.
type neighbourHost interface {
	now() protocol.Time
	healingLeader() (holder protocol.NodeID, leads bool)
}

// neighbourhood decides which nodes the watcher asks, and for which it takes the leader's word.
type neighbourhood struct {
	host      neighbourHost
	cfg       *Config
	watcher   *watcher
	noteHeard func(inc protocol.Incarnation, firstHand bool)
	noteWell  func(protocol.NodeID)

	overview atomic.Pointer[overview] // what this node tells the others, or nil

	// The watcher's mu guards the remaining fields, because they change with its list of nodes.
	beside       []protocol.NodeID // see besideOf
	digest       string            // of the records of all nodes
	digestSought string            // the leader's, when that last made the list stale
}

// makeOverview returns the overview of a leader. Callers hold the watcher's mu.
func (h *neighbourhood) makeOverview() *overview {
	w := h.watcher
	o := &overview{Registry: h.digest}
	active := 1
	for _, r := range w.nodes {
		if r.State == meta.Retired {
			continue
		}
		active++
		b := w.beats[r.ID]
		silence := w.silence(h.cfg, r.Incarnation, h.host.now())
		if b.inc != r.Incarnation || b.problem != "" || b.stalls != nil || b.signs || b.hearsay ||
			silence > overviewBeats*h.cfg.PeerInterval {
			o.Troubled = append(o.Troubled, r.ID)
		}
	}
	if active <= smallCluster {
		return nil
	}
	return o
}

// chooseWatched decides which nodes get a heartbeat, and renews this node's own overview. It
// returns nil for all nodes. Callers hold the watcher's mu.
func (h *neighbourhood) chooseWatched(sharing []protocol.Incarnation) (watched func(*meta.NodeRecord) bool) {
	w := h.watcher
	leader, leads := h.host.healingLeader()
	if leads {
		h.overview.Store(h.makeOverview())
		return nil
	}
	h.overview.Store(nil)
	b := w.beats[leader]
	if b.overview == nil || time.Since(b.at) > overviewBeats*h.cfg.PeerInterval {
		return nil
	}
	if b.overview.Registry != h.digest {
		// If the leader's list is the older one, another read would not help.
		w.stale = w.stale || b.overview.Registry != h.digestSought
		h.digestSought = b.overview.Registry
		return nil
	}
	return func(r *meta.NodeRecord) bool {
		return r.ID == leader || slices.Contains(sharing, r.Incarnation) || slices.Contains(h.beside, r.ID) ||
			slices.Contains(b.overview.Troubled, r.ID)
	}
}

// noteHearsay takes the leader's word for a node. Callers hold the watcher's mu.
func (h *neighbourhood) noteHearsay(r *meta.NodeRecord) {
	w := h.watcher
	w.detector.Heard(r.Incarnation, h.host.now())
	if b := w.beats[r.ID]; !b.hearsay || b.inc != r.Incarnation {
		w.noteBeat(r, beat{inc: r.Incarnation, hearsay: true})
		h.noteHeard(r.Incarnation, false) // this node is no witness for it
		h.noteWell(r.ID)
	}
}

// packsPath serves the node's latest packs, as a JSON array of archive.PackRef.
const packsPath = "/btrlog/v1/packs"

// packExchange lets nodes that share logs learn of each other's packs without a listing.
type packExchange struct {
	cfg     *Config
	watcher *watcher
	sharing func() []protocol.Incarnation // the nodes that share a log with this one
	written func() []archive.PackRef      // this node's latest packs
	call    func(ctx context.Context, address, path string, in, out any) error
}

func (x *packExchange) serve(w http.ResponseWriter, _ *http.Request) {
	respond.JSON(w, x.written())
}

// nearby implements work.Packer.Nearby. In a small cluster, one listing is cheaper.
func (x *packExchange) nearby(ctx context.Context) (packs []archive.PackRef, known bool) {
	w := x.watcher
	sharing := x.sharing()
	w.mu.Lock()
	large := len(w.nodes) >= smallCluster
	neighbours := slices.DeleteFunc(slices.Clone(w.nodes), func(r meta.NodeRecord) bool {
		// The records in the last packs of a node that is down are merely archived twice.
		down, _ := w.living.Load().Down(r.Incarnation)
		return down || !slices.Contains(sharing, r.Incarnation)
	})
	w.mu.Unlock()
	if !large {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, x.cfg.PeerTimeout)
	defer cancel()
	replies := make([][]archive.PackRef, len(neighbours))
	errs := make([]error, len(neighbours))
	var wg sync.WaitGroup
	for i, r := range neighbours {
		wg.Go(func() { errs[i] = x.call(ctx, r.HTTP, packsPath, nil, &replies[i]) })
	}
	wg.Wait()
	known = !slices.ContainsFunc(errs, func(err error) bool { return err != nil })
	return append(slices.Concat(replies...), x.written()...), known
}

package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
)

// probe verifies that the store enforces conditional writes. Without them, the loser of a race
// could overwrite the cluster's metadata. It tests the store's other properties too.
func (n *Node) probe(ctx context.Context) error {
	pause := 100 * time.Millisecond
	for {
		lacks, err := objstore.SelfTest(ctx, n.requests.probe.Wrap(n.cfg.Store), n.cfg.Root)
		if err == nil {
			err = n.tolerate(lacks)
		}
		if r := &n.requests; err == nil {
			r.startPuts.Store(r.probe.Sent("put"))
			r.startGets.Store(r.probe.Sent("get") + r.probe.Sent("head"))
			r.startLists.Store(r.probe.Sent("list"))
			return nil
		}
		// Reject a misbehaving store immediately, but retry an unreachable one.
		if !objstore.Retryable(err) && !errors.Is(err, objstore.ErrUnknown) && ctx.Err() == nil {
			return fmt.Errorf("node: %w", err)
		}
		if sleep(ctx, pause) != nil {
			return fmt.Errorf("node: object store %s did not answer within %v: %w",
				n.cfg.Store, n.cfg.StartTimeout, err)
		}
		pause = min(2*pause, 2*time.Second)
	}
}

// tolerate decides whether the node starts on a store that lacks some properties. A node that has
// served before always does, because it may hold records that exist nowhere else.
func (n *Node) tolerate(lacks []*objstore.Lack) error {
	for _, l := range lacks {
		if l.Needed && n.dir.fresh {
			return fmt.Errorf("objstore %s: start-up self-test: %w", n.cfg.Store, l)
		}
	}
	for _, l := range lacks {
		n.cfg.Logger.Warn("the object store failed a part of the start-up self-test; check it with 'btrlog doctor'",
			"store", n.cfg.Store.String(), "error", l)
	}
	return nil
}

// register writes the node's record, by which clients and other nodes find it. It has its own
// deadline, because recovering the shards may take longer than Config.StartTimeout. The deadline
// includes extra time to wait for another process.
func (n *Node) register(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.StartTimeout+aliveTimeout+n.guard.keeper.Settle)
	defer cancel()
	err := n.guard.keeper.Register(ctx, meta.NodeRecord{ID: n.cfg.ID, Incarnation: n.dir.inc, UDP: n.advertise,
		HTTP: n.advertise, Zone: n.cfg.Zone, NodeNotes: meta.NodeNotes{Host: n.cfg.Host},
		Shards: len(n.threads)}, n.alive)
	if err != nil {
		return fmt.Errorf("node: %w", err)
	}
	if old := n.guard.keeper.Former; old != nil && old.Zone != n.cfg.Zone {
		n.log.Warn("the node has started in another zone; logs whose profile this breaks will move off it. "+
			"If that is a mistake, restart it with its former --zone", "zone", n.cfg.Zone, "former_zone", old.Zone)
	}
	n.registered.Store(true)
	return nil
}

// aliveTimeout bounds the check for another process running under this node's name.
const aliveTimeout = 2 * time.Second

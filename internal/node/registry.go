package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// BtrLog never deletes a node's record. So a listing that lacks a known node shows a fault of the
// store, and not a smaller cluster. A node that believed it would send no more heartbeats, call its
// peers down, and show a cluster without them.

// listNodes returns the records of all nodes. It fails if the store is not the cluster's.
func (n *Node) listNodes(ctx context.Context) (all []meta.NodeRecord, _ error) {
	for r, err := range n.catalog.Nodes(ctx) {
		if meta.Unusable(err) {
			// One damaged record must not hide the other nodes.
			n.log.Repeat(slog.LevelWarn, string(r.Record.ID), "a node's record cannot be used", "error", err)
			var known bool
			if r.Record, known = n.healing.lastRecord(r.Record.ID); !known {
				continue
			}
		} else if err != nil {
			return nil, err
		}
		all = append(all, r.Record)
	}
	if !slices.ContainsFunc(all, func(r meta.NodeRecord) bool { return r.Incarnation == n.dir.Inc }) {
		if err := n.guard.keeper.VerifyStore(ctx); err != nil {
			return nil, err
		}
	}
	for _, old := range without(n.healing.records(), all) {
		r, err := n.catalog.LoadNode(ctx, old.ID)
		if err == nil {
			all = withRecord(all, r.Record)
		} else if !errors.Is(err, meta.ErrNotFound) {
			return nil, err
		}
	}
	return all, nil
}

// withUnrecorded adds the peers that have lost their record and are not down. Those that are down
// are forgotten, because nobody could retire them. Callers hold mu.
func (w *watcher) withUnrecorded(nodes []meta.NodeRecord) []meta.NodeRecord {
	for _, r := range without(w.nodes, nodes) {
		if down, _ := w.living.Load().Down(r.Incarnation); !down {
			nodes = withRecord(nodes, r)
		}
	}
	return nodes
}

// without returns the records whose names the others lack.
func without(records, others []meta.NodeRecord) []meta.NodeRecord {
	names := make(map[protocol.NodeID]bool, len(others))
	for i := range others {
		names[others[i].ID] = true
	}
	return slices.DeleteFunc(slices.Clone(records), func(r meta.NodeRecord) bool { return names[r.ID] })
}

// withRecord inserts a record in the order of the names.
func withRecord(records []meta.NodeRecord, r meta.NodeRecord) []meta.NodeRecord {
	i, _ := slices.BinarySearchFunc(records, r, func(a, b meta.NodeRecord) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Insert(records, i, r)
}

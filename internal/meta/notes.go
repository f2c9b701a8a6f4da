package meta

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// NotesDir is the directory of the nodes' notes, below the root.
const NotesDir = "clock/"

// maxNotesBytes bounds the size of a node's notes.
const maxNotesBytes = 256 << 20

// Notes is an object in the store that is private to one node. Writes are unconditional, so the
// content must be valid no matter which process wrote last. The node also uses the object's
// modification time to read the store's clock.
type Notes struct {
	store objstore.Store
	key   string
}

// NewNotes returns the notes of the given node. The root argument is the cluster's key prefix.
func NewNotes(store objstore.Store, root string, node protocol.NodeID) *Notes {
	key := NotesDir + string(node)
	if root != "" {
		key = root + "/" + key
	}
	return &Notes{store, key}
}

// Read returns the stored notes, or nil if they are missing or damaged. The caller owns the slice.
func (n *Notes) Read(ctx context.Context) ([]byte, error) {
	b, _, err := objstore.ReadAll(ctx, n.store, n.key, maxNotesBytes)
	if objstore.Lost(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("meta: reading the node's notes in %s: %w", n.store, err)
	}
	return b, nil
}

// Write replaces the notes and returns the store's current time, or zero if the store has no clock.
// If the write fails, the old notes may remain, and Write may return their modification time
// instead of the current time.
func (n *Notes) Write(ctx context.Context, body []byte) (time.Time, error) {
	_, putErr := n.store.Put(ctx, n.key, body, nil, objstore.Always())
	info, err := n.store.Head(ctx, n.key)
	if err != nil {
		return time.Time{}, fmt.Errorf("meta: asking %s for its time: %w", n.store, errors.Join(err, putErr))
	}
	return info.Modified, nil
}

package proxy

import (
	"encoding/json"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
)

// The cluster believes what mirrors write about their copies. A false receipt makes every
// revocation fail, or hides a mirror that has stopped. A false report or note lets a stale copy
// pass for its log.

// mayReadRevocations admits every reader, so that a mirror without its right still carries them.
func (r *request) mayReadRevocations() error {
	// A receipt comes only once an hour, so this request tells a restarted node sooner of a mirror
	// that lacks its right. A switch makes it too, but has the right to delete.
	if r.id.Has(auth.Read) && !r.id.Has(auth.Delete) && !r.id.Node {
		_ = r.reserved.RequireMirror(r.id, "store a receipt") // only the receipt is refused
	}
	return r.need(auth.Read)
}

// admitReceipt checks the only write of a mirror to its source, and returns what to store.
func (r *request) admitReceipt(body []byte) ([]byte, error) {
	if err := r.need(auth.Read); err != nil {
		return nil, err
	}
	if err := r.reserved.RequireMirror(r.id, "store a mirror's receipt"); err != nil {
		return nil, err
	}
	var receipt meta.Receipt
	if len(body) > meta.MaxReceiptBytes || json.Unmarshal(body, &receipt) != nil {
		return nil, r.id.Forbid("store a receipt that is malformed or too large")
	}
	if err := r.by.Take(Opens, 1); err != nil {
		return nil, err
	}
	receipt.Scope = ""
	if r.reserved.Enforces() {
		receipt.Scope = r.id.Scope()
	}
	return json.Marshal(receipt)
}

// mayWriteStatus checks a write of an object that may describe copies.
func (o *object) mayWriteStatus() error {
	switch {
	case o.kind() != statusKind:
		return nil
	case o.folder+"/" == meta.MirrorDir:
		return o.reserved.RequireMirror(o.id, "store a mirror's report")
	case o.folder+"/" == meta.CopyDir:
		// A note counts once a switch has made its log a copy, so it needs the rights for a copy.
		return o.need(auth.Delete)
	}
	return nil
}

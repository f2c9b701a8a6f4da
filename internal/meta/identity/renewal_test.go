package identity

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

// interruptedStore calls a function once, just before the next read of a node's record.
type interruptedStore struct {
	objstore.Store
	before func()
}

func (s *interruptedStore) Get(
	ctx context.Context, key string, r objstore.Range,
) (io.ReadCloser, objstore.Info, error) {
	if f := s.before; f != nil && strings.HasPrefix(key, "nodes/") {
		s.before = nil
		f()
	}
	return s.Store.Get(ctx, key, r)
}

// A check does not wait for a renewal, so it can read a start that it did not know when it began.
func TestOwnRenewalIsNoTwin(t *testing.T) {
	p := newPlace(t)
	store := &interruptedStore{Store: p.store}
	p.use(store)
	h := p.blank("a", 1)
	p.must(p.start(h))
	first := h.disk.Start

	store.before = func() { p.must(h.k.Renew(t.Context())) }
	if err := h.k.Verify(t.Context()); err != nil {
		t.Fatalf("a check beside the node's own renewal failed: %v", err)
	}
	if h.disk.Start == first {
		t.Fatal("no renewal took place during the check")
	}
}

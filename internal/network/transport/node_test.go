package transport

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/memory"
)

// The lookups for a dead node slow down, although each of them tries another address of its name.
// They speed up again when the name moves.
func TestRotationIsNotNews(t *testing.T) {
	ips := []netip.Addr{netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("127.0.0.3")}
	tr := New(t.Context(), Config{Log: sparselog.New(slog.Default()),
		LookupIP: func(context.Context, string, string) ([]netip.Addr, error) { return slices.Clone(ips), nil }})
	t.Cleanup(tr.Close)
	var err error
	tr.catalog, err = meta.New(memory.New(memory.Options{Now: time.Now}), meta.Config{
		Now: time.Now, Random: rand.Uint64, Sleep: func(context.Context, time.Duration) error { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	record := meta.NodeRecord{ID: "n1", Incarnation: 1, UDP: "n1.test:4000", Shards: 1, Start: "0123456789abcdef"}
	if _, err := tr.catalog.RegisterNode(t.Context(), meta.Registration{Node: record}); err != nil {
		t.Fatal(err)
	}
	n := tr.Locate(t.Context(), record.ID)
	for i := 1; i <= 4; i++ {
		tr.lookUp(t.Context(), n)
		if got := n.location.Load().addr.AddrPort().Addr(); got != ips[i%2] {
			t.Fatalf("lookup %d chose %v, want %v", i, got, ips[i%2])
		}
	}
	before := tr.Now()
	tr.lookUp(t.Context(), n)
	if n.finder.Unexpected(before + 1900*protocol.Millisecond) {
		t.Error("the pause between lookups has not grown after five rotations")
	}
	if changed, _, err := tr.setLocation(t.Context(), n, &record); err != nil || !changed {
		t.Errorf("a rotation must reset the lanes: changed %v, %v", changed, err)
	}

	ips = []netip.Addr{netip.MustParseAddr("127.0.0.4")}
	tr.lookUp(t.Context(), n)
	if !n.finder.Unexpected(tr.Now() + 100*protocol.Millisecond) {
		t.Error("the pause between lookups is still long after the name has moved")
	}
}

package node

import (
	"log/slog"
	"testing"

	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
	"github.com/btrlog/btrlog/objstore"
)

func TestAvailableSpaceIsBoundedByTheBudget(t *testing.T) {
	cfg := testConfig(t, "a", newStore())
	cfg.SegmentBytes, cfg.DiskBudgetBytes = 1<<20, 8<<20
	n := startNode(t, cfg)
	eventually(t, "used and available space add up to the budget", func() bool {
		m := metricValues(n)
		return m["btrlog_node_disk_available_bytes 0"]+m["btrlog_node_disk_used_bytes 0"] == 8<<20
	})
}

// Prometheus sees no increase in a series that begins at 1, so BtrlogEpochConflict would miss a
// single refusal.
func TestAlertedRefusalsBeginAtZero(t *testing.T) {
	n := startNode(t, testConfig(t, "a", newStore()))
	for _, labels := range []string{"append conflict", "open not-on-record", "drop not-on-record"} {
		if _, ok := metricValues(n)["btrlog_node_refusals_total 0 "+labels]; !ok {
			t.Errorf("a new node has no series for %s", labels)
		}
	}
}

// A store that denies writes still lists objects, and every new log causes a listing. If that ended
// the failure, a busy node would never report that it cannot archive.
func TestEmptyListingDoesNotEndAFailureToArchive(t *testing.T) {
	n := &Node{log: sparselog.New(slog.New(slog.DiscardHandler))}
	write, listing := archiver.Key{Log: 1, Label: 1}, archiver.Key{Log: 2}
	found := []protocol.ArchivedObject{{}}
	for i, c := range []struct {
		result  work.Result
		failing bool
	}{
		{work.ResultOf(listing, nil, objstore.ErrUnavailable), true},
		{work.ResultOf(listing, nil, nil), false},
		{work.ResultOf(write, nil, objstore.ErrDenied), true},
		{work.ResultOf(listing, nil, nil), true},
		{work.ResultOf(listing, found, nil), false}, // another node has archived the range
		{work.ResultOf(write, nil, objstore.ErrDenied), true},
		{work.ResultOf(write, found, nil), false},
	} {
		n.flusher.note(n.log, &c.result)
		if _, why := n.flusher.failing(); (why != "") != c.failing {
			t.Errorf("after job %d: failure %q, want one: %v", i, why, c.failing)
		}
	}
}

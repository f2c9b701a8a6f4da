package node

import (
	"log/slog"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard/archiver"
	"github.com/btrlog/btrlog/internal/shard/archiver/work"
	"github.com/btrlog/btrlog/objstore"
)

func TestClockOffsetIsNeverOverstated(t *testing.T) {
	date := time.Unix(1_000_000, 0)
	const s = time.Second
	for _, c := range []struct{ sent, received, want time.Duration }{
		{900 * time.Millisecond, 901 * time.Millisecond, 0}, // the date is rounded down
		{-4 * s, 4 * s, 0}, // a slow reply
		{61 * s, 62 * s, 60 * s},
		{-62 * s, -60 * s, -60 * s},
	} {
		if got := leastOffset(date, date.Add(c.sent), date.Add(c.received)); got != c.want {
			t.Errorf("sent at %v, received at %v: offset %v, want %v", c.sent, c.received, got, c.want)
		}
	}
}

func TestSkewShowsOnTheNodeWithTheWrongClock(t *testing.T) {
	for name, c := range map[string]struct {
		offsets []time.Duration
		want    time.Duration
	}{
		"alone":             {nil, 0},
		"a peer is wrong":   {[]time.Duration{0, -60}, 0},
		"this one is wrong": {[]time.Duration{60, 60}, 60},
		"one of two, ahead": {[]time.Duration{60}, 60},
		"one of two, late":  {[]time.Duration{-60}, -60},
		"one peer of three": {[]time.Duration{0, 0, 60}, 0},
	} {
		if got := medianSkew(c.offsets); got != c.want {
			t.Errorf("%s: skew %v, want %v", name, got, c.want)
		}
	}
}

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
		n.flusher.note(n, &c.result)
		if _, why := n.flusher.failing(); (why != "") != c.failing {
			t.Errorf("after job %d: failure %q, want one: %v", i, why, c.failing)
		}
	}
}

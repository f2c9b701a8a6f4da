package node

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// Without the store, a survey may have only the former members to tell it where a log went.
func TestNodeTellsWhereALogWentWhileTheStoreIsDown(t *testing.T) {
	store := faulty.New(newStore(), faulty.Config{})
	cfg := testConfig(t, "a", store)
	cfg.StoreProbe = 50 * time.Millisecond
	cfg.StoreGrace = 200 * time.Millisecond
	n := startNode(t, cfg)
	options := meta.DefaultOptions()
	options.N = 1
	options.Qw = 1
	log, err := n.catalog.Create(t.Context(), "orders", options)
	if err != nil {
		t.Fatal(err)
	}
	w := newWriter(log.Record.ID)
	c := dial(t, n)
	w.set.Name = "orders"
	w.set.Qw = 1
	w.set.Peers = []protocol.Incarnation{c.inc}
	install(t, n, protocol.Member{Node: "a", Incarnation: c.inc}, 1)
	c.begin(w)
	answer := func() *survey.Answer {
		_, body := httpGet(t, n, report.StatusPath)
		var status report.Status
		if err := json.Unmarshal([]byte(body), &status); err != nil {
			t.Fatal(err)
		}
		return status.Answer()
	}

	successor := c.inc + 1
	install(t, n, protocol.Member{Node: "b", Incarnation: successor}, 1)
	n.ReviewLogs(w.log)
	eventually(t, "the status to omit the moved log while the store works", func() bool {
		a := answer()
		return len(a.Logs) == 0 && len(a.Left) == 0
	})

	store.Add(faulty.Rule{Ops: faulty.AllOps, Fault: faulty.Unavailable})
	var left survey.Copy
	eventually(t, "the status to list the moved log", func() bool {
		left = answer().Left[w.log]
		return left.Activated != 0
	})
	if left.Name != "orders" || left.Activated != 2 || left.Qw != 1 ||
		!slices.Equal(left.Peers, []protocol.Incarnation{successor}) {
		t.Errorf("got %+v, want the log orders at epoch 2, with a quorum of 1 on node %v", left, successor)
	}
}

package admin

import (
	"reflect"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// The store fails before the first node to answer has learned of n2.
func TestOutageHasTheNodesThatAnyNodeKnows(t *testing.T) {
	want := []meta.NodeRecord{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}}
	var all *Outage
	for _, o := range []*Outage{nil, {Nodes: []meta.NodeRecord{want[0], want[2]}}, nil, {Nodes: want[:2]}} {
		all = all.join(o)
	}
	if !reflect.DeepEqual(all.Nodes, want) {
		t.Errorf("got %+v", all.Nodes)
	}
}

// n1 never reads the list again, so it remembers n2's old disk.
func TestOutageKnowsOfANewDisk(t *testing.T) {
	c := cluster.NewPlain(t, func(cfg *node.Config) {
		cfg.PeerInterval = time.Hour
		cfg.PeerTimeout = 5 * time.Hour
	},
		"n2", "n1")
	nodes := func() []meta.NodeRecord {
		o := findOutage(t.Context(), &cli.Connection{Timeout: time.Minute}, []string{c.Address("n1")},
			btrlog.ErrUnavailable)
		if o == nil {
			return nil
		}
		return o.Nodes
	}
	var before []meta.NodeRecord
	wait.For(t, "n1 knows n2", func() bool { before = nodes(); return len(before) == 2 })
	c.Stop("n2")
	c.Wipe("n2")
	c.Start("n2")
	wait.Within(t, 20*time.Second, "n2 is listed with its new disk", func() bool {
		after := nodes()
		return len(after) == 2 && after[1].Incarnation != before[1].Incarnation
	})
}

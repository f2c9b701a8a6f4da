//go:build btrlog_synctest

package heal_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// hostOf gives node a1 the address 127.0.10.1, node b2 the address 127.0.11.2, and so on.
func hostOf(name string) netip.Addr {
	return netip.AddrFrom4([4]byte{127, 0, 10 + name[0] - 'a', name[1] - '0'})
}

// cutOff separates the named nodes from everybody else, and ends all earlier cuts.
func cutOff(c *cluster.Cluster, names ...string) {
	dark := func(host netip.Addr) bool {
		return slices.ContainsFunc(names, func(name string) bool { return hostOf(name) == host })
	}
	c.Network().SetCuts(func(a, b netip.Addr) bool { return dark(a) != dark(b) })
}

// Unlike a node that has stopped, one that is cut off refuses nothing, and comes back with what it
// had. So even a log that has stalled, as its profile allows, loses no record.
func TestAZoneAndANodeAreCutOffAndNoLogLosesARecord(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := newHealingCluster(t, time.Hour)
		usual := c.Configure
		c.Configure = func(cfg *node.Config) {
			usual(cfg)
			cfg.Listen = fmt.Sprint(hostOf(string(cfg.ID)), ":4000")
		}
		for name := range strings.FieldsSeq("a1 a2 b1 b2 b3 c1 c2 c3") {
			c.Start(name)
		}
		logs := []struct {
			profile  btrlog.Profile
			nodes    string
			survives int // so many of the two failures
			acked    btrlog.LSN
		}{
			{profile: btrlog.SurviveNode, nodes: "c1 c2 c3", survives: 0},
			{profile: btrlog.SurviveZone, nodes: "a1 b1 c1", survives: 1},
			{profile: btrlog.SurviveNode, nodes: "b1 b2 b3", survives: 2},
			{profile: btrlog.SurviveZoneAndNode, nodes: "a1 a2 b1 b2 c1 c2", survives: 2},
			{profile: btrlog.SurviveZoneAndNodeCheap, nodes: "b1 b2 c1 c2", survives: 2},
		}
		first := c.Client()
		var writers []*btrlog.Writer
		for i, log := range logs {
			name := fmt.Sprint("log", i)
			c.Create(first, name, btrlog.LogOptions{Survive: log.profile, Nodes: strings.Fields(log.nodes)})
			writers = append(writers, c.Writer(first, name))
			logs[i].acked = cluster.Fill(t, writers[i], 10)
		}

		cutOff(c, "c1", "c2", "c3")
		for i, log := range logs {
			if log.survives >= 1 {
				logs[i].acked = cluster.Fill(t, writers[i], 10)
			}
		}

		// The writers die with the node, so a successor finds each log as the failures left it.
		cutOff(c, "c1", "c2", "c3", "b1")
		cluster.Must(t, first.Close())
		successor := c.Client()
		takeOver := func(i int) {
			name := fmt.Sprint("log", i)
			w := c.Writer(successor, name)
			if got := w.Info().Recovered; got != logs[i].acked {
				t.Fatalf("the log on %s ends at LSN %d, want %d", logs[i].nodes, got, logs[i].acked)
			}
			logs[i].acked = cluster.Fill(t, w, 10)
			cluster.Check(t, c.Reader(successor, name), 1, logs[i].acked)
		}
		for i, log := range logs {
			if log.survives == 2 {
				takeOver(i)
			}
		}

		cutOff(c)
		for i := range logs {
			takeOver(i)
		}
	})
}

//go:build btrlog_synctest

package timed_test

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// A session's keys change every two minutes, and the session is replaced after five. Neither may
// cost a packet. A client could hide such a loss by sending again, so the test counts the packets.
func TestKeysAndSessionsAgeUnderAppendsReadsAndTakeovers(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t)
		c.CA = authtest.New()
		c.Configure = cluster.OneShard
		for _, name := range cluster.Three {
			c.Start(name)
		}
		clients := []*btrlog.Client{c.Client(), c.Client()}
		c.Create(clients[0], "steady", btrlog.LogOptions{})
		c.Create(clients[0], "contested", btrlog.LogOptions{})
		steady, reader := c.Writer(clients[0], "steady"), c.Reader(clients[1], "steady")

		var contested btrlog.LSN
		for turn := range 66 {
			last := cluster.Fill(t, steady, 2)
			cluster.Check(t, reader, last-1, last)
			contested = cluster.Fill(t, c.Writer(clients[turn%2], "contested"), 1)
			<-time.After(5 * time.Second)
		}

		cluster.Check(t, c.Reader(clients[0], "contested"), 1, contested)
		dropped := c.Total("btrlog_node_unauthenticated_packets_total", "")
		for _, client := range clients {
			dropped += cluster.Total(client.Metrics(), "btrlog_client_datagrams_total", "unauthenticated")
		}
		if dropped > 0 {
			t.Errorf("%.0f packets could not be opened", dropped)
		}
	})
}

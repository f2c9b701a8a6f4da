//go:build btrlog_synctest

package timed_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// openMany creates logs, and returns a writer for each.
func openMany(c *cluster.Cluster, client *btrlog.Client, logs int, o btrlog.LogOptions) (writers []*btrlog.Writer) {
	for i := range logs {
		name := fmt.Sprint("log", i)
		c.Create(client, name, o)
		writers = append(writers, c.Writer(client, name))
	}
	return writers
}

func countObjects(c *cluster.Cluster, prefix string) (count int) {
	for _, err := range objstore.All(c.T.Context(), c.Store, prefix) {
		cluster.Must(c.T, err)
		count++
	}
	return count
}

// Each log gets one record a minute. Without packs, each record would cost a PUT.
func TestRarelyWrittenLogsAreArchivedSoonInFewObjects(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const logs, minutes, flushAge = 30, 5, time.Minute
		// A record waits for its flush age, then for the next pack, and then for the other nodes to
		// read that pack. Packs are 40 seconds apart.
		const mostLag = flushAge + 90*time.Second
		c := cluster.NewPlain(t, func(cfg *node.Config) {
			cfg.Shards = 1
			cfg.PackEvery, cfg.FlushGrace = 0, 0 // the defaults
			cfg.CollectEvery = -1                // so that each PUT leaves an object
		}, cluster.Three...)
		writers := openMany(c, c.Client(), logs, btrlog.LogOptions{FlushAge: flushAge})

		for i := range minutes * logs {
			cluster.Fill(t, writers[i%logs], 1)
			<-time.After(time.Minute / logs)
			for name, n := range c.Nodes {
				if lag := cluster.Total(n.Metrics(), "btrlog_node_flush_lag_seconds", ""); lag > mostLag.Seconds() {
					t.Fatalf("node %s has a record that is not archived after %.0f s", name, lag)
				}
			}
		}

		if objects := countObjects(c, "pack/") + countObjects(c, "arch/"); objects == 0 || objects > 6*minutes {
			t.Errorf("%d objects in %d minutes, want at most six a minute", objects, minutes)
		}
	})
}

func TestNodesKeepNothingOfDeletedLogs(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.NewPlain(t, func(cfg *node.Config) { cfg.CollectEvery = 5 * time.Second }, cluster.Three...)
		client, ctx := c.Client(), cluster.Patient(t)
		remains := []string{"btrlog_node_logs", "btrlog_node_streams", "btrlog_node_payload_bytes"}
		writers := openMany(c, client, 10, btrlog.LogOptions{})
		for _, w := range writers {
			cluster.Fill(t, w, 1)
		}
		for _, metric := range remains {
			wait.For(t, metric+" to count the logs", func() bool { return c.Total(metric, "") > 0 })
		}

		for _, w := range writers {
			cluster.Must(t, errors.Join(w.Close(ctx), client.Delete(ctx, w.Info().Log)))
		}
		for _, metric := range remains {
			wait.For(t, metric+" to be zero", func() bool { return c.Total(metric, "") == 0 })
		}
	})
}

// The view lists only the worst logs, but its summary counts all of them.
func TestTheDashboardCountsEveryLog(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		const logs = 80
		c := cluster.NewPlain(t, nil, cluster.Three...)
		for _, w := range openMany(c, c.Client(), logs, btrlog.LogOptions{}) {
			cluster.Fill(t, w, 1)
		}

		browser := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: c.DialContext}}
		wait.For(t, "the view to count all logs", func() bool {
			resp, err := browser.Get("http://" + c.Address("n1") + "/dashboard/view")
			cluster.Must(t, err)
			var view struct{ Protection struct{ Logs int } }
			cluster.Must(t, errors.Join(json.NewDecoder(resp.Body).Decode(&view), resp.Body.Close()))
			return view.Protection.Logs == logs
		})
	})
}

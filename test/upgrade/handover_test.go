//go:build upgrade && unix

package upgrade

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Writers and followers of a release keep working while their logs change shards. The lines
// need datagrams and streams. Nodes of that release then serve the directories.
func TestTheLastReleaseFollowsHandovers(t *testing.T) {
	old, current := programs(t)
	c := &cluster{t: t, clients: []string{old}, want: map[string]string{}}
	c.Group = process.Group{Program: old, Dir: t.TempDir(), Flags: []string{"--segment-file", "20MiB"}}
	c.MustStart(t, 3)
	restart := func(program string, flags ...string) {
		for _, n := range c.Nodes {
			check(t, n.Stop())
			n.Program = program
			n.Flags = slices.Concat(c.Flags, flags)
			n.MustStart(t)
		}
	}
	var writers, followers []client
	fed := make([]strings.Builder, len(logs))
	feed := func() {
		for i, w := range writers {
			size := []int{10, 10, 5000, 10, 100_000}[strings.Count(fed[i].String(), "\n")%5]
			_, err := io.WriteString(io.MultiWriter(&fed[i], w.input), numbered(strings.Repeat("x", size), fed[i].Len(),
				1))
			check(t, err)
		}
	}
	for _, log := range logs {
		c.succeed(c.start(old, "log create "+log))
		writers = append(writers, c.start(old, "log append --json "+log))
		followers = append(followers, c.start(old, "log follow --from 1 --lines "+log))
	}
	feed()
	for _, n := range c.Nodes {
		wait.For(t, "both logs to be in the only shard", func() bool {
			return reports(n, `btrlog_node_logs{shard="0",state="active"} 2`)
		})
	}
	restart(current, "--shards", "2", "--balance-every", "250ms", "--balance-above", "1KiB")
	for _, n := range c.Nodes {
		wait.For(t, n.ID+" to hand a log over", func() bool {
			feed()
			return reports(n, `btrlog_node_handovers_total{outcome="done"} 1`)
		})
	}
	for range 50 {
		feed()
	}
	for i, log := range logs {
		c.committed(writers[i], log, fed[i].String())
		f := followers[i]
		check(t, f.Await(t.Context(), "the follower to get all",
			func() bool { return len(f.Stdout()) >= fed[i].Len() }))
		check(t, f.Stop())
		c.same("the follower", log, f.Stdout())
	}
	restart(old, "--shards", "2")
	c.replaceNodes(old)
	c.readBack(old)
}

// reports tells whether a node's metrics contain a line.
func reports(n *process.Node, line string) bool {
	resp, err := http.Get("http://" + n.Address + "/metrics")
	if err != nil {
		return false
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	return err == nil && strings.Contains(string(text), line)
}

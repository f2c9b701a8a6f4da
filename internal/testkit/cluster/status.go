package cluster

import (
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/metrics"
)

// Total adds up the samples of a metric whose last label has the given value. An empty value
// selects all samples.
func Total(families []metrics.Family, name, last string) (sum float64) {
	for _, f := range families {
		for _, s := range f.Samples {
			if f.Name == name && (last == "" || s.Labels[len(s.Labels)-1] == last) {
				sum += s.Value
			}
		}
	}
	return sum
}

// Total adds up a metric over all running nodes.
func (c *Cluster) Total(name, last string) (sum float64) {
	for _, n := range c.Nodes {
		sum += Total(n.Metrics(), name, last)
	}
	return sum
}

// NodesOf returns the names of a log's nodes, separated by spaces.
func NodesOf(t *testing.T, client *btrlog.Client, log string) string {
	t.Helper()
	info, err := client.Info(Patient(t), log)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, n := range info.Nodes {
		names = append(names, n.Name)
		if n.Replaced {
			names = append(names, "(old disk)")
		}
	}
	return strings.Join(names, " ")
}

// ArchivedOf is how far all nodes know a log to be archived.
func (c *Cluster) ArchivedOf(log string) btrlog.LSN {
	through := btrlog.LSN(1 << 62)
	for name := range c.Nodes {
		for _, s := range c.Nodes[name].Status().Detail {
			for _, l := range s.Logs {
				if l.Name == log {
					through = min(through, btrlog.LSN(l.ArchivedThrough))
				}
			}
		}
	}
	return through
}

// CloseArchived closes a writer once every node knows all its records to be archived. Close alone
// waits only for a quorum, so a slow node could miss the end of the log and never catch up.
func (c *Cluster) CloseArchived(w *btrlog.Writer) {
	c.T.Helper()
	ctx := Patient(c.T)
	info := w.Info()
	last := info.Next - 1
	Must(c.T, w.Sync(ctx, last))
	Must(c.T, w.Archive(ctx, last))
	wait.For(c.T, "all nodes to know of the archive", func() bool { return c.ArchivedOf(info.Log) == last })
	Must(c.T, w.Close(ctx))
}

// ByHTTP counts the messages that the nodes have served over HTTP.
func (c *Cluster) ByHTTP() (n uint64) {
	for _, node := range c.Nodes {
		n += node.Status().HTTP.Served
	}
	return n
}

// Values are a client's metrics by "name label label …"; of a distribution, the number of events.
func Values(c *btrlog.Client) map[string]float64 {
	out := map[string]float64{}
	for _, f := range c.Metrics() {
		for _, s := range f.Samples {
			v := s.Value
			if s.Histogram != nil {
				v = float64(s.Histogram.Count())
			}
			out[strings.Join(append([]string{f.Name}, s.Labels...), " ")] = v
		}
	}
	return out
}

// HasNames reports whether the nodes have exactly the wanted names, which must be sorted.
func HasNames(nodes []btrlog.NodeInfo, want ...string) bool {
	var got []string
	for _, n := range nodes {
		got = append(got, n.Name)
	}
	slices.Sort(got)
	return slices.Equal(got, want)
}

//go:build unix

package store_test

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/process"
)

func TestOneNodeWithABadPathToTheStore(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		delay  time.Duration
		status string
	}{
		"hung": {time.Hour, "Node n1 cannot reach the object store"},
		"slow": {1500 * time.Millisecond, "The object store is slow for node n1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var path *bucket.Bucket
			s := bucket.NewSite(t, func(b *bucket.Bucket, i int, n *process.Node) {
				if i == 0 {
					path = b.OtherPath(t)
					n.Store = path.URL("")
				}
			})
			s.Run("", "log", "create", "orders")
			s.Run("a\n", "log", "append", "orders")
			path.Set(bucket.Fault{Delay: c.delay})
			s.Run("b\n", "log", "append", "orders")
			s.AwaitStatus(c.status)
			if status := s.Try("", "cluster", "status").Output(); strings.Contains(status, "store is down") {
				t.Errorf("the status blames the store for one node's fault:\n%s", status)
			}
			if got := s.Run("", "log", "cat", "--lines", "orders"); got != "a\nb\n" {
				t.Errorf("the log has %q, want both records", got)
			}
		})
	}
}

// The store's delay and the limit are a fifth of 2 s and of 10 s, unless the flag -refuse-for asks
// for the full form. Either way, the start takes far longer than its limit.
func TestStartOnASlowStore(t *testing.T) {
	t.Parallel()
	delay := 400 * time.Millisecond
	startTimeout := 2 * time.Second
	if bucket.Full() {
		delay = 2 * time.Second
		startTimeout = 10 * time.Second
	}
	s := bucket.NewSite(t, nil)
	s.Run("", "log", "create", "orders")
	s.Run("a\n", "log", "append", "orders")
	s.Set(bucket.Fault{Delay: delay})

	n := s.Nodes[2]
	s.Run("", "cluster", "ok-to-stop", n.ID, "--wait", "2m") // Another node may still lack the record.
	n.Flags = append(n.Flags, "--start-timeout", startTimeout.String())
	began := time.Now()
	if err := n.Restart(t.Context()); err != nil {
		t.Fatalf("the node does not start, although ok-to-stop let it stop: %v", err)
	}
	t.Logf("the restart took %v", time.Since(began).Round(time.Second))
	if !strings.Contains(n.Stderr(), "the object store is slow") {
		t.Errorf("the start showed no progress:\n%s", n.Stderr())
	}
}

func TestTakeoverOnASlowStore(t *testing.T) {
	t.Parallel()
	s := bucket.NewSite(t, nil)
	s.Run("", "log", "create", "orders")
	s.Run("a\n", "log", "append", "orders")
	s.Set(bucket.Fault{Delay: 2 * time.Second})
	began := time.Now()
	takeover := s.Try("", "log", "fence", "orders")
	if takeover.ExitCode() != 0 || !strings.Contains(takeover.Stderr(), "the object store is slow") {
		t.Errorf("the takeover ended with code %d; want 0, and its progress:\n%s",
			takeover.ExitCode(), takeover.Output())
	}
	t.Logf("the takeover took %v", time.Since(began).Round(time.Second))
}

// A node gives the store 5 s to confirm an open, until it has learnt that the store needs longer.
// The client has a quick path of its own, which keeps the test short.
func TestTakeoverOnNodesWithAVerySlowStore(t *testing.T) {
	t.Parallel()
	var nodesPath *bucket.Bucket
	s := bucket.NewSite(t, func(b *bucket.Bucket, i int, n *process.Node) {
		if i == 0 {
			nodesPath = b.OtherPath(t)
		}
		n.Store = nodesPath.URL("")
	})
	s.Run("", "log", "create", "orders")
	s.Run("a\n", "log", "append", "orders")
	nodesPath.Set(bucket.Fault{Delay: 6 * time.Second})
	s.Run("", "log", "fence", "--store", s.URL(""), "--timeout", "60s", "orders")
}

package faults_test

import (
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestSilenceEndsWithoutUDP(t *testing.T) {
	t.Parallel()
	c, faults := newClusterWithFaultyPaths(t)
	w, r := cluster.Watched(c)
	faults.most.Store(0)
	cluster.BreaksSilence(t, r, w.Heartbeat)
}

func TestHeartbeatWritesAndAllocatesNothing(t *testing.T) {
	c := cluster.New(t, "n1", "n2", "n3")
	w, r := cluster.Watched(c)
	cluster.Fill(t, w, 1)
	commits := func() (n uint64) {
		for _, s := range c.Nodes["n1"].Status().Detail {
			n += s.Core.Commits
		}
		return n
	}
	wait.For(t, "heartbeats cause no commit", func() bool {
		before := commits()
		cluster.BreaksSilence(t, r, w.Heartbeat)
		return commits() == before
	})
	wait.For(t, "heartbeats do not allocate", func() bool { return testing.AllocsPerRun(50, w.Heartbeat) == 0 })
}

// A node of release 0.1.0 replies to the query with status 404.
func TestSilenceNeedsUpgradedNodes(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, nil, "n1", "n2", "n3") // old nodes have no TLS
	cluster.Watched(c)
	for _, name := range []string{"n1", "n2"} {
		cluster.SilenceOf(t, c.Reader(c.Client(), "orders")) // one old node does no harm
		c.Stop(name)
		l, err := net.Listen("tcp", c.Address(name))
		if err != nil {
			t.Fatal(err)
		}
		old := &http.Server{Handler: http.NotFoundHandler(), Protocols: new(http.Protocols)}
		old.Protocols.SetUnencryptedHTTP2(true)
		go old.Serve(l)
		t.Cleanup(func() { old.Close() })
	}
	_, err := c.Client().OpenWriter(t.Context(), "orders", btrlog.WriterOptions{IfSilentFor: 1})
	var e *btrlog.Error
	if !errors.As(err, &e) || e.Retryable || len(e.Incompatible) != 2 || !strings.Contains(err.Error(), "upgrade") {
		t.Fatalf("open on old nodes: %v", err)
	}
}

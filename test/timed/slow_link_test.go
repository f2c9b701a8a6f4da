//go:build btrlog_synctest

package timed_test

import (
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// No message on this link takes long, but a window takes several times the client's limit.
const (
	linkRate    = 512 << 10
	linkTimeout = 4 * time.Second
	linkRecord  = 32 << 10
	linkRecords = 256
)

// farClient also slows the clients that exist, because all have one host.
func farClient(c *cluster.Cluster) *btrlog.Client {
	c.Network().SetRate(netip.MustParseAddr("127.0.1.1"), linkRate)
	return c.Client(func(cfg *btrlog.Config) { cfg.Timeout = linkTimeout })
}

// fillWindow appends records without waiting for any.
func fillWindow(t *testing.T, w *btrlog.Writer, records, size int) (last btrlog.LSN) {
	t.Helper()
	for range records {
		var err error
		last, err = w.TryAppend(cluster.Record(last+1, size))
		cluster.Must(t, err)
	}
	return last
}

// abandonTail leaves uncommitted records on n1 and n2, in a log that also needs the stopped n3.
func abandonTail(c *cluster.Cluster, records, size int) btrlog.LSN {
	t := c.T
	client := c.Client()
	c.Create(client, "log", btrlog.LogOptions{Replicas: 3, WriteQuorum: 3})
	w := c.Writer(client, "log")
	c.Stop("n3")
	last := fillWindow(t, w, records, size)
	wait.For(t, "the tail to arrive", func() bool { return c.Holds("n1", last) && c.Holds("n2", last) })
	cluster.Must(t, client.Close())
	return last
}

// recoverTail takes the log over, and starts n3 meanwhile. If n3 answered first, the open would
// rightly drop the tail.
func recoverTail(c *cluster.Cluster, client *btrlog.Client, last btrlog.LSN) {
	var opening sync.WaitGroup
	defer opening.Wait()
	opening.Go(func() {
		w, err := client.OpenWriter(c.T.Context(), "log", btrlog.WriterOptions{})
		if err != nil {
			c.T.Error(err)
		} else if got := w.Info().Recovered; got != last {
			c.T.Errorf("the log ends at %d, want %d", got, last)
		}
	})
	<-time.After(time.Second) // on the simulated clock
	c.Start("n3")
}

func wantLongerThanTheLimit(t *testing.T, began time.Time) {
	t.Helper()
	if took := time.Since(began); took < 2*linkTimeout {
		t.Errorf("it took only %v, so the link is too fast for this test", took)
	}
}

func TestATakeoverEndsOverASlowLink(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c := cluster.New(t, cluster.Three...)
		last := abandonTail(c, linkRecords, linkRecord)

		began := time.Now()
		recoverTail(c, farClient(c), last)
		wantLongerThanTheLimit(t, began)
	})
}

func TestAWindowCommitsOverASlowLink(t *testing.T) {
	for name, await := range map[string]func(*testing.T, *btrlog.Writer, btrlog.LSN) error{
		"sync":  func(t *testing.T, w *btrlog.Writer, last btrlog.LSN) error { return w.Sync(t.Context(), last) },
		"close": func(t *testing.T, w *btrlog.Writer, _ btrlog.LSN) error { return w.Close(t.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			cluster.Simulate(t, func(t *testing.T) {
				c := cluster.New(t, cluster.Three...)
				client := farClient(c)
				c.Create(client, "log", btrlog.LogOptions{})
				w := c.Writer(client, "log")
				last := fillWindow(t, w, 3*linkRecords/4, linkRecord)

				began := time.Now()
				cluster.Must(t, await(t, w, last))
				wantLongerThanTheLimit(t, began)
			})
		})
	}
}

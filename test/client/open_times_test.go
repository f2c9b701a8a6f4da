package client_test

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Every stage with work has a positive duration, and the sum does not exceed the duration of the
// open.
func TestOpenTimes(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	open := func(client *btrlog.Client) *btrlog.Writer {
		t.Helper()
		began := time.Now()
		w := c.Writer(client, "orders")
		took := time.Since(began)
		o := w.Info().Opened
		if o.Token <= 0 || o.Fence <= 0 || o.Record <= 0 || o.Activate <= 0 || o.Total() > took {
			t.Errorf("an open of %v: %+v", took, o)
		}
		if w.Info().Repaired > 0 && o.Repair <= 0 { // a short tail comes with the promise: no time is its own
			t.Errorf("%d LSNs were repaired in no time: %+v", w.Info().Repaired, o)
		}
		return w
	}
	w := open(client)
	cluster.Fill(t, w, 3)
	// A record of which no node hears that it is committed: with one node alone it is not.
	c.Stop("n2")
	c.Stop("n3")
	if _, err := w.Append(t.Context(), cluster.Payload(4)); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "node n1 has the record", func() bool {
		for _, d := range c.Nodes["n1"].Status().Detail {
			for _, l := range d.Logs {
				if l.Highest == 4 {
					return true
				}
			}
		}
		return false
	})
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	c.Start("n2")
	second := open(c.Client())
	if second.Info().Repaired == 0 {
		t.Fatalf("nothing was repaired, so this test proves too little: %+v", second.Info())
	}
	before := second.Info().Opened
	if err := second.Reopen(t.Context(), btrlog.ReopenOptions{}); err != nil {
		t.Fatal(err)
	}
	if after := second.Info().Opened; after == before || after.Token <= 0 || after.Activate <= 0 {
		t.Errorf("after a re-open: %+v", after)
	}
}

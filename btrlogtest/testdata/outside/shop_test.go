// Package shop stands for a user's module. It may import only public packages.
package shop

import (
	"context"
	"errors"
	"flag"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/btrlogtest"
)

// A user's flags must not collide with those of BtrLog's own tests.
var _ = flag.Bool("secure", false, "")

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func commit(ctx context.Context, w *btrlog.Writer, record string) error {
	lsn, err := w.Append(ctx, []byte(record))
	if err != nil {
		return err
	}
	return w.Sync(ctx, lsn)
}

func TestFailover(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cluster, client := btrlogtest.Start(t) // three nodes and a store, until the test ends
	_, err := client.Create(ctx, "orders", btrlog.LogOptions{})
	check(t, err)
	primary, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
	check(t, err)
	check(t, commit(ctx, primary, "apples"))

	cluster.StopNode("n1")
	cluster.CutOff(client)
	other := cluster.Connect(btrlog.Config{}) // another host
	standby, err := other.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
	check(t, err)
	check(t, commit(ctx, standby, " and pears"))

	cluster.Reconnect(client)
	if err := commit(ctx, primary, " and plums"); !errors.Is(err, btrlog.ErrFenced) {
		t.Fatalf("the former writer gets %v, want ErrFenced", err)
	}
	reader, err := other.OpenReader(ctx, "orders")
	check(t, err)
	var log string
	for record, err := range reader.Scan(ctx, 0, 0) {
		check(t, err)
		log += string(record.Data)
	}
	if log != "apples and pears" {
		t.Errorf("the log has %q", log)
	}
}

// The best of several starts counts, because the machine may be busy.
func TestStartTakesUnderASecond(t *testing.T) {
	for range 10 {
		began := time.Now()
		btrlogtest.Start(t)
		took := time.Since(began)
		t.Logf("the cluster has started in %v", took)
		if took < time.Second {
			return
		}
	}
	t.Error("no start was quick enough")
}

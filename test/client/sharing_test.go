package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// sharedSends returns how many of a client's sends carried messages of several logs.
func sharedSends(client *btrlog.Client) (n float64) {
	for _, f := range client.Metrics() {
		if f.Desc.Name == "btrlog_client_shared_sends_total" {
			n += f.Samples[0].Value
		}
	}
	return n
}

// Logs share packets, but not their troubles: a fenced log and a missing node stop nobody else.
func TestLogsSharePackets(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client(func(cfg *btrlog.Config) { cfg.MaxDatagramBytes = 1400 })
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	writers := make([]*btrlog.Writer, 24)
	for i := range writers {
		c.Create(client, fmt.Sprint("log", i), btrlog.LogOptions{})
		writers[i] = c.Writer(client, fmt.Sprint("log", i))
	}
	content := func(log int, lsn btrlog.LSN) string { return fmt.Sprintf("%d %0*d", log, int(lsn%4)*40*log, lsn) }
	burst := func(i int) (err error) {
		lsn := writers[i].Committed()
		for range 8 {
			if lsn, err = writers[i].Append(ctx, []byte(content(i, lsn+1))); err != nil {
				return err
			}
		}
		return writers[i].Sync(ctx, lsn)
	}
	writeUntilShared := func(firstLogFails error) {
		for want := sharedSends(client) + 20; sharedSends(client) < want && !t.Failed(); {
			var wg sync.WaitGroup
			for i := range writers {
				wg.Go(func() {
					if err := burst(i); i == 0 && !errors.Is(err, firstLogFails) || i > 0 && err != nil {
						t.Errorf("log %d: %v", i, err)
					}
				})
			}
			wg.Wait()
		}
	}
	writeUntilShared(nil)
	other := c.Client()
	c.Writer(other, "log0")
	writeUntilShared(btrlog.ErrFenced)
	c.Stop("n1")
	writeUntilShared(btrlog.ErrFenced)
	c.Start("n1")
	c.Stop("n2")
	writeUntilShared(btrlog.ErrFenced)

	for i, w := range writers {
		var last btrlog.LSN
		for rec, err := range c.Reader(other, fmt.Sprint("log", i)).Scan(ctx, 1, w.Committed()) {
			if last++; err != nil || string(rec.Data) != content(i, last) {
				t.Fatalf("log %d, record %d: %q, %v", i, last, rec.Data, err)
			}
		}
		if last != w.Committed() {
			t.Errorf("log %d: read %d of %d records", i, last, w.Committed())
		}
	}
}

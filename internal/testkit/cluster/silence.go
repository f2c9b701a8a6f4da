package cluster

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// Quiet is a silence that tests can afford to wait for.
const Quiet = 400 * time.Millisecond

// SilenceOf returns the silence of a log's writer. It retries, because a query can time out on a
// busy machine.
func SilenceOf(t *testing.T, r *btrlog.Reader) (d time.Duration) {
	t.Helper()
	wait.For(t, "the nodes report the silence", func() bool {
		var err error
		if d, err = r.WriterSilence(t.Context()); err != nil && !errors.Is(err, btrlog.ErrUnavailable) {
			t.Fatal(err)
		}
		return err == nil
	})
	return d
}

// AwaitSilence returns when the writer has been silent for a time.
func AwaitSilence(t *testing.T, r *btrlog.Reader, d time.Duration) {
	t.Helper()
	wait.For(t, "the writer is silent", func() bool { return SilenceOf(t, r) >= d })
}

// BreaksSilence checks that the writer becomes silent, and that act ends the silence.
func BreaksSilence(t *testing.T, r *btrlog.Reader, act func()) {
	t.Helper()
	AwaitSilence(t, r, Quiet)
	wait.For(t, "the writer is heard", func() bool { act(); return SilenceOf(t, r) < Quiet/4 })
}

// Watched creates the log "orders", and returns its writer and a reader of another client.
func Watched(c *Cluster) (*btrlog.Writer, *btrlog.Reader) {
	client := c.Client(func(cfg *btrlog.Config) { cfg.Opener = "primary" })
	c.Create(client, "orders", btrlog.LogOptions{})
	return c.Writer(client, "orders"), c.Reader(c.Client(), "orders")
}

package security_test

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// onLogLine calls a function for each line of a logger.
type onLogLine func(line []byte)

func (f onLogLine) Write(line []byte) (int, error) {
	f(line)
	return len(line), nil
}

// A read quota also refuses the follower's reads of the archive. That must not end Follow.
func TestFollowOutlastsReadQuota(t *testing.T) {
	c := cluster.New(t)
	c.CA = authtest.New()
	catalog, err := meta.New(c.NodeStore, meta.Config{Root: c.Root, Now: time.Now, Random: rand.Uint64,
		Sleep: func(context.Context, time.Duration) error { return nil }})
	if err == nil {
		_, err = catalog.UpdatePolicy(t.Context(), func(p *auth.Policy) error {
			p.Tenants["acme"] = auth.Tenant{Rates: auth.Rates{ReadBytes: 10 << 10}}
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Start("n1")
	admin := c.Client()
	c.Create(admin, "acme.log", btrlog.LogOptions{Replicas: 1, SegmentBytes: 512 << 10})
	w := c.Writer(admin, "acme.log")
	for range 3 { // each record fills a segment, and takes a minute of the quota
		if _, err := w.Append(t.Context(), make([]byte, 600<<10)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(t.Context()); err != nil {
		t.Fatal(err)
	}

	wait.For(t, "a segment is archived", func() bool { return c.ArchivedOf("acme.log") >= 1 })
	ctx, cancel := context.WithCancel(t.Context()) // without a deadline, so Config.Timeout applies
	defer time.AfterFunc(time.Minute, cancel).Stop()
	waits := make(chan struct{})
	tenant := c.Client(func(cfg *btrlog.Config) {
		cfg.Store, cfg.Nodes, cfg.Timeout = nil, []string{c.Address("n1")}, 20*time.Second
		cfg.Credentials.Dir = c.CA.Token(t.TempDir(), "app", auth.Grant{Tenant: "acme", Ops: auth.Read}, time.Hour)
		cfg.Logger = slog.New(slog.NewTextHandler(onLogLine(func(line []byte) {
			if bytes.Contains(line, []byte("follower waits")) && ctx.Err() == nil {
				close(waits)
				cancel()
			}
		}), nil))
	})
	if _, err := c.Reader(tenant, "acme.log").Read(ctx, 1, nil); err != nil { // uses up the quota
		t.Fatal(err)
	}
	for _, err = range c.Reader(tenant, "acme.log").Follow(ctx, 1) {
	}
	select {
	case <-waits:
	default:
		t.Errorf("Follow ended instead of waiting: %v", err)
	}
}

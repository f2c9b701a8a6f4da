package client_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func failsWith(t *testing.T, kind, err error) {
	t.Helper()
	if e := new(btrlog.Error); !errors.As(err, &e) || e.Kind != kind || e.Unknown {
		t.Fatalf("got %v, want a definite %v", err, kind)
	}
}

func TestHoldsStopTrimsAndDeletions(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	ctx := cluster.Patient(t)
	with := func(ops auth.Ops) *btrlog.Client {
		return c.Client(func(cfg *btrlog.Config) {
			cfg.Store = nil
			cfg.Nodes = []string{c.Address("n1")}
			cfg.Credentials.Dir = c.CA.Token(t.TempDir(), "test", auth.Grant{Tenant: "a", Ops: ops}, time.Hour)
		})
	}
	client := with(auth.AnyOnLog)
	appender := with(auth.Append | auth.Read)
	hold := btrlog.Hold{Name: "audit", From: 3}
	id := c.Create(client, "a.log", btrlog.LogOptions{Positions: true}).ID
	failsWith(t, btrlog.ErrDenied, appender.SetHold(ctx, "a.log", hold))
	cluster.Must(t, with(auth.Trim).SetHold(ctx, "a.log", hold))
	failsWith(t, btrlog.ErrDenied, appender.ReleaseHold(ctx, "a.log", hold))
	cluster.AppendAt(t, c.Writer(appender, "a.log"), 10, 20, 30, 40)
	w := c.Writer(client, "a.log")
	for _, err := range []error{w.Trim(ctx, 4), client.TrimPosition(ctx, "a.log", 31), client.Delete(ctx, "a.log")} {
		failsWith(t, btrlog.ErrHeld, err)
		if e := new(btrlog.Error); !errors.As(err, &e) || e.From != hold.From {
			t.Errorf("From is %d: %v", e.From, err)
		}
	}
	cluster.Must(t, w.Trim(ctx, 3)) // the refused deletion has fenced nobody
	failsWith(t, btrlog.ErrTrimmed, client.SetHold(ctx, "a.log", btrlog.Hold{Name: "late", From: 2}))
	failsWith(t, btrlog.ErrInvalid, client.SetHold(ctx, "a.log", btrlog.Hold{Name: "a b"}))
	failsWith(t, btrlog.ErrNotFound, client.SetHold(ctx, "a.log", btrlog.Hold{Name: "other", Log: id + 1}))
	cluster.Must(t, errors.Join(client.ReleaseHold(ctx, "a.log", hold), w.Trim(ctx, 4)))
	for i := range 64 {
		cluster.Must(t, client.SetHold(ctx, "a.log", btrlog.Hold{Name: fmt.Sprint(i)}))
	}
	failsWith(t, btrlog.ErrInvalid, client.SetHold(ctx, "a.log", btrlog.Hold{Name: "more"}))
	cluster.Must(t, client.DeleteHeld(ctx, "a.log"))
	if holds := c.Create(client, "a.log", btrlog.LogOptions{}).Holds; holds != nil {
		t.Errorf("the new log has %v", holds)
	}
}

func TestRetentionStopsAtAHoldUntilItExpires(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, func(cfg *node.Config) { cfg.CollectEvery = 50 * time.Millisecond }, cluster.Three...)
	client := c.Client()
	ctx := cluster.Patient(t)
	c.Create(client, "log", btrlog.LogOptions{SegmentBytes: 64 << 10, RetainBytes: 1, Positions: true})
	cluster.Must(t, client.SetHold(ctx, "log", btrlog.Hold{Name: "reader", From: 2}))
	cluster.AppendSizes(ctx, t, c.Writer(client, "log"), 10, 10, 70_000, 70_000, 70_000, 70_000, 70_000)
	info := func() btrlog.LogInfo {
		info, err := client.Info(ctx, "log")
		cluster.Must(t, err)
		return info
	}
	wait.For(t, "retention reaches the hold", func() bool { return info().TrimBefore == 2 })
	_, err := c.Reader(c.Client(), "log").Read(ctx, 2, nil)
	cluster.Must(t, errors.Join(err, client.SetHold(ctx, "log", btrlog.Hold{Name: "reader", Expiry: time.Nanosecond})))
	wait.For(t, "the hold expires", func() bool { return info().TrimBefore > 3 && info().Holds == nil })
}

func TestAwait(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	ctx := cluster.Patient(t)
	c.Create(client, "log", btrlog.LogOptions{})
	r := c.Reader(client, "log")
	dying := c.Client()
	brief, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	_, err := r.Await(brief, 1)
	failsWith(t, btrlog.ErrUnavailable, err)
	last := cluster.Fill(t, c.Writer(dying, "log"), 100)
	cluster.Must(t, dying.Close())
	if got, err := r.Await(ctx, last); got != last || err != nil {
		t.Fatalf("Await returned %d and %v; want LSN %d, the last of the closed writer", got, err, last)
	}
	cluster.Must(t, client.Delete(ctx, "log"))
	_, err = r.Await(ctx, last+1)
	failsWith(t, btrlog.ErrNotFound, err)
}

// One node's reply proves only the record that it carries.
func TestAwaitReturnsTheEndOfABacklog(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	ctx := cluster.Patient(t)
	c.Create(client, "log", btrlog.LogOptions{})
	w := c.Writer(client, "log")
	r := c.Reader(client, "log")
	last := cluster.Fill(t, w, 1000)
	var err error
	for calls, known := 0, btrlog.LSN(0); known < last; calls++ {
		if known, err = r.Await(ctx, known+1); err != nil || calls > 100 {
			t.Fatalf("after %d calls: LSN %d, %v", calls, known, err)
		}
	}
}

func TestShortAwaitsFindADeadWritersLastRecord(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	client := c.Client()
	dying := c.Client()
	ctx := cluster.Patient(t)
	c.Create(client, "log", btrlog.LogOptions{})
	last := cluster.Fill(t, c.Writer(dying, "log"), 100)
	cluster.Must(t, dying.Close())
	for r := c.Reader(client, "log"); r.Committed() < last; {
		brief, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		_, err := r.Await(brief, last)
		cancel()
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}

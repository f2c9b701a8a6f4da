package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// A field that is not set stays as it is; one that is set to zero takes the default.
func TestUpdateLog(t *testing.T) {
	c := cluster.New(t, "n1")
	client := c.Client()
	age, bytes := 48*time.Hour, int64(1<<30)
	want := c.Create(client,
		"orders", btrlog.LogOptions{Replicas: 1, Window: 64, RetainAge: time.Hour, FlushAge: -1}).Options
	update := func(u btrlog.LogUpdate) {
		t.Helper()
		got, err := client.UpdateLog(t.Context(), "orders", u)
		if err != nil || !sameOptions(got.Options, want) {
			t.Fatalf("%+v, %v; want %+v", got.Options, err, want)
		}
	}
	want.RetainBytes = bytes
	update(btrlog.LogUpdate{RetainBytes: &bytes})
	want.RetainAge = age
	update(btrlog.LogUpdate{RetainAge: &age})
	want.RetainBytes, want.FlushAge = 0, 5*time.Minute
	update(btrlog.LogUpdate{RetainBytes: new(int64), FlushAge: new(time.Duration)})
	update(btrlog.LogUpdate{})
	wrong := -time.Hour
	if _, err := client.UpdateLog(t.Context(), "orders", btrlog.LogUpdate{RetainAge: &wrong}); !errors.Is(err,
		btrlog.ErrInvalid) {
		t.Errorf("a negative retention: %v", err)
	}
	if _, err := client.UpdateLog(t.Context(), "order", btrlog.LogUpdate{RetainAge: &age}); !errors.Is(err,
		btrlog.ErrNotFound) {
		t.Errorf("no such log: %v", err)
	}
}

func sameOptions(a, b btrlog.LogOptions) bool {
	return a.Replicas == b.Replicas && a.WriteQuorum == b.WriteQuorum && a.Window == b.Window &&
		a.FlushAge == b.FlushAge &&
		a.RetainAge == b.RetainAge && a.RetainBytes == b.RetainBytes
}

// A shorter flush age takes effect while the writer goes on: the nodes archive by it.
func TestShorterFlushAge(t *testing.T) {
	c := newCollectingCluster(t)
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{FlushAge: -1})
	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 3)
	age := 50 * time.Millisecond
	if _, err := c.Client().UpdateLog(t.Context(), "orders", btrlog.LogUpdate{FlushAge: &age}); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "the log is archived by its new flush age", func() bool { return c.ArchivedOf("orders") == last })
	cluster.Fill(t, w, 1)
}

// A longer flush age takes effect while the writer goes on: neither it nor the nodes end a segment
// by the old one. A log that keeps the old age serves as the clock.
func TestLongerFlushAge(t *testing.T) {
	c := newCollectingCluster(t)
	client := c.Client()
	cluster.Inner(client).OptionsTTL = 0
	short := btrlog.LogOptions{FlushAge: 20 * time.Millisecond}
	c.Create(client, "orders", short)
	c.Create(client, "clock", short)
	w, clock := c.Writer(client, "orders"), c.Writer(client, "clock")
	first := cluster.Fill(t, w, 1)
	wait.For(t, "the log is archived by its first flush age", func() bool { return c.ArchivedOf("orders") == first })
	never := -time.Second
	if _, err := c.Client().UpdateLog(t.Context(), "orders", btrlog.LogUpdate{FlushAge: &never}); err != nil {
		t.Fatal(err)
	}
	const ages = 5
	wait.For(t, "a record stays unarchived while others are archived by age", func() bool {
		last := cluster.Fill(t, w, 1)
		for range ages {
			tick := cluster.Fill(t, clock, 1)
			wait.For(t, "the clock goes on", func() bool { return c.ArchivedOf("clock") == tick })
		}
		return c.ArchivedOf("orders") < last
	})
}

package btrlog_test

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
)

// A field that is not set stays as it is; one that is set to zero takes the default.
func TestUpdateLog(t *testing.T) {
	c := newCluster(t, "n1")
	client := c.client()
	age, bytes := 48*time.Hour, int64(1<<30)
	want := c.create(client,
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

// archivedOf is how far all nodes know a log to be archived.
func (c *cluster) archivedOf(log string) btrlog.LSN {
	through := btrlog.LSN(1 << 62)
	for name := range c.nodes {
		for _, s := range c.nodes[name].Status().Detail {
			for _, l := range s.Logs {
				if l.Name == log {
					through = min(through, btrlog.LSN(l.ArchivedThrough))
				}
			}
		}
	}
	return through
}

// A shorter flush age takes effect while the writer goes on: the nodes archive by it.
func TestShorterFlushAge(t *testing.T) {
	c := newCollectingCluster(t)
	client := c.client()
	c.create(client, "orders", btrlog.LogOptions{FlushAge: -1})
	w := c.writer(client, "orders")
	last := fill(t, w, 3)
	age := 50 * time.Millisecond
	if _, err := c.client().UpdateLog(t.Context(), "orders", btrlog.LogUpdate{FlushAge: &age}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the log is archived by its new flush age", func() bool { return c.archivedOf("orders") == last })
	fill(t, w, 1)
}

// A longer flush age takes effect while the writer goes on: neither it nor the nodes end a segment
// by the old one. A log that keeps the old age serves as the clock.
func TestLongerFlushAge(t *testing.T) {
	c := newCollectingCluster(t)
	client := c.client()
	innerOf(client).OptionsTTL = 0
	short := btrlog.LogOptions{FlushAge: 20 * time.Millisecond}
	c.create(client, "orders", short)
	c.create(client, "clock", short)
	w, clock := c.writer(client, "orders"), c.writer(client, "clock")
	first := fill(t, w, 1)
	eventually(t, "the log is archived by its first flush age", func() bool { return c.archivedOf("orders") == first })
	never := -time.Second
	if _, err := c.client().UpdateLog(t.Context(), "orders", btrlog.LogUpdate{FlushAge: &never}); err != nil {
		t.Fatal(err)
	}
	const ages = 5
	eventually(t, "a record stays unarchived while others are archived by age", func() bool {
		last := fill(t, w, 1)
		for range ages {
			tick := fill(t, clock, 1)
			eventually(t, "the clock goes on", func() bool { return c.archivedOf("clock") == tick })
		}
		return c.archivedOf("orders") < last
	})
}

package timed_test

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// restart is a program that has just taken over a log of ten records.
type restart struct {
	*cluster.Cluster
	own, other *btrlog.Client
	writer     *btrlog.Writer
}

func newRestart(t *testing.T) *restart {
	c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	r := &restart{Cluster: c, own: c.Client(), other: c.Client()}
	c.Create(r.other, "wal", btrlog.LogOptions{})
	cluster.Fill(t, c.Writer(r.other, "wal"), 10)
	r.writer = c.Writer(r.own, "wal")
	return r
}

func (r *restart) trim(by *btrlog.Client, before btrlog.LSN) {
	cluster.Must(r.T, by.Trim(r.T.Context(), "wal", before))
}

// wantReplay scans the whole log, and calls each for every record.
func wantReplay(t *testing.T, reader *btrlog.Reader, first, last btrlog.LSN, each func()) {
	t.Helper()
	next := first
	for record, err := range reader.Scan(t.Context(), 0, 0) {
		if err != nil || record.LSN != next || string(record.Data) != string(cluster.Payload(next)) {
			t.Fatalf("got LSN %d and the error %v, want LSN %d", record.LSN, err, next)
		}
		each()
		next++
	}
	if next != last+1 {
		t.Errorf("the scan ended before LSN %d, want it to end with %d", next, last)
	}
}

func TestAReplayAfterATakeoverIsNotOutdated(t *testing.T) {
	for name, c := range map[string]struct {
		between     func(*restart)
		first, last btrlog.LSN
	}{
		"nothing": {func(*restart) {}, 1, 10},
		"another writer": {func(r *restart) {
			cluster.Fill(r.T, r.Writer(r.other, "wal"), 3)
		}, 1, 13},
		"its own appends": {func(r *restart) { cluster.Fill(r.T, r.writer, 2) }, 1, 12},
		"its own trim":    {func(r *restart) { r.trim(r.own, 4) }, 4, 10},
		"another's trim after an append": {func(r *restart) {
			cluster.Fill(r.T, r.writer, 1)
			r.trim(r.other, 5)
		}, 5, 11},
		"another's trim a second ago": {func(r *restart) {
			r.trim(r.other, 6)
			<-time.After(time.Second)
		}, 6, 10},
	} {
		for when, early := range map[string]bool{"before the reader": false, "before the scan": true} {
			t.Run(name+" "+when, func(t *testing.T) {
				cluster.Simulate(t, func(t *testing.T) {
					r := newRestart(t)
					if !early {
						c.between(r)
					}
					reader := r.Reader(r.own, "wal")
					if early {
						c.between(r)
					}
					wantReplay(t, reader, c.first, c.last, func() {})
				})
			})
		}
	}
}

func TestAReplayEndsBeforeTheRecordsThatItAppends(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		r := newRestart(t)
		reader := r.Reader(r.own, "wal")
		wantReplay(t, reader, 1, 10, func() { cluster.Fill(t, r.writer, 1) })
		wantReplay(t, reader, 1, 20, func() {})
	})
}

func TestAReplayOfADeletedLogFails(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		r := newRestart(t)
		reader := r.Reader(r.own, "wal")
		cluster.Must(t, r.other.Delete(t.Context(), "wal"))

		var ended error
		for _, err := range reader.Scan(t.Context(), 0, 0) {
			ended = err
		}
		if !errors.Is(ended, btrlog.ErrNotFound) {
			t.Errorf("the scan ended with %v, want ErrNotFound", ended)
		}
	})
}

package mirror

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

func TestASilentMirrorDoesNotLookFresh(t *testing.T) {
	written := time.Now()
	covered := written.Add(-time.Second)
	reports := []meta.MirrorReport{{Written: written, Covered: covered, Others: covered}}
	logs := []meta.Log{{Record: meta.LogRecord{Name: "orders", Role: meta.Role{Kind: meta.Copy}}}}
	for age, want := range map[time.Duration]float64{4 * time.Second: 1, 8 * time.Second: 9, 30 * time.Second: 31} {
		s := statusOf(reports, logs, nil, written.Add(age))
		if got := *s.Logs[0].LagSeconds; got != want || s.Mirrors[0].LagSeconds != want {
			t.Errorf("after %v, the lags are %v and %v; want %v", age, got, s.Mirrors[0].LagSeconds, want)
		}
		if problem := s.Logs[0].Problem; strings.Contains(problem, "has stopped") != s.Mirrors[0].Stopped {
			t.Errorf("after %v, the problem is %q", age, problem)
		}
	}
}

func TestATakeoverOfACopyNamesItsHomeAndNotTheMirror(t *testing.T) {
	east, west := twoRegions(t)
	w := east.fill("orders", 1)
	startMirror(t, east.client, west.client)
	cluster.Fill(t, w, 1)
	awaitCopy(t, east, west, "orders")
	cfg := own.Config{Log: "orders", Mark: btrlog.Mark{Kind: "shop"}}
	cfg.Judge = func(context.Context, time.Duration) (time.Duration, error) {
		return 0, errors.New("it waits for the mirror's silence")
	}
	cfg.Reader = west.Reader(west.client, "orders")
	_, err := own.Acquire(cluster.Patient(t), west.client, cfg)
	wantReadOnly(t, err, east)
}

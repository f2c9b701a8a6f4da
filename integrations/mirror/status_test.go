package mirror

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/own"
)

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

func TestAStateThatHasEndedHidesNoLaterProblem(t *testing.T) {
	east, west := twoRegions(t)
	id := east.fill("taken", 3).Info().ID.String()
	cluster.Must(t, west.fill("taken", 1).Close(t.Context()))
	objects := shutValve(func(op, key string) bool { return op == "list" && strings.Contains(key, id) })
	m := startMirror(t, east.through(objects.hook), west.client)
	m.awaitProblem(t, "taken", "another log has its name")

	cluster.Must(t, west.client.Delete(t.Context(), "taken"))
	report := m.awaitProblem(t, "taken", "the valve is shut")
	if cause := pairs.Cause(report.Behind[0].Cause); cause != "" && !cause.Flows() {
		t.Errorf("the report still has the cause %q", cause)
	}
}

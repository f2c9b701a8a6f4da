package mirror

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestAListThatMayHaveLostItemsShowsInTheStatus(t *testing.T) {
	for _, c := range []struct {
		name, problem   string
		logs, unmatched []string
	}{
		{name: "an item has a space", logs: []string{"shop", "orders kafka-*"},
			problem: `"orders kafka-*" cannot be the name`},
		{name: "a pattern matches nothing", logs: []string{"shop", "kafka-*"}, unmatched: []string{"kafka-*"},
			problem: `no log matches "kafka-*"`},
		{name: "a name is misspelled", logs: []string{"shop", "ordres"}, unmatched: []string{"ordres"},
			problem: `no log matches "ordres"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			east, west := twoRegions(t)
			east.fill("shop", 1)
			east.fill("orders", 1)
			m := startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Logs = c.logs })
			m.awaitReport(t, "a scan's findings", func(r meta.MirrorReport) bool { return len(r.Unmatched) > 0 })
			awaitCopy(t, east, west, "shop")
			m.awaitCovered(t)
			west.awaitState("shop", Following)

			wait.Until(t, wait.Patience, func() string {
				s := must[Status](t)(ReadStatus(t.Context(), west.client, nil))
				problems := strings.Join(s.Mirrors[0].Problems, "; ")
				if s.InOrder() || !strings.Contains(problems, c.problem) ||
					!slices.Equal(s.Mirrors[0].Unmatched, c.unmatched) {
					return fmt.Sprintf("in order: %v; %+v", s.InOrder(), s)
				}
				return ""
			})
		})
	}
}

func TestANameIsUnmatchedWhileNeitherClusterHasItsLog(t *testing.T) {
	east, west := twoRegions(t)
	west.fill("at-home-there", 1)
	m := startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Logs = []string{"late", "at-home-there"} })
	awaitUnmatched := func(want ...string) {
		t.Helper()
		m.awaitReport(t, fmt.Sprint("the unmatched names ", want), func(r meta.MirrorReport) bool {
			return slices.Equal(r.Unmatched, want)
		})
	}
	awaitUnmatched("late")
	east.fill("late", 1)
	awaitUnmatched()
	awaitCopy(t, east, west, "late")
	cluster.Must(t, east.client.Delete(t.Context(), "late"))
	awaitUnmatched("late")
}

func TestAMirrorWithOtherLogsDoesNotStandBy(t *testing.T) {
	east, west := twoRegions(t)
	east.fill("shop", 1)
	startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Logs = []string{"shop"} })
	awaitCopy(t, east, west, "shop")
	second := must[*Mirror](t)(New(t.Context(), Config{From: east.client, To: west.client, Logs: []string{"orders"},
		ScanEvery: 100 * time.Millisecond, TakeoverAfter: time.Hour, Logger: cluster.Logger(t)}))
	wantError(t, second.Run(cluster.Patient(t)), "another name")
}

package mirror

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestAListThatMayHaveLostItemsShowsInTheStatus(t *testing.T) {
	for _, c := range []struct {
		name            string
		logs, mentioned []string
		problem         string
		unmatched       []string
	}{
		{name: "a comment names a log", logs: []string{"shop"}, mentioned: []string{"orders"},
			problem: "log orders has no copy"},
		{name: "a comment has a pattern", logs: []string{"shop"}, mentioned: []string{"ord*"},
			problem: "log orders has no copy"},
		{name: "an item has a space", logs: []string{"shop", "orders kafka-*"},
			problem: `"orders kafka-*" cannot be the name`},
		{name: "a comment has other words", logs: []string{"shop", "kafka-*"},
			mentioned: []string{"the", "shop", "order", "*", "[x"}, unmatched: []string{"kafka-*"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			east, west := twoRegions(t)
			east.fill("shop", 1)
			east.fill("orders", 1)
			m := startMirror(t, east.client, west.client, func(cfg *Config) {
				cfg.Logs = c.logs
				cfg.Mentioned = c.mentioned
			})
			m.awaitReport(t, "a scan's findings", func(r meta.MirrorReport) bool {
				return len(r.Unmatched)+len(r.LeftOut) > 0
			})
			awaitCopy(t, east, west, "shop")
			m.awaitCovered(t)
			west.awaitState("shop", Following)

			wait.Until(t, wait.Patience, func() string {
				s := must[Status](t)(ReadStatus(t.Context(), west.client, nil))
				problems := strings.Join(s.Mirrors[0].Problems, "; ")
				if s.InOrder() != (c.problem == "") || !strings.Contains(problems, c.problem) ||
					!slices.Equal(s.Mirrors[0].Unmatched, c.unmatched) {
					return fmt.Sprintf("in order: %v; %+v", s.InOrder(), s)
				}
				return ""
			})
		})
	}
}

package main_test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// A writer's own reopen is a move, and a new writer is a takeover. A node prints both by default.
func TestANodePrintsMovesAndTakeovers(t *testing.T) {
	t.Parallel()
	s := startSupervised(t)
	if err := s.writers[0].Reopen(t.Context(), btrlog.ReopenOptions{}); err != nil {
		t.Fatal(err)
	}
	good(t, "x\n", "log", "--store", s.store, "append", "two")
	printed := func() (text string) {
		for _, p := range s.nodes {
			text += p.Stderr()
		}
		return text
	}
	wait.For(t, "the nodes print both events", func() bool {
		return strings.Contains(printed(), "level=NOTICE msg=event kind=takeover name=two") &&
			strings.Contains(printed(), `level=NOTICE msg=event kind=move count=1 reason="logs such as one`)
	})
	if strings.Contains(printed(), "kind=takeover name=one") {
		t.Errorf("the reopen counts as a takeover:\n%s", printed())
	}
}

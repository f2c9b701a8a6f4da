package watchcmd

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
)

func TestTopFitsItsListsToTheTerminal(t *testing.T) {
	s := screen{View: &dashboard.View{Nodes: make([]dashboard.NodeView, 9), Logs: make([]dashboard.LogRow, 60),
		Events: make([]events.Event, 40)}}
	for height := 14; height < 100; height++ {
		lines := s.lines(height)
		if text := strings.Join(lines, "\n"); len(lines) > height ||
			height >= 30 && (!strings.Contains(text, "UNARCHIVED") || !strings.Contains(text, "\n0001-01-01")) {
			t.Fatalf("with %d rows, the screen is:\n%s", height, text)
		}
	}
}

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

// With a slow path to its writer, a commit takes far longer than any node sees.
func TestTopLabelsTheTimeOfANodeAsSuch(t *testing.T) {
	s := screen{View: new(dashboard.View)}
	s.Latency.Stages[dashboard.Total] = dashboard.Quantiles{745, 1200}
	s.Latency.Stages[dashboard.Network] = dashboard.Quantiles{300, 400}
	text := strings.Join(strings.Fields(strings.Join(s.lines(0), " ")), " ")
	if strings.Contains(text, "total") || !strings.Contains(text, "on a node p50/p99 745µs/1.2ms; a commit adds") ||
		!strings.Contains(text, "300µs/400µs between nodes") {
		t.Errorf("the screen is: %s", text)
	}
}

func TestTopCallsNoLogSafeWithoutAnAssessment(t *testing.T) {
	s := screen{View: &dashboard.View{Logs: []dashboard.LogRow{{Name: "orders"}}}}
	if row := s.logLines()[1]; !strings.HasSuffix(row, " unknown") {
		t.Errorf("the row is %q", row)
	}
}

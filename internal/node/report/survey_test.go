package report

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The holes that release 0.1.0 reports give the same copies as the extents of later releases.
func TestReportFromHoles(t *testing.T) {
	l := LogStatus{Activated: 4, Committed: 30, ArchivedThrough: 5, Highest: 20,
		Missing: []protocol.Range{{From: 6, To: 7}, {From: 10, To: 11}, {From: 21, To: 30}}}
	want := []protocol.Extent{{From: 8, To: 9, Label: 4}, {From: 12, To: 20, Label: 4}}
	if got := l.report(false); !slices.Equal(got.Held, want) || got.Partial {
		t.Errorf("with a hole at the end: %+v", got)
	}
	l.Missing = l.Missing[:2]
	if got := l.report(false); !slices.Equal(got.Held, want) {
		t.Errorf("without: %+v", got)
	}
}

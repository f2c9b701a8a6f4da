package heal

import (
	"context"
	"strings"
	"testing"
)

// Maintenance would stop a writer that hears its orders but cannot reach the object store.
func TestNoMaintenanceAgainstAWriterThatClaims(t *testing.T) {
	l := &leader{ctx: t.Context()}
	late, cancel := context.WithCancel(t.Context())
	cancel()
	claimed := &task{logState: logState{epoch: 3, opener: "app"}, claimed: true}
	if _, err := l.awaitWriter(late, claimed, 3); err == nil || !strings.Contains(err.Error(), "object store") {
		t.Errorf("a writer that has not begun its move: %v", err)
	}
	begun := &task{logState: logState{epoch: 4, unfinished: true}, claimed: true}
	if moved, err := l.awaitWriter(late, begun, 3); moved || err != nil {
		t.Errorf("a writer that may have died in its move: %v, %v", moved, err)
	}
}

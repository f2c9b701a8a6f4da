package write

import (
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

func TestBurstNeedsManyQuickAppends(t *testing.T) {
	const microsecond = protocol.Millisecond / 1000
	var b burst
	var now protocol.Time
	for _, step := range []struct {
		what    string
		appends int
		gap     protocol.Time
		want    bool
	}{
		{"a steady 40,000 a second", 10_000, 25 * microsecond, false},
		{"one transaction", 128, microsecond, false},
		{"a bulk load", 100_000, 5 * microsecond, true},
		{"another thread's time slice", 1, 3 * protocol.Millisecond, true},
		{"a pause", 1, 6 * protocol.Millisecond, false},
	} {
		var got bool
		for range step.appends {
			now += step.gap
			got = b.note(now)
		}
		if got != step.want {
			t.Errorf("after %s, burst is %v", step.what, got)
		}
	}
}

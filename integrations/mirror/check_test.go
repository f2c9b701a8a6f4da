package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// Without its end, a copy with records that its home has given up would pass for a good one.
func TestACopyWhoseEndIsUnknownGetsNoVerdict(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	copied(t, east, west, "log")
	to := west.Client(func(cfg *btrlog.Config) { cfg.Timeout = time.Second })
	l := must[*link](t)(openLink(ctx, east.client, to, nil))
	v := must[*view](t)(l.view(ctx, "log"))
	for _, node := range cluster.Three {
		west.Stop(node)
	}

	if cause, _, err := l.examine(t.Context(), v); !errors.Is(err, btrlog.ErrUnavailable) {
		t.Errorf("the verdict is %q, with the error %v", cause, err)
	}
}

package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// The test moves the mirror's own clock, in its report.
func TestTheDelaySurvivesARestart(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	w := east.fill("trimmed", 20)
	id := w.Info().ID
	east.put("trimmed", "mount", "chunk", "pages")
	east.fill("deleted", 5)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "trimmed")
	awaitCopy(t, east, west, "deleted")
	m.stop()
	cluster.Must(t, w.Trim(ctx, 15))
	cluster.Must(t, own.PlainObjects(east.client, id, "mount").Remove(ctx, "chunk"))
	cluster.Must(t, east.client.Delete(ctx, "deleted"))

	restartAfter := func(worked time.Duration) {
		mirror := west.record(m.Name()).ID
		report := must[meta.MirrorReport](t)(west.Catalog().LoadMirrorReport(ctx, mirror))
		report.RanMS += worked.Milliseconds()
		cluster.Must(t, west.Catalog().StoreMirrorReport(ctx, mirror, report))
		m = startMirror(t, east.client, west.client)
	}
	m = startMirror(t, east.client, west.client)
	wait.For(t, "the stored waits", func() bool {
		waits := must[meta.CopyWaits](t)(west.Catalog().LoadCopyWaits(ctx, west.record("trimmed").ID))
		return len(waits.Objects) == 1 && west.record("deleted").Role.Orphan
	})
	west.awaitState("trimmed", Following)
	m.stop()
	restartAfter(DefaultDelay * 3 / 4)
	m.awaitCovered(t)
	wait.For(t, "the next report", func() bool {
		report := must[meta.MirrorReport](t)(west.Catalog().LoadMirrorReport(ctx, west.record(m.Name()).ID))
		return report.Copies == 1 && len(report.Ends) == 1
	})
	m.stop()
	if west.record("trimmed").TrimBefore != 1 || west.record("deleted").ID == 0 {
		t.Fatal("destruction has reached the copies before the delay was over")
	}

	restartAfter(DefaultDelay / 2)
	wait.For(t, "the trim and the deletions", func() bool {
		return west.record("trimmed").TrimBefore == 15 && west.record("deleted").ID == 0 &&
			west.object(id, "mount", "chunk") == ""
	})
}

func TestAMirrorRefusesTheNameOfALog(t *testing.T) {
	east, west := twoRegions(t)
	east.fill("orders", 1)
	w := west.fill("invoices", 1)
	for _, name := range []string{"orders", "invoices"} {
		_, err := New(cluster.Patient(t), Config{From: east.client, To: west.client, Name: name})
		if !errors.Is(err, btrlog.ErrInvalid) {
			t.Errorf("a mirror named %s: %v", name, err)
		}
	}
	cluster.Fill(t, w, 1)
}

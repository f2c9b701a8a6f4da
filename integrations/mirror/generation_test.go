package mirror

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// ownWith opens "log" with a generation.
func (r *region) ownWith(generation uint64) *btrlog.Writer {
	r.T.Helper()
	o := btrlog.WriterOptions{Generation: generation}
	return must[*btrlog.Writer](r.T)(r.client.OpenWriter(cluster.Patient(r.T), "log", o))
}

// wantOwner checks that only an owner of the given generation can append to "log".
func (r *region) wantOwner(generation uint64) {
	r.T.Helper()
	for given, want := range map[uint64]error{generation - 1: btrlog.ErrFenced, 0: meta.ErrNoGeneration} {
		_, err := r.client.OpenWriter(cluster.Patient(r.T), "log", btrlog.WriterOptions{Generation: given})
		if !errors.Is(err, want) {
			r.T.Fatalf("an open with the generation %d: got %v, want %v", given, err, want)
		}
	}
	cluster.Fill(r.T, r.ownWith(generation), 2)
}

// unfinalizedRegion is a cluster after its upgrade from 0.6.0.
func unfinalizedRegion(t *testing.T) *region {
	c := cluster.NewPlain(t, cluster.OneShard)
	c.SetLevel(release.Level5)
	for _, name := range cluster.Three {
		c.Start(name)
	}
	return &region{Cluster: c, client: c.Client().AcceptingLag()}
}

func TestTheGenerationOutlastsAPromotionARejoinAndASwitch(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("log", 2)
	cluster.Fill(t, east.ownWith(2), 2)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")

	// This owner appends nothing.
	stale := east.ownWith(3)
	wait.For(t, "the copy's generation", func() bool { return west.record("log").Generation == 3 })
	m.stop()
	cluster.Fill(t, stale, 2)
	must[[]Promoted](t)(Promote(ctx, west.client, Options{}))
	west.wantOwner(3)

	cluster.Fill(t, west.ownWith(4), 2)
	var files kept
	must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, Options{}, files.save))
	files.want(t, 5, 6)

	// No mirror runs, and the last owner comes just before the seal.
	late := Options{Step: func(step string) {
		if strings.HasPrefix(step, "sealing") {
			west.ownWith(5)
		}
	}}
	must[[]Switched](t)(Switch(ctx, west.client, east.client, late))
	east.wantOwner(5)
}

func TestAnUnfinalizedClusterGetsTheRecordsAndThenTheGeneration(t *testing.T) {
	t.Parallel()
	east, west := newRegion(t), unfinalizedRegion(t)
	ctx := cluster.Patient(t)
	east.fill("log", 2)
	m := startMirror(t, east.client, west.client)
	west.awaitState("log", Following)

	const nextStep = "btrlog cluster finalize"
	owner := east.ownWith(2)
	last := cluster.Fill(t, owner, 2)
	wait.For(t, "the records", func() bool { return west.tail("log") == last })
	if state := west.status("log").State; state != Seeding {
		t.Errorf("a copy without the generation is %s", state)
	}
	wait.For(t, "the finding", func() bool { return strings.Contains(west.status("log").Problem, nextStep) })
	m.awaitReport(t, "the alert", func(r meta.MirrorReport) bool { return r.Broken == 1 })

	_, err := Switch(ctx, east.client, west.client, Options{})
	wantError(t, err, nextStep, "stopped no writer")
	_, err = Promote(ctx, west.client, Options{MaxLoss: time.Hour})
	wantError(t, err, "nothing was changed")
	forecast := must[[]Promoted](t)(Promote(ctx, west.client, Options{DryRun: true}))
	if len(forecast) != 1 || !strings.Contains(forecast[0].Warning, "admits a replaced owner") {
		t.Errorf("a promotion does not warn: %+v", forecast)
	}

	// The log is idle, so only the mirror's own retries can notice this.
	must[meta.ClusterRecord](t)(west.Catalog().RaiseLevel(ctx, release.Level6))
	west.awaitState("log", Following)
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{}))
	west.wantOwner(2)
}

func TestASwitchDropsNoGenerationThatComesAfterItsPlan(t *testing.T) {
	t.Parallel()
	east, west := newRegion(t), unfinalizedRegion(t)
	ctx := cluster.Patient(t)
	east.fill("log", 2)
	late := Options{Step: func(step string) {
		if strings.HasPrefix(step, "sealing") {
			east.ownWith(2)
		}
	}}
	_, err := Switch(ctx, east.client, west.client, late)
	wantError(t, err, "btrlog cluster finalize", "unfinished")

	must[meta.ClusterRecord](t)(west.Catalog().RaiseLevel(ctx, release.Level6))
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{}))
	west.wantOwner(2)
}

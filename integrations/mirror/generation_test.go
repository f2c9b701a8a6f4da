package mirror

import (
	"errors"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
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

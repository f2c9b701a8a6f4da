package mirror

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestTheFormerHomeOfADeletedLogIsSealedSavedAndThenDeleted(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	stale := promoted(t, east, west, "log")
	cluster.Must(t, west.client.Delete(ctx, "log"))

	startMirror(t, west.client, east.client, func(cfg *Config) { cfg.Delay = time.Second })
	last, _ := writeUntilFenced(ctx, stale)
	east.awaitState("log", Stray)
	wantError(t, east.client.Delete(ctx, "log"), "read-only", "rejoin")
	if done := must[[]Promoted](t)(Promote(ctx, east.client, Options{})); len(done) > 0 {
		t.Fatalf("a promotion of all logs has taken the deleted one back: %+v", done)
	}

	failing := func(context.Context, Surplus) error { return errors.New("the disk is full") }
	_, err := Rejoin(ctx, west.client, east.client, Options{}, failing)
	wantError(t, err, "not saved")
	if kind := east.record("log").Role.Kind; kind != meta.Sealed {
		t.Fatalf("after a failed rejoin, the role is %q", kind)
	}

	var files kept
	end := max(east.tail("log"), last)
	must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, Options{}, files.save))
	files.want(t, 11, end)
	wait.For(t, "the deletion", func() bool { return east.record("log").ID == 0 })
}

func TestTheFormerHomeOfADeletedLogIsNeitherSwitchedNorTakenBack(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	promoted(t, east, west, "log")
	cluster.Must(t, west.client.Delete(ctx, "log"))
	startMirror(t, west.client, east.client)
	east.awaitState("log", Stray)
	other := east.fill("other", 1)

	for _, dryRun := range []bool{true, false} {
		_, err := Switch(ctx, east.client, west.client, Options{DryRun: dryRun})
		wantError(t, err, "its new home has deleted it", "mirror rejoin", "stopped no writer")
		_, err = CancelSwitch(ctx, east.client, west.client, Options{DryRun: dryRun})
		wantError(t, err, "its new home has deleted it", "mirror rejoin")
	}
	if west.record("other").ID != 0 {
		t.Error("the refused switch has made a copy of another log")
	}
	cluster.Fill(t, other, 1)

	// The advice leads on.
	var files kept
	must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, Options{Logs: []string{"log"}}, files.save))
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{}))
	cluster.Fill(t, west.Writer(west.client, "other"), 1)
	if west.record("log").ID != 0 {
		t.Error("the deleted log is back")
	}
}

func TestARejoinSavesTheObjectsAndPromisesNoTrimmedRecord(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	stale := promoted(t, east, west, "log")
	last := cluster.Fill(t, stale, 10)
	cluster.Must(t, east.client.Trim(ctx, "log", last-1))
	east.put("log", "state", "only-here", "checkpoint")
	east.put("log", "state", "changed", "the east's")
	west.put("log", "state", "changed", "the west's")

	var files kept
	var loss string
	o := Options{DryRun: true, Plan: func(p Plan) { loss = p.Logs[0].Loss }}
	_, err := Rejoin(ctx, west.client, east.client, o, files.save)
	wantError(t, err, "set Options.SaveObjects")
	o.SaveObjects = func(context.Context, SurplusObjects) error { return nil }
	done := must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, o, files.save))
	if done[0].From != last-1 || !strings.Contains(loss, "are trimmed there") {
		t.Errorf("the plan is %q, and the forecast %+v", loss, done)
	}

	o = Options{SaveObjects: func(context.Context, SurplusObjects) error { return errors.New("the disk is full") }}
	_, err = Rejoin(ctx, west.client, east.client, o, files.save)
	wantError(t, err, "its objects were not saved")

	saved := map[string]string{}
	o.SaveObjects = func(_ context.Context, s SurplusObjects) error {
		for object, err := range s.Objects {
			if err != nil {
				return err
			}
			saved[path.Base(object.Key)] = string(object.Data)
		}
		return nil
	}
	must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, o, files.save))
	files.want(t, last-1, last)
	if !maps.Equal(saved, map[string]string{"only-here": "checkpoint", "changed": "the east's"}) {
		t.Errorf("it has saved the objects %q", saved)
	}
}

func TestStatusFromGoesByIDs(t *testing.T) {
	const before, named = "the cluster 01 (nodes a:1)", "the cluster east (id 01, nodes a:1)"
	all := Status{
		Mirrors: []MirrorStatus{{Name: "dr", Source: named, SourceID: "01"}},
		Logs: []LogStatus{
			{Name: "older", Home: before, SourceID: "01"},
			{Name: "split", Role: string(btrlog.Writable), SourceID: "01"},
			{Name: "foreign", Home: "the cluster north (id 02, nodes b:1)", SourceID: "02"},
		},
	}
	var names []string
	for _, log := range all.From([]string{"east"}).Logs {
		names = append(names, log.Name)
	}
	if !slices.Equal(names, []string{"older", "split"}) {
		t.Errorf("the logs of the east are %q", names)
	}
}

package mirror

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// forksNeedParents is like the format of mounts.
var forksNeedParents = []own.Format{{Needs: func(_ context.Context, s own.Site) (*own.Need, error) {
	if !strings.HasPrefix(s.Info.Name, "fork") {
		return nil, nil
	}
	return &own.Need{Match: func(log btrlog.LogInfo) bool { return log.Name == "parent" }, Indexes: true}, nil
}}}

func withForks(cfg *Config) {
	cfg.Formats = forksNeedParents
	cfg.Delay = time.Millisecond
}

// planOf makes the options keep their plan, with a line for each log.
func planOf(o *Options) *[]string {
	lines := new([]string)
	o.Plan = func(plan Plan) {
		*lines = nil
		for _, p := range plan.Logs {
			*lines = append(*lines, fmt.Sprint(p.Log, " ", p.State, " ", p.Action))
		}
	}
	return lines
}

func wantPlan(t *testing.T, got *[]string, want ...string) {
	t.Helper()
	if !slices.Equal(*got, want) {
		t.Fatalf("the plan is %q, want %q", *got, want)
	}
}

func TestAForkFromTheCutKeepsItsObjects(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	parent := copied(t, east, west, "parent").Info().ID
	east.put("parent", "mount", "index.json", "no pin")
	m := startMirror(t, east.client, west.client, withForks)
	wait.For(t, "the index", func() bool { return west.object(parent, "mount", "index.json") != "" })
	m.stop()
	east.put("parent", "mount", "late", "pages")
	east.put("parent", "mount", "index.json", "a pin")
	east.fill("fork", 1)
	east.fill("new", 1)
	east.fill("twice", 1)
	must[[]Promoted](t)(Promote(ctx, west.client, Options{}))
	west.fill("twice", 2)

	o := Options{Formats: forksNeedParents, SaveObjects: func(context.Context, SurplusObjects) error { return nil }}
	plan := planOf(&o)
	var files kept
	must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, o, files.save))
	wantPlan(t, plan, "fork split leave", "new uncopied leave", "parent split rejoin", "twice uncopied leave")

	// The west lacks the parent's late object, so the fork would be unreadable there.
	o.Logs = []string{"fork"}
	_, err := Switch(ctx, east.client, west.client, o)
	if err == nil || !strings.Contains(err.Error(), "'btrlog log copy fork NEW --delete-source'") {
		t.Fatalf("the switch of the fork ends with %v", err)
	}
	wantPlan(t, plan, "fork split refuse")

	startMirror(t, west.client, east.client, withForks)
	startMirror(t, east.client, west.client, withForks)
	east.awaitState("parent", Split)
	west.awaitState("fork", Split)
	if east.object(parent, "mount", "late") == "" || east.object(parent, "mount", "index.json") != "a pin" {
		t.Fatal("the mirror has touched objects that the fork needs")
	}
	cluster.Must(t, east.client.Delete(ctx, "fork"))
	east.awaitState("parent", Following)
	wait.For(t, "the deletion", func() bool { return east.object(parent, "mount", "late") == "" })
}

func TestAPromotionTakesASetAndNamesWhatIsMissing(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	names := []string{"fork-1", "fork-2", "other", "parent"}
	for _, name := range names {
		east.fill(name, 1)
	}
	startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Formats = forksNeedParents })
	for _, name := range names {
		west.awaitState(name, Following)
	}
	cluster.Must(t, east.client.Delete(ctx, "fork-2"))
	east.fill("fork-2", 5)
	west.awaitState("fork-2", Uncopied)

	o := Options{Logs: []string{"fork-*"}, Formats: forksNeedParents, MaxLoss: time.Hour}
	plan := planOf(&o)
	_, err := Promote(ctx, west.client, o)
	wantError(t, err, "fork-2", "unknown")
	o.MaxLoss = 0
	must[[]Promoted](t)(Promote(ctx, west.client, o))
	wantPlan(t, plan, "fork-1 following promote", "fork-2 orphaned leave", "fork-2 uncopied leave",
		"parent following promote")
	if west.record("parent").Role.Kind != meta.Writable || west.record("other").Role.Kind != meta.Copy {
		t.Error("the promotion should take the parent, and no other log")
	}
}

func TestAPromotionTakesTheLogsOfOneSource(t *testing.T) {
	east, west := twoRegions(t)
	north := newRegion(t)
	ctx := cluster.Patient(t)
	cluster.Must(t, east.Catalog().SetClusterName(ctx, "east"))
	for name, home := range map[string]*region{"orders": east, "users": north} {
		home.fill(name, 1)
		startMirror(t, home.client, west.client)
		west.awaitState(name, Following)
	}

	for text, o := range map[string]Options{
		"several sources":           {},
		"no source is called south": {From: []string{"south"}},
		"the limit is 1ns":          {From: []string{"east"}, MaxLoss: 1},
	} {
		_, err := Promote(ctx, west.client, o)
		wantError(t, err, text, "nothing was changed")
	}
	for _, from := range []string{"east", east.Address("n1")} {
		done := must[[]Promoted](t)(Promote(ctx, west.client, Options{From: []string{from}, MaxLoss: time.Hour}))
		if len(done) != 1 || done[0].Log != "orders" {
			t.Fatalf("the promotion says %+v", done)
		}
	}
	_, err := Promote(ctx, west.client, Options{})
	wantError(t, err, "several sources")
}

func TestAThirdCopyFollowsOnlyThePresentHome(t *testing.T) {
	east, west := twoRegions(t)
	north := newRegion(t)
	ctx := cluster.Patient(t)
	east.fill("log", 10)
	startMirror(t, east.client, north.client, func(cfg *Config) { cfg.Delay = time.Millisecond })
	north.awaitState("log", Following)
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{}))
	cluster.Fill(t, west.Writer(west.client, "log"), 5)
	north.awaitState("log", Stray)
	wait.For(t, "the status to name the new home", func() bool {
		return strings.Contains(north.status("log").Problem, west.Address("n1"))
	})

	// Deleting one copy deletes no other.
	cluster.Must(t, east.client.DeleteHeld(ctx, "log"))
	wait.For(t, "the mirror to see that", func() bool {
		return strings.Contains(north.status("log").Problem, "has deleted it")
	})
	startMirror(t, west.client, north.client)
	north.awaitState("log", Following)
	awaitCopy(t, west, north, "log")
}

func TestAnOperatorDecidesBetweenTwoPromotions(t *testing.T) {
	east, west := twoRegions(t)
	north := newRegion(t)
	ctx := cluster.Patient(t)
	east.fill("log", 10)
	for _, other := range []*region{west, north} {
		m := startMirror(t, east.client, other.client)
		other.awaitState("log", Following)
		m.stop()
		must[[]Promoted](t)(Promote(ctx, other.client, Options{}))
	}
	west.write("log", "west")
	north.write("log", "north")

	var saved []string
	_, err := Rejoin(ctx, west.client, north.client, Options{}, savedTexts(&saved))
	wantError(t, err, "--overrule", "nothing was changed")
	must[[]Rejoined](t)(Rejoin(ctx, west.client, north.client, Options{Overrule: true}, savedTexts(&saved)))
	if !slices.Equal(saved, []string{"north"}) {
		t.Errorf("the rejoin has saved %q", saved)
	}
	west.write("log", "later")
	cluster.Must(t, west.client.Trim(ctx, "log", west.tail("log")))
	startMirror(t, west.client, north.client)
	north.awaitState("log", Following)
}

func TestARefusedRejoinSealsNothing(t *testing.T) {
	east, west := twoRegions(t)
	stale := promoted(t, east, west, "a")
	promoted(t, west, east, "b")
	var files kept
	_, err := Rejoin(cluster.Patient(t), west.client, east.client, Options{}, files.save)
	wantError(t, err, "log b", "swapped", "nothing was changed")
	cluster.Fill(t, stale, 1)
}

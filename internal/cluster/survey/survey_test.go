package survey

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore/memory"
)

// surveyOf surveys one log with the given goal. Each round gives the highest LSN of each node, or
// -1 for a node that does not answer. The test fails unless the survey uses all rounds.
func surveyOf(t *testing.T, g placement.Goal, rounds ...[]int) *Survey {
	t.Helper()
	ctx := t.Context()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	noSleep := func(context.Context, time.Duration) error { return nil }
	c, err := meta.New(memory.New(memory.Options{}),
		meta.Config{Root: "c", Now: time.Now, Random: rand.Uint64, Sleep: noSleep})
	must(nil, err)
	must(c.Cluster(ctx))
	var e protocol.Ensemble
	for i := range g.N {
		r := meta.NodeRecord{ID: protocol.NodeID(rune('a' + i)), Incarnation: protocol.Incarnation(i + 1),
			UDP: "127.0.0.1:1", Zone: fmt.Sprint("z", i%max(g.Zones, 1)), Shards: 1, Start: "start"}
		must(c.RegisterNode(ctx, meta.Registration{Node: r}))
		e = append(e, protocol.Member{Node: r.ID, Incarnation: r.Incarnation, Zone: r.Zone})
	}
	o := meta.DefaultOptions()
	o.N, o.Qw, o.Zones, o.Survive = g.N, g.Qw, g.Zones, g.Survive
	must(c.Create(ctx, "log", o))
	l, err := c.RaiseEpoch(ctx, "log", meta.Raise{Nonce: c.Nonce()})
	must(nil, err)
	id, e, err := c.PutEnsemble(ctx, e)
	must(nil, err)
	must(c.Install(ctx, "log", meta.Install{Owner: l.Record.Owner(), Ensemble: id, Start: 1}))
	ask := func(context.Context, []meta.NodeRecord) (Answers, error) {
		answers := Answers{}
		for i, top := range rounds[0] {
			r := protection.Report{Committed: protocol.LSN(top),
				Held: []protocol.Extent{{From: 1, To: protocol.LSN(top), Label: 1}}}
			if top >= 0 {
				answers[e[i].Node] = &Answer{Logs: map[protocol.LogID]Copy{l.Record.ID: {Report: r, Activated: 1}}}
			}
		}
		rounds = rounds[1:]
		return answers, nil
	}
	s, err := Take(ctx, Config{Catalog: c, Sleep: noSleep, Ask: ask, Timeout: time.Minute})
	if must(nil, err); len(rounds) > 0 {
		t.Fatalf("%d rounds were not used", len(rounds))
	}
	return s
}

// Records that were in flight at the first query are not called missing at the second.
func TestSecondQuery(t *testing.T) {
	g := placement.Goal{N: 2, Qw: 1}
	if l := surveyOf(t, g, []int{10, 8}, []int{20, 18}).Logs[0]; l.Copies != 2 {
		t.Errorf("a node that follows at a distance: %+v", l.Result)
	}
	if l := surveyOf(t, g, []int{10, 8}, []int{20, 9}).Logs[0]; l.Copies != 1 || l.Problems[0].Why != "lacks LSN 10" {
		t.Errorf("a node that does not follow: %+v", l.Result)
	}
}

func TestOKToStop(t *testing.T) {
	three, six := placement.Goal{N: 3, Qw: 2}, placement.GoalOf(protocol.SurviveZoneAndNode)
	cheap := placement.GoalOf(protocol.SurviveZoneAndNodeCheap)
	for _, c := range []struct {
		goal       placement.Goal
		rounds     [][]int
		stop, want string
	}{
		{three, [][]int{{9, 9, 9}}, "a", "ok"},
		{three, [][]int{{9, 9, 9}}, "a b", "would stop: appends need 2 of its 3 nodes []"},
		{three, [][]int{{9, 9, -1}}, "c", "ok"},
		{three, [][]int{{9, 9, -1}}, "a", "would stop: appends need 2 of its 3 nodes; c does not answer []"},
		{three, [][]int{{9, -1, -1}}, "b", "would stop: appends need 2 of its 3 nodes; " +
			"b does not answer; c does not answer []"},
		{three, [][]int{{5, 9, 9}, {5, 9, 9}}, "a", "ok"},
		{three, [][]int{{5, 9, 9}, {5, 9, 9}}, "c", "at risk: some records would have 1 of 2 copies; " +
			"a lacks LSN 6..9 [b]"},
		{placement.Goal{N: 3, Qw: 1}, [][]int{{9, 9, 9}}, "a", "would stop: an open needs 3 of its 3 nodes []"},
		{six, [][]int{{9, 9, 9, 9, 9, 9}}, "a d", "ok"},
		{six, [][]int{{9, 9, 9, 9, 9, 9}}, "a d b", "would stop: appends need 4 of its 6 nodes []"},
		{cheap, [][]int{{9, 9, 9, 9}}, "a", "ok, pausing"},
		{cheap, [][]int{{9, 9, 9, 9}}, "a b c", "would stop: appends need 4 of its 4 nodes []"},
		{cheap, [][]int{{9, 9, 9, -1}}, "a", "would stop: appends need 4 of its 4 nodes; d does not answer []"},
	} {
		var names []protocol.NodeID
		for _, name := range strings.Fields(c.stop) {
			names = append(names, protocol.NodeID(name))
		}
		v, err := surveyOf(t, c.goal, c.rounds...).OKToStop(names)
		if err != nil {
			t.Fatal(err)
		}
		got := "ok" + strings.Repeat(", pausing", len(v.Pausing))
		if !v.OK {
			got = fmt.Sprintf("%s: %s %v", v.Blocking[0].Effect, v.Blocking[0].Why, v.Blocking[0].Sources)
		}
		if got != c.want {
			t.Errorf("%v with %v, stopping %s: %q, want %q", c.goal, c.rounds, c.stop, got, c.want)
		}
	}
}

func TestStateOf(t *testing.T) {
	r := meta.NodeRecord{State: meta.Draining}
	r.Stopped = true
	got := StateOf(&r, true) + " " + StateOf(&r, false)
	r.Failed = true
	if got += " " + StateOf(&r, false); got != "draining stopped failed" {
		t.Error(got)
	}
}

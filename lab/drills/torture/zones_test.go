//go:build linux

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
)

func placed(p btrlog.Profile, quorum int, nodes ...string) *btrlog.LogInfo {
	info := &btrlog.LogInfo{Options: btrlog.LogOptions{Survive: p, WriteQuorum: quorum}}
	for _, n := range nodes {
		info.Nodes = append(info.Nodes, btrlog.NodeInfo{Name: n})
	}
	return info
}

func TestNewLogsAreAtTheirProfile(t *testing.T) {
	for turn := range zones {
		for _, p := range profiles {
			nodes := nodesFor(p, []string{"n1", "n8", "n3"}, turn)
			if err := checkProfile(placed(p, shapes[p].quorum, nodes...), p); err != nil {
				t.Errorf("%q on %v: %v", p, nodes, err)
			}
		}
	}
}

func TestProfileCheckCanFail(t *testing.T) {
	const zone = btrlog.SurviveZone
	wiped, resizing := placed(zone, 2, "n1", "n2", "n3"), placed(zone, 2, "n1", "n2", "n3")
	wiped.Nodes[1].Replaced, resizing.Resizing = true, &btrlog.Resize{}
	for want, info := range map[string]*btrlog.LogInfo{
		"too many nodes in zone a": placed(zone, 2, "n1", "n2", "n4"),
		"it has 2 nodes":           placed(zone, 2, "n1", "n2"),
		"a write quorum of 1":      placed(zone, 1, "n1", "n2", "n3"),
		`the profile "node"`:       placed(btrlog.SurviveNode, 2, "n1", "n2", "n3"),
		"former disk of n2":        wiped,
		"resize is not complete":   resizing,
	} {
		if err := checkProfile(info, zone); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestLongRunMustCoverEverything(t *testing.T) {
	for want, change := range map[string]func(*result){
		"":                               func(*result) {},
		"the fault drain never happened": func(r *result) { r.Rows = r.Rows[:1] },
		"no writer ever moved its log":   func(r *result) { r.ByWriters = 0 },
		"maintenance never moved a log":  func(r *result) { r.ByMaintenance = 0 },
		"no message was ever forwarded":  func(r *result) { r.Forwarded = 0 },
		"no scrape was judged while a log was committing": func(r *result) { r.Judged = judged{} },
	} {
		r := &result{Rows: []*row{{Kind: nodeKill}, {Kind: drain}}, activity: activity{1, 1, 1, 0, 1},
			Judged: judged{UpByMetric: 1}}
		change(r)
		r.covers(plan{Duration: time.Minute, Kinds: []kind{nodeKill, drain}}) // a short run demands nothing
		r.covers(plan{Duration: longRun, Kinds: []kind{nodeKill, drain}})
		if got := strings.Join(r.Violations, "\n"); got != want {
			t.Errorf("violations %q, want %q", got, want)
		}
	}
}

func TestEveryLongPlanHasEveryKind(t *testing.T) {
	for seed := range uint64(200) {
		r := &result{activity: activity{1, 1, 1, 1, 1}, Judged: judged{1, 1, 1, 1, 1}}
		p := makePlan(seed, longRun, all(t))
		for _, f := range p.Faults {
			r.Rows = append(r.Rows, &row{Kind: f.Kind})
		}
		if r.covers(p); len(r.Violations) > 0 {
			t.Fatalf("seed %d: %q", seed, r.Violations)
		}
	}
}

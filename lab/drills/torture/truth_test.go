//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/lab/drills/torture/history"
)

const sec = int64(time.Second)

// night is a run of 200 s with a fault from 100 s to 120 s, and a sample at 116 s. The log "hit"
// commits nothing during the fault, and "spared" always commits. The assessment tells the truth.
type night struct {
	watch   watch
	windows []window
	events  []history.Event
}

func newNight() *night {
	n := &night{windows: []window{{Kind: control, Start: 30 * sec, End: 34 * sec}}}
	n.watch.Phases = []phase{{span: span{0, 100 * sec}}, {span: span{100 * sec, 120 * sec}},
		{span: span{120 * sec, history.Forever}}}
	n.watch.Statuses = []status{{span: span{116 * sec, 117 * sec}, Fails: true,
		Down: map[string]bool{"hit": true, "spared": false}}}
	for at := sec; at < 200*sec; at += sec {
		dark := at >= 100*sec && at <= 120*sec
		for i, log := range []string{"hit", "spared"} {
			e := history.Event{T: at, ID: uint64(at) + uint64(i), Op: history.Append, Log: log}
			n.events = append(n.events, e)
			e.T = at + sec/100
			e.Out = history.OK
			if dark && log == "hit" {
				e.Out = history.Unknown
			}
			n.events = append(n.events, e)
		}
		if at%(5*sec) == sec {
			n.watch.Scrapes = append(n.watch.Scrapes, scrape{span{at, at + sec/10}, map[health.Kind]int{}})
		}
	}
	n.count(health.LogDown, 1, 105, 125)
	return n
}

func (n *night) count(k health.Kind, logs int, from, to int64) {
	for _, s := range n.watch.Scrapes {
		if s.overlaps(span{from * sec, to * sec}) {
			s.Counts[k] = logs
		}
	}
}

func (n *night) green() {
	n.watch.Statuses[0].Down["hit"] = false
	n.count(health.LogDown, 0, 0, 200)
}

func (n *night) judge() *result {
	r := new(result)
	logs := []*activeLog{{Name: "hit"}, {Name: "spared"}}
	r.assessments(&n.watch, n.windows, progressOf(logs, [][]history.Event{n.events}, []string{"c1"}), 0)
	return r
}

func TestAssessmentIsJudgedByCommits(t *testing.T) {
	const missed = "hit: at 116.0s it had committed nothing"
	for name, c := range map[string]struct {
		change func(*night, *status)
		want   string // empty: no violation
	}{
		"the truth":        {func(*night, *status) {}, ""},
		"called healthy":   {func(_ *night, s *status) { s.Down["hit"] = false }, missed},
		"left out":         {func(_ *night, s *status) { delete(s.Down, "hit") }, missed},
		"the check passes": {func(_ *night, s *status) { s.Fails = false }, missed},
		"cannot tell": {func(_ *night, s *status) {
			s.Down = nil
			s.Unsure = true
		}, ""},
		"cannot tell, passes": {func(_ *night, s *status) {
			s.Down = nil
			s.Unsure = true
			s.Fails = false
		}, missed},
		"unsure about another": {func(_ *night, s *status) {
			s.Down["hit"] = false
			s.Unsure = true
		}, missed},
		"the metric misses it": {func(n *night, _ *status) { n.count(health.LogDown, 0, 0, 200) }, "counts 0 logs"},
		"its client is cut off": {func(n *night, _ *status) {
			n.green()
			n.watch.Phases[1].CutOff = "c1"
		}, ""},
		"another client is cut off": {func(n *night, _ *status) {
			n.green()
			n.watch.Phases[1].CutOff = "c2"
		}, missed},
		"the faults have changed": {func(n *night, _ *status) {
			n.green()
			n.watch.Phases[1].From = 102 * sec
		}, ""},
		"no append waits": {func(n *night, _ *status) {
			n.green()
			n.events = slices.DeleteFunc(n.events, func(e history.Event) bool {
				return e.T > 105*sec && e.Out == history.Unknown
			})
		}, ""},
		"a committing log is called down": {func(_ *night, s *status) { s.Down["spared"] = true }, "calls it down"},
		"a page":                          {func(n *night, _ *status) { n.count(health.LogDown, 1, 10, 75) }, "pages"},
		"a page for data": {func(n *night, _ *status) { n.count(health.DataAtRisk, 1, 10, 75) },
			"data_at_risk pages"},
		"an alert that only waits":     {func(n *night, _ *status) { n.count(health.LogDown, 1, 10, 65) }, ""},
		"a page for the log that hung": {func(n *night, _ *status) { n.count(health.LogDown, 1, 100, 170) }, ""},
		"a page for both":              {func(n *night, _ *status) { n.count(health.LogDown, 2, 100, 170) }, "pages"},
	} {
		n := newNight()
		c.change(n, &n.watch.Statuses[0])
		got := strings.Join(n.judge().Violations, "\n")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: violations %q, want %q", name, got, c.want)
		}
	}
}

func TestIdleLogExcusesAPageOnlyDuringFaults(t *testing.T) {
	for _, healed := range []bool{false, true} {
		n := newNight()
		r := new(result)
		n.count(health.LogDown, 1, 10, 75)
		if !healed {
			n.windows = nil
		}
		logs := []*activeLog{{Name: "hit", Stopped: 5 * sec}, {Name: "spared"}}
		r.assessments(&n.watch, n.windows, progressOf(logs, [][]history.Event{n.events}, []string{"c1"}), 0)
		if (len(r.Violations) > 0) != healed {
			t.Errorf("with a control window: %v; violations %q", healed, r.Violations)
		}
	}
}

func TestLongRunMustJudgeAssessments(t *testing.T) {
	p := plan{Kinds: []kind{quorumDead}}
	n := newNight()
	r := n.judge()
	want := judged{DownByCommand: 1, DownByMetric: 1, UpByCommand: 1, UpByMetric: 28}
	r.coversAssessment(p)
	if r.Judged != want || len(r.Violations) > 0 {
		t.Errorf("judged %+v, want %+v; violations %q", r.Judged, want, r.Violations)
	}
	n.watch.Statuses[0].Down = nil
	n.watch.Statuses[0].Unsure = true
	r = n.judge()
	r.coversAssessment(p)
	if r.Judged.CannotTell != 1 || len(r.Violations) != 1 {
		t.Errorf("a command that never knows: judged %+v; violations %q", r.Judged, r.Violations)
	}
}

func TestPagingCountsTakeTheMinimum(t *testing.T) {
	node := func(down int) string { return fmt.Sprintf("other 1\n%s %d\n", series(health.LogDown), down) }
	got := pagingCounts([]string{node(7), "", node(2), "btrlog_node_logs_without_quorum 9\n",
		"btrlog_node_bytes_at_risk 4096\n"})
	if want := (map[health.Kind]int{health.LogDown: 2, health.DataAtRisk: 1}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPagingRulesAreThoseOfTheAlerts(t *testing.T) {
	file, err := os.ReadFile("../../../deploy/monitoring/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	for _, rule := range pagingRules {
		want := fmt.Sprintf("(min by (job) (%s) or max by (job) (%s)) > 0 for: %.0fm labels: severity: page",
			series(rule.kind), rule.fallback, pageAfter.Minutes())
		if !strings.Contains(strings.Join(strings.Fields(string(file)), " "), want) {
			t.Errorf("no alert has the rule %s", want)
		}
	}
}

func TestParseStatus(t *testing.T) {
	a, err := json.Marshal(health.Assessment{Findings: []health.Finding{{Kind: health.LogDown, Count: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	s := parseStatus(fmt.Appendf(nil, `{"health": %s, "log_protection": [
		{"log": "a", "without_stopping_appends": {"nodes": -1}}, {"log": "b"}]}`, a), true)
	if s.Unsure || !maps.Equal(s.Down, map[string]bool{"a": true, "b": false}) {
		t.Errorf("got %+v", s)
	}
	if s := parseStatus(nil, true); !s.Unsure || !s.Fails {
		t.Errorf("without output: %+v", s)
	}
}

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/commands"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/metrics"
)

// These tests keep the alerts, the Grafana dashboard and the runbooks in step with the program.
// They need only Go. The package test/alerts runs the same files in Prometheus.

const (
	monitoringDir = "../../deploy/monitoring/"
	runbookDir    = "../../docs/runbooks/"
	runbookURL    = "https://github.com/btrlog/btrlog/blob/main/docs/runbooks/"
)

func textOf(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// submatches returns the first group of every match.
func submatches(pattern, text string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

type alertRule struct{ name, expr, wait, severity, summary, runbook string }

// alertRules reads the rules. It accepts only one layout, so it needs no YAML library.
func alertRules(t *testing.T) (rules []alertRule) {
	text := textOf(t, monitoringDir+"alerts.yml")
	layout := regexp.MustCompile(`- alert: (\w+)\n +expr: \|?(.*(?:\n {10}.*)*)\n +for: (\w+)\n +labels:\n` +
		` +severity: (page|ticket)\n +annotations:\n +summary: "(.+)"\n +runbook_url: ` +
		regexp.QuoteMeta(runbookURL) + `(\S+)\n`)
	for _, m := range layout.FindAllStringSubmatch(text, -1) {
		rules = append(rules, alertRule{m[1], m[2], m[3], m[4], m[5], m[6]})
	}
	if want := strings.Count(text, "expr:"); len(rules) != want || want == 0 {
		t.Fatalf("%d of %d rules have alert, expr, for, severity, summary and runbook_url, in this order",
			len(rules), want)
	}
	return rules
}

// knownSeries maps the name of each series to its labels.
func knownSeries() map[string][]string {
	series := map[string][]string{"up": {"job", "instance"}}
	for _, d := range slices.Concat(report.Descs, btrlog.MetricDescs(), kafka.MetricDescs()) {
		labels := append([]string{"job", "instance"}, d.Labels...)
		if d.Kind != metrics.Distribution {
			series[d.Name] = labels
			continue
		}
		series[d.Name+"_bucket"] = append(slices.Clone(labels), "le")
		series[d.Name+"_sum"], series[d.Name+"_count"] = labels, labels
	}
	return series
}

var (
	// notAName matches strings, ranges and grouping clauses.
	notAName = regexp.MustCompile(`"[^"]*"|\[[^]]*]|\b(?:by|on|without|ignoring) *\([^)]*\)`)
	// selector matches a name, and then either its matchers or the parenthesis of a function.
	selector = regexp.MustCompile(`\b([a-zA-Z_]\w*) *(\(|\{[^}]*})?`)
)

// checkQuery checks the metrics and labels in a PromQL expression. The labels in used must exist
// too, and must survive every aggregation.
func checkQuery(series map[string][]string, expr string, used []string) error {
	var problems []error
	have := submatches(`label_replace\(.*, "(\w+)", "\$1"`, expr)
	for _, m := range selector.FindAllStringSubmatch(notAName.ReplaceAllString(expr, ""), -1) {
		if m[2] == "(" || slices.Contains([]string{"and", "or", "unless"}, m[1]) {
			continue
		}
		labels, ok := series[m[1]]
		if !ok {
			problems = append(problems, fmt.Errorf("there is no metric %s", m[1]))
		}
		for _, label := range submatches(`(\w+)`, m[2]) {
			if ok && !slices.Contains(labels, label) {
				problems = append(problems, fmt.Errorf("%s has no label %s", m[1], label))
			}
		}
		have = append(have, labels...)
	}
	needed := slices.Concat(used, submatches(`"\$1", "(\w+)"`, expr))
	for _, list := range submatches(`\b(?:by|on) *\(([^)]*)\)`, expr) {
		kept := submatches(`(\w+)`, list)
		needed = append(needed, kept...)
		for _, label := range used {
			if !slices.Contains(kept, label) {
				problems = append(problems, fmt.Errorf("grouping by (%s) drops the label %s", list, label))
			}
		}
	}
	for _, label := range needed {
		if !slices.Contains(have, label) {
			problems = append(problems, fmt.Errorf("none of the metrics has the label %s", label))
		}
	}
	return errors.Join(problems...)
}

func TestAlertRules(t *testing.T) {
	series, tests := knownSeries(), textOf(t, monitoringDir+"alerts_test.yml")
	index := textOf(t, "../../docs/MONITORING.md")
	rules := alertRules(t)
	for _, r := range rules {
		if err := checkQuery(series, r.expr, submatches(`\$labels\.(\w+)`, r.summary)); err != nil {
			t.Errorf("%s: %v", r.name, err)
		}
		if !strings.Contains(textOf(t, runbookDir+r.runbook), "`"+r.name+"`") {
			t.Errorf("the runbook %s does not explain %s", r.runbook, r.name)
		}
		row := fmt.Sprintf("| [%s](runbooks/%s) | %s | %s |", r.name, r.runbook, r.severity, r.wait)
		if !strings.Contains(index, row) {
			t.Errorf("docs/MONITORING.md has no row that begins with %s", row)
		}
		for _, state := range []string{"pending", "firing"} {
			if !regexp.MustCompile(`alertname="` + r.name + `".*\n.*alertstate="` + state).MatchString(tests) {
				t.Errorf("alerts_test.yml never expects %s to be %s", r.name, state)
			}
		}
	}
	if rows := strings.Count(index, "| [Btrlog"); rows != len(rules) {
		t.Errorf("docs/MONITORING.md lists %d alerts, but there are %d", rows, len(rules))
	}
}

func TestGrafanaDashboard(t *testing.T) {
	var dashboard struct {
		Templating struct {
			List []struct{ Type, Query string }
		}
		Panels []struct {
			Type, Title string
			Targets     []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal([]byte(textOf(t, monitoringDir+"grafana.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	if len(dashboard.Panels) == 0 {
		t.Fatal("the dashboard has no panels")
	}
	series := knownSeries()
	for _, p := range dashboard.Panels {
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("panel %q has no query", p.Title)
		}
		for _, q := range p.Targets {
			if err := checkQuery(series, q.Expr, submatches(`\{\{(\w+)}}`, q.LegendFormat)); err != nil {
				t.Errorf("panel %q: %v", p.Title, err)
			}
		}
	}
	for _, v := range dashboard.Templating.List {
		if m := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(v.Query); m != nil {
			if err := checkQuery(series, m[1], m[2:]); err != nil {
				t.Errorf("variable %s: %v", v.Query, err)
			}
		} else if v.Type == "query" {
			t.Errorf("cannot check the variable %s", v.Query)
		}
	}
}

// parseCommand checks a command line against the command tree, without running it.
func parseCommand(line string) error {
	line = regexp.MustCompile(` +[#|>].*`).ReplaceAllString(line, "")
	cmd, args, err := commands.Tree().Find(strings.Fields(line)[1:])
	if err != nil {
		return err
	}
	if cmd.HasSubCommands() {
		return fmt.Errorf("%s needs one of its subcommands", cmd.CommandPath())
	}
	if err := cmd.ParseFlags(args); err != nil {
		return err
	}
	return errors.Join(cmd.ValidateArgs(cmd.Flags().Args()), cmd.ValidateRequiredFlags())
}

func TestRunbooks(t *testing.T) {
	form := []string{"What it means", "Is data at risk?", "First three commands", "What to do", "Never"}
	paths, err := filepath.Glob(runbookDir + "*.md")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no runbooks: %v", err)
	}
	series, rules, index := knownSeries(), alertRules(t), textOf(t, "../../docs/MONITORING.md")
	for _, path := range paths {
		name, text := filepath.Base(path), textOf(t, path)
		if got := submatches(`(?m)^## (.*)`, text); !slices.Equal(got, form) {
			t.Errorf("%s has the sections %q, want %q", name, got, form)
		}
		if !regexp.MustCompile("## First three commands\n\n```sh\n(.+\n){3}```\n").MatchString(text) {
			t.Errorf("%s does not begin with three commands", name)
		}
		if !strings.Contains(index, "(runbooks/"+name+")") {
			t.Errorf("docs/MONITORING.md does not link to %s", name)
		}
		for _, line := range slices.Concat(submatches(`(?m)^ *(btrlog .*)`, text),
			submatches("`(btrlog\\s[^`]*)`", text)) {
			if err := parseCommand(line); err != nil {
				t.Errorf("%s: %s: %v", name, line, err)
			}
		}
		for _, metric := range submatches(`\b(btrlog_\w+)`, text) {
			if series[metric] == nil {
				t.Errorf("%s: there is no metric %s", name, metric)
			}
		}
		for _, alert := range submatches(`\b(Btrlog[A-Z]\w+)`, text) {
			if !slices.ContainsFunc(rules, func(r alertRule) bool { return r.name == alert }) {
				t.Errorf("%s: there is no alert %s", name, alert)
			}
		}
	}
}

func TestMonitoringChecksFindMistakes(t *testing.T) {
	series := knownSeries()
	for _, expr := range []string{
		`btrlog_node_helthy == 0`,
		`up or rate(btrlog_node_append_seconds[5m])`,
		`btrlog_node_healthy{shard="0"} + btrlog_node_logs`,
		`sum by (instance, zone) (btrlog_node_logs)`,
		`sum by (job) (btrlog_node_logs)`,
		`label_replace(btrlog_node_logs, "a", "$1", "event", "(.*)")`,
	} {
		if checkQuery(series, expr, []string{"instance"}) == nil {
			t.Errorf("%s was accepted", expr)
		}
	}
	for _, line := range []string{
		"btrlog clutser status", "btrlog cluster state", "btrlog cluster status --chek", "btrlog log info",
		"btrlog log set --flush-age soon orders",
	} {
		if parseCommand(line) == nil {
			t.Errorf("%s was accepted", line)
		}
	}
}

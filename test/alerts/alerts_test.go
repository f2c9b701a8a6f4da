//go:build alerts && linux

package alerts

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/build"
)

// scenario is one cluster, and the faults that it suffers one after another.
type scenario struct {
	name   string
	zones  string // one letter for each node
	secure bool
	flags  []string
	// prepare, if not nil, runs before the nodes in zones start.
	prepare func(*cluster)
	steps   []step
}

// step is a fault, and the alerts that must be inactive before it and active after it.
type step struct {
	fault  func(*cluster)
	alerts []string
}

func TestWaitingTimes(t *testing.T) {
	t.Parallel()
	run(t, "promtool", "test", "rules", monitoring+"alerts_test.yml", monitoring+"postgres-alerts_test.yml")
}

func TestFaultsRaiseAlerts(t *testing.T) {
	t.Parallel()
	w := &world{program: build.Must(t, build.Options{Tags: build.OnlyKafka}), ca: filepath.Join(t.TempDir(), "ca")}
	run(t, w.program, "cert", "init", "--ca", w.ca)
	w.prometheus = startPrometheus(t, w.program, w.ca)
	began := time.Now()

	t.Run("every alert has a fault", func(t *testing.T) {
		var covered []string
		for _, s := range scenarios {
			for _, step := range s.steps {
				covered = append(covered, step.alerts...)
			}
		}
		rules := w.allRules(t)
		if len(rules) == 0 {
			t.Fatal("Prometheus has no rules")
		}
		for _, r := range rules {
			if !slices.Contains(covered, r.Name) {
				t.Errorf("no scenario causes the fault that %s is for", r.Name)
			}
		}
	})
	t.Run("no targets", func(t *testing.T) {
		if got := w.active(t, ""); !slices.Equal(got, []string{"BtrlogClusterDown"}) {
			t.Errorf("a Prometheus without targets has the alerts %v, want BtrlogClusterDown", got)
		}
	})
	t.Run("scenario", func(t *testing.T) {
		for _, s := range scenarios {
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				s.play(t, w)
			})
		}
	})
	t.Run("every panel shows data", func(t *testing.T) { checkPanels(t, w, began) })
}

func (s *scenario) play(t *testing.T, w *world) {
	c := &cluster{world: w, t: t, job: "btrlog-" + s.name, secure: s.secure, flags: s.flags}
	c.serveStore()
	if s.prepare != nil {
		s.prepare(c)
	}
	for _, zone := range s.zones {
		c.addNode(string(zone), w.program)
	}
	c.load()
	// Silence proves nothing until Prometheus has enough samples from every node to compute rates.
	c.await(fmt.Sprintf(`count(count_over_time(btrlog_node_info{JOB}[5m]) >= 3) == %d`, len(c.nodes)))
	c.await(`increase(btrlog_node_records_total{JOB}[5m]) > 100`)
	quiet := 0
	until(t, func() string {
		// On an overloaded machine, a node can look slow or dead for a moment.
		active := c.alerts()
		if quiet++; len(active) > 0 {
			quiet = 0
		}
		if quiet < 3 {
			return fmt.Sprintf("the healthy cluster has the alerts %v", active)
		}
		return ""
	})
	for _, step := range s.steps {
		until(t, func() string {
			active := c.alerts()
			if slices.ContainsFunc(step.alerts, func(a string) bool { return slices.Contains(active, a) }) {
				return fmt.Sprintf("one of %v is active before its fault: %v", step.alerts, active)
			}
			return ""
		})
		began := time.Now()
		step.fault(c)
		until(t, func() string {
			active := c.alerts()
			if slices.ContainsFunc(step.alerts, func(a string) bool { return !slices.Contains(active, a) }) {
				return fmt.Sprintf("the active alerts are %v, want all of %v", active, step.alerts)
			}
			t.Logf("%v after %v; active: %v", step.alerts, time.Since(began).Round(time.Second), active)
			return ""
		})
	}
}

// checkPanels runs each query of the Grafana dashboard over the data of all scenarios.
func checkPanels(t *testing.T, w *world, since time.Time) {
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	must(t, json.Unmarshal(read(t, monitoring+"grafana.json"), &dashboard))
	variables := strings.NewReplacer(`="$job"`, `=~"btrlog.*"`, "$instance", ".*", "$gateways", ".*",
		"$__rate_interval", "20s")
	for _, p := range dashboard.Panels {
		for _, q := range p.Targets {
			if !w.heldSince(t, variables.Replace(q.Expr), since) {
				t.Errorf("panel %q shows nothing for %s", p.Title, q.Expr)
			}
		}
	}
}

//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/lab/drills/torture/history"
)

const (
	// operator is the host that runs 'cluster status'. It is in no zone.
	operator    = "operator"
	scrapeEvery = 5 * time.Second
	// statusRounds is how often the operator looks at a fault that has lasted for noticeTime.
	statusRounds = 2
)

// span is a period, in ns of the histories' clock.
type span struct{ From, To int64 }

// phase is a period in which the faults do not change. Its To is history.Forever while it lasts.
type phase struct {
	span
	// CutOff is a client that the fault separates from healthy nodes, or stops.
	CutOff string
}

// status is the result of one 'cluster status --check --json'.
type status struct {
	span
	Fails bool
	// Down has an entry for each log that the command has assessed.
	Down map[string]bool
	// Unsure means that the command has failed, or has said that it cannot assess all logs.
	Unsure   bool
	Headline string
}

// scrape is one round over the metrics of all nodes. Counts has the value of each paging rule.
type scrape struct {
	span
	Counts map[health.Kind]int
}

// watch is the record of what the operator saw, and of when the faults changed.
type watch struct {
	Phases   []phase
	Statuses []status
	mu       sync.Mutex // guards Scrapes while the trial runs
	Scrapes  []scrape
}

// hold notes that the faults stay as they are from now on. It does nothing if a phase is under way.
func (w *watch) hold(cutOff string) {
	if n := len(w.Phases); n == 0 || w.Phases[n-1].To != history.Forever {
		w.Phases = append(w.Phases, phase{span{history.Now(), history.Forever}, cutOff})
	}
}

// change ends the current phase.
func (w *watch) change() { w.Phases[len(w.Phases)-1].To = history.Now() }

// keepScraping scrapes all nodes in the background, until stop is called.
func (t *trial) keepScraping(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; pause(ctx, scrapeEvery) {
			t.scrape(ctx)
		}
	})
	return func() { cancel(); running.Wait() }
}

// scrape also reaches the nodes that are cut off, because their view must not cause a page.
func (t *trial) scrape(ctx context.Context) {
	began := history.Now()
	texts := make([]string, len(allNodes))
	var wg sync.WaitGroup
	for i, name := range allNodes {
		wg.Go(func() {
			text, _ := t.cluster.nodes[name].get(ctx, t.cluster.authority, "/metrics") // it then has no series
			texts[i] = string(text)
		})
	}
	wg.Wait()
	if ctx.Err() == nil {
		t.watch.mu.Lock()
		defer t.watch.mu.Unlock()
		t.watch.Scrapes = append(t.watch.Scrapes, scrape{span{began, history.Now()}, pagingCounts(texts)})
	}
}

// pagingCounts evaluates the paging rules on the metrics of all nodes.
func pagingCounts(texts []string) map[health.Kind]int {
	counts := map[health.Kind]int{}
	for _, rule := range pagingRules {
		var assessed []int
		own := 0
		for _, text := range texts {
			if name := series(rule.kind); strings.Contains(text, name+" ") {
				assessed = append(assessed, int(counter(text, name)))
			}
			own = max(own, int(counter(text, rule.fallback)))
		}
		if rule.kind == health.DataAtRisk {
			own = min(own, 1) // bytes, of at least one log
		}
		counts[rule.kind] = own
		if len(assessed) > 0 {
			counts[rule.kind] = slices.Min(assessed)
		}
	}
	return counts
}

func series(k health.Kind) string { return fmt.Sprintf("btrlog_cluster_findings{kind=%q}", k) }

// look samples the assessment if the faults have not changed for noticeTime.
func (t *trial) look(ctx context.Context) error {
	if history.Now()-t.watch.Phases[len(t.watch.Phases)-1].From < int64(noticeTime) {
		return nil
	}
	var wg sync.WaitGroup
	seen := make([]status, statusRounds)
	errs := make([]error, statusRounds)
	for round := range statusRounds { // they overlap, because the command waits for silent nodes
		pause(ctx, time.Duration(round)*time.Second)
		wg.Go(func() { t.scrape(ctx) })
		wg.Go(func() { seen[round], errs[round] = t.status(ctx) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	t.watch.Statuses = append(t.watch.Statuses, seen...)
	t.say("cluster status, in %v: %s", time.Duration(seen[0].To-seen[0].From).Round(time.Millisecond), seen[0].Headline)
	return nil
}

// status runs 'cluster status' on the operator's host.
func (t *trial) status(ctx context.Context) (status, error) {
	ctx, cancel := context.WithTimeout(ctx, verbLimit)
	defer cancel()
	c := t.cluster
	args := []string{"cluster", "status", "--check", "--json", "--nodes", c.addresses}
	if c.authority != nil {
		args = append(args, "--credentials", c.authority.holder("admin"))
	}
	var out, complaint bytes.Buffer
	cmd := exec.CommandContext(ctx, c.binary, args...)
	cmd.Stdout = &out
	cmd.Stderr = &complaint
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	began := history.Now()
	err := c.net.Host(operator).Launch(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	if exit := (*exec.ExitError)(nil); err != nil && (!errors.As(err, &exit) || !exit.Exited()) {
		return status{}, fmt.Errorf("cluster status: %w: %s", err, &complaint)
	}
	s := parseStatus(out.Bytes(), err != nil)
	s.span = span{began, history.Now()}
	s.Headline = cmp.Or(s.Headline, strings.TrimSpace(complaint.String()))
	return s, nil
}

// parseStatus reads the output of 'cluster status --json'.
func parseStatus(out []byte, fails bool) status {
	var report struct {
		Health *health.Assessment `json:"health"`
		Logs   []struct {
			Name    string            `json:"log"`
			Appends protection.Margin `json:"without_stopping_appends"`
		} `json:"log_protection"`
	}
	if json.Unmarshal(out, &report) != nil || report.Health == nil {
		return status{Fails: fails, Unsure: true}
	}
	h := report.Health
	s := status{Fails: fails, Down: map[string]bool{}, Headline: h.Headline(),
		Unsure: h.FromNodes || h.Count(health.LogUnknown) > 0}
	for _, l := range report.Logs { // h.Worst names only the first few
		s.Down[l.Name] = l.Appends.Nodes == protection.Gone && h.Count(health.LogDown) > 0
	}
	return s
}

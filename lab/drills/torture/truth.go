//go:build linux

package main

import (
	"cmp"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/lab/drills/torture/history"
)

// This file compares the assessment with what the writers have recorded.
//
//  1. Never better than the truth. If the faults have not changed for noticeTime, and a log has had
//     an append waiting but has committed nothing in that time, then 'cluster status --check' fails
//     and calls the log down, or says that it cannot tell. The metric counts the log.
//  2. No page for a log that has committed throughout the last minute. An alert waits for
//     pageAfter, which few faults outlast. So 'cluster status' must also not call a log down that
//     has committed throughout noticeTime of unchanged faults.
//
// The assessment cannot see a fault that lies only between a client and healthy nodes. The first
// rule therefore ignores the appends of a client that is cut off or stopped, and no others.

const (
	noticeTime = 15 * time.Second
	// pageAfter is the "for" of the paging rules in deploy/monitoring/alerts.yml.
	pageAfter = time.Minute
	// steadyGap is the longest pause of something that goes on throughout a period.
	steadyGap = 2 * time.Second
)

// pagingRules lists the alerts that page for logs. Each takes the minimum of a finding over the
// nodes, or the maximum of its fallback if no node has an assessment.
var pagingRules = []struct {
	kind     health.Kind
	fallback string
}{{health.LogDown, "btrlog_node_logs_without_quorum"}, {health.DataAtRisk, "btrlog_node_bytes_at_risk"}}

// judged counts the samples to which each rule has applied.
type judged struct {
	// DownByCommand and DownByMetric count samples with a log that was down. In CannotTell more of
	// them, the command has said that it does not know.
	DownByCommand int `json:"statuses_with_a_log_down"`
	CannotTell    int `json:"statuses_that_could_not_tell"`
	DownByMetric  int `json:"scrapes_with_a_log_down"`
	// UpByCommand and UpByMetric count samples with a log that was committing.
	UpByCommand int `json:"statuses_with_a_log_committing"`
	UpByMetric  int `json:"scrapes_with_a_log_committing"`
}

// progress is what the writers have recorded about one log.
type progress struct {
	name    string
	written span              // from the first commit until the workload ends
	commits []span            // instants, sorted
	appends map[string][]span // by client host, sorted by From
}

// progressOf extracts the progress of the logs. hosts names the client host of each history.
func progressOf(logs []*activeLog, histories [][]history.Event, hosts []string) (all []*progress) {
	byName := map[string]*progress{}
	for _, l := range logs {
		p := &progress{name: l.Name, written: span{history.Forever, cmp.Or(l.Stopped, history.Forever)},
			appends: map[string][]span{}}
		all = append(all, p)
		byName[l.Name] = p
	}
	for i, events := range histories {
		calls := map[uint64]int64{}
		for _, e := range events {
			switch p := byName[e.Log]; {
			case p == nil || e.Op != history.Append:
			case e.Out == "":
				calls[e.ID] = e.T
			default: // an append without a return died with its client
				p.appends[hosts[i]] = append(p.appends[hosts[i]], span{calls[e.ID], e.T})
				if e.Out == history.OK {
					p.commits = append(p.commits, span{e.T, e.T})
					p.written.From = min(p.written.From, e.T)
				}
			}
		}
	}
	for _, p := range all {
		slices.SortFunc(p.commits, byStart)
		for _, spans := range p.appends {
			slices.SortFunc(spans, byStart)
		}
	}
	return all
}

func byStart(a, b span) int { return cmp.Compare(a.From, b.From) }

func (s span) contains(o span) bool { return s.From <= o.From && o.To <= s.To }
func (s span) overlaps(o span) bool { return s.From <= o.To && o.From <= s.To }

// since returns s with an earlier start.
func (s span) since(d time.Duration) span { return span{s.From - int64(d), s.To} }

// filledBy reports whether the sorted spans leave no gap in s that is longer than steadyGap.
func (s span) filledBy(spans []span) bool {
	reached := s.From
	for _, o := range spans {
		if o.From > s.To || o.From > reached+int64(steadyGap) {
			break
		}
		reached = max(reached, o.To)
	}
	return reached+int64(steadyGap) >= s.To
}

// down reports whether the log has committed nothing in s, although a client other than cutOff had
// an append waiting.
func (p *progress) down(s span, cutOff string) bool {
	if slices.ContainsFunc(p.commits, s.overlaps) {
		return false
	}
	return slices.ContainsFunc(clients, func(c string) bool { return c != cutOff && s.filledBy(p.appends[c]) })
}

// steady returns the period that a sample answers for, if the faults have not changed in it.
func (w *watch) steady(sample span) (s span, cutOff string, ok bool) {
	s = sample.since(noticeTime)
	i := slices.IndexFunc(w.Phases, func(p phase) bool { return p.contains(s) })
	if i < 0 {
		return s, "", false
	}
	return s, w.Phases[i].CutOff, true
}

// assessments applies the rules. Violations give times since began, like the run's output.
func (r *result) assessments(w *watch, windows []window, logs []*progress, began int64) {
	for _, s := range w.Statuses {
		r.judgeStatus(w, s, logs, time.Duration(s.From-began).Seconds())
	}
	slices.SortFunc(w.Scrapes, func(a, b scrape) int { return byStart(a.span, b.span) })
	for i, s := range w.Scrapes {
		at := time.Duration(s.From - began).Seconds()
		r.judgeScrape(w, s, logs, at)
		r.judgePages(w.Scrapes[:i+1], windows, logs, at)
	}
}

func (r *result) judgeStatus(w *watch, s status, logs []*progress, at float64) {
	period, cutOff, ok := w.steady(s.span)
	if !ok {
		return
	}
	var down, unsure, up bool
	for _, p := range logs {
		calledDown, assessed := s.Down[p.name]
		switch {
		case !p.down(period, cutOff):
			if assessed && period.filledBy(p.commits) {
				up = true
				if calledDown {
					r.violate("%s: at %.1fs it had committed throughout %v, but cluster status calls it down: %s",
						p.name, at, noticeTime, s.Headline)
				}
			}
		case s.Fails && s.Unsure && !assessed:
			unsure = true
		default:
			down = true
			if !s.Fails || !calledDown {
				r.violate("%s: at %.1fs it had committed nothing for %v, but cluster status --check passes or "+
					"does not call it down: %s", p.name, at, noticeTime, s.Headline)
			}
		}
	}
	if down {
		r.Judged.DownByCommand++
	} else if unsure {
		r.Judged.CannotTell++
	}
	if up {
		r.Judged.UpByCommand++
	}
}

func (r *result) judgeScrape(w *watch, s scrape, logs []*progress, at float64) {
	period, cutOff, ok := w.steady(s.span)
	var down []string
	for _, p := range logs {
		if ok && p.down(period, cutOff) {
			down = append(down, p.name)
		}
	}
	if len(down) == 0 {
		return
	}
	r.Judged.DownByMetric++
	if s.Counts[health.LogDown] < len(down) {
		r.violate("at %.1fs %v had committed nothing for %v, but the alert counts %d logs as down",
			at, down, noticeTime, s.Counts[health.LogDown])
	}
}

// judgePages judges the alerts at the last of the scrapes. A metric names no logs, so a page is
// false if it has counted more of them for a minute than can have been down. A log that was written
// for only a part of the minute answers for that part. Nothing is known about an idle log, except
// that it is up in a control window.
func (r *result) judgePages(scrapes []scrape, windows []window, logs []*progress, at float64) {
	now := scrapes[len(scrapes)-1].From
	minute := span{now, now}.since(pageAfter)
	after := slices.IndexFunc(scrapes, func(s scrape) bool { return s.From > minute.From })
	if after == 0 {
		return // no rule has waited for long enough
	}
	healed := slices.ContainsFunc(windows, func(w window) bool {
		return w.Kind == control && minute.contains(span{w.Start, w.End})
	})
	committing := 0
	excused := 0
	for _, p := range logs {
		written := span{max(p.written.From, minute.From), min(p.written.To, minute.To)}
		switch idle := written.From >= written.To; {
		case p.written.From > now, idle && healed:
		case !idle && written.filledBy(p.commits):
			committing++
		default:
			excused++
		}
	}
	if committing == 0 {
		return
	}
	r.Judged.UpByMetric++
	for _, rule := range pagingRules {
		k := rule.kind
		least := slices.MinFunc(scrapes[after-1:], func(a, b scrape) int {
			return cmp.Compare(a.Counts[k], b.Counts[k])
		}).Counts[k]
		if least > excused {
			r.violate("at %.1fs the alert on %s pages for %d logs, but at most %d have not committed throughout "+
				"the last minute", at, k, least, excused)
		}
	}
}

// coversAssessment fails a long run in which a rule has never applied.
func (r *result) coversAssessment(p plan) {
	j := r.Judged
	if j.UpByMetric == 0 {
		r.violate("no scrape was judged while a log was committing")
	}
	if !slices.ContainsFunc(p.Kinds, kind.outage) {
		return
	}
	if j.DownByCommand == 0 || j.DownByMetric == 0 {
		r.violate("%d statuses and %d scrapes were judged while a log was down; both are demanded",
			j.DownByCommand, j.DownByMetric)
	}
}

package mirror

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// This file judges copies without their source, by what the mirrors claim.

// endPatience limits the wait for the end of one copy.
const endPatience = 5 * time.Second

// reportSet has the reports of the mirrors that write to a cluster.
type reportSet struct {
	all    []meta.MirrorReport
	hidden bool // the caller may not read the logs beside which other reports could lie
	// undated means that no node has told the time, so the age of the reports is unknown.
	undated bool
}

func (c *side) readReports(ctx context.Context) (t reportSet, err error) {
	t.all, err = limited(ctx, c.catalog.MirrorReports)
	if errors.Is(err, btrlog.ErrDenied) {
		// Only an administrator may list the reports. Others find the mirrors among their logs.
		t.all, err = c.reportsBesideLogs(ctx)
		t.hidden = errors.Is(c.client.CheckRights(ctx, namePrefix+c.id, btrlog.RightRead), btrlog.ErrDenied)
	}
	t.all = slices.DeleteFunc(t.all, func(r meta.MirrorReport) bool { return !pairs.IsFor(&r, c.id) })
	if err == nil {
		c.date(ctx, &t)
	}
	return t, err
}

func (c *side) reportsBesideLogs(ctx context.Context) (reports []meta.MirrorReport, _ error) {
	logs, err := c.logs(ctx, "", func(meta.Listed) bool { return true })
	if err != nil {
		return nil, err
	}
	for _, log := range logs {
		if log.Record.Mark.Kind != Kind {
			continue
		}
		r, err := limited(ctx, func(ctx context.Context) (meta.MirrorReport, error) {
			return c.catalog.LoadOwnReport(ctx, log.Record.ID)
		})
		if errors.Is(err, btrlog.ErrUnavailable) {
			return nil, err
		}
		if err == nil {
			reports = append(reports, r)
		}
	}
	return reports, nil
}

// assessment is what can be said about a log in the cluster of the copies.
type assessment struct {
	log   *meta.LogRecord
	note  meta.CopyNote
	claim pairs.Claim
	cause pairs.Cause
	// covered and proved are the results of pairs.Pair.Covered.
	covered time.Time
	proved  bool
	// isEmpty means that a copy is known never to have had a record.
	isEmpty bool
}

// assess judges logs. It reads each copy's end last, so a claim that is true cannot be ahead.
func (c *side) assess(ctx context.Context, logs []meta.Log, t *reportSet) ([]assessment, error) {
	all := make([]assessment, len(logs))
	now := time.Now() // a slow judgement must not make the mirrors look stopped
	var silent atomic.Int32
	err := each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) (err error) {
		s := &all[i]
		s.log = &logs[i].Record
		p := &pairs.Pair{Copy: pairs.Side{Cluster: c.id, Log: s.log}, Note: &s.note, Now: now}
		if s.log.Role != (meta.Role{}) {
			s.note, err = c.loadNote(ctx, s.log.ID)
		}
		denied := errors.Is(err, btrlog.ErrDenied)
		if err != nil && !denied {
			return err
		}
		if !denied {
			p.Claim = pairs.BestClaim(t.all, s.log, now)
		}
		p.Claim.Hidden = t.hidden || denied
		p.Claim.Undated = t.undated

		// If the cluster's nodes are down, an operator must not wait for each log in turn.
		if s.log.Role.Kind == meta.Copy && !denied && silent.Load() < logsAtOnce {
			brief, cancel := context.WithTimeout(ctx, endPatience)
			defer cancel()
			p.Copy.End, _, err = c.endOf(brief, s.log)
			p.Copy.HasEnd = err == nil
			if err != nil {
				silent.Add(1)
			}
		}
		s.judge(p)
		return nil
	})
	return all, err
}

func (s *assessment) judge(p *pairs.Pair) {
	s.claim = p.Claim
	s.cause = pairs.Classify(p)
	s.covered, s.proved = p.Covered()
	records := p.Copy.End
	for _, gap := range s.log.Lost {
		records -= min(records, gap.To-gap.From+1)
	}
	s.isEmpty = p.Copy.HasEnd && records == 0
}

// source returns the id of the cluster from which the log has its records, or "".
func (s *assessment) source() string {
	if s.log.Role.Cluster != "" {
		return s.log.Role.Cluster
	}
	return s.note.Source
}

// problem returns what is wrong with the log in words, or "". The mirror's own words are the better
// ones for what it has found itself, because it knows both sides.
func (s *assessment) problem(in *side) string {
	entry := s.claim.Entry
	// An entry without a cause has a passing problem, such as an outage.
	passing := entry.Cause == "" && s.cause.State() != pairs.Moving && s.cause != pairs.Stopped
	isTheMirrors := passing || entry.Cause == string(s.cause) || s.cause.Flows() && pairs.Cause(entry.Cause).Flows()
	if entry.Problem != "" && isTheMirrors {
		return entry.Problem
	}
	places := pairs.Places{Source: s.log.Role.Home, Target: in.home, Home: "another cluster", Kind: s.log.Mark.Kind}
	return s.cause.Advice(places)
}

// uncopied returns what the reports say about the logs that have no copy here. The given logs are
// all that the cluster has among the wanted names.
func (t *reportSet) uncopied(logs []meta.Log, wanted func(meta.MirroredLog) bool) (claims []pairs.Claim) {
	here := map[string]*meta.LogRecord{}
	for i := range logs {
		here[logs[i].Record.Name] = &logs[i].Record
	}
	found := map[string]bool{}
	for i := range t.all {
		r := &t.all[i]
		for _, entry := range r.Behind {
			if found[entry.Name] || !wanted(entry) || !pairs.SpeaksFor(r.Name, r.Logs, entry.Name) {
				continue
			}
			if isUncopied(entry, here[entry.Name]) {
				found[entry.Name] = true
				claims = append(claims, pairs.Claim{Report: r, Entry: entry, Covered: entry.Covered})
			}
		}
	}
	return claims
}

// reaches reports whether a log is chosen, or a mirror has taken it for the sake of a chosen one.
func (t *reportSet) reaches(chosen func(name string) bool, name string) bool {
	for seen := map[string]bool{"": true}; !seen[name]; name = t.takerOf(name) {
		if chosen(name) {
			return true
		}
		seen[name] = true
	}
	return false
}

func (t *reportSet) takerOf(name string) string {
	for _, r := range t.all {
		for pattern, by := range r.Taken {
			if (choice{pattern}).has(name) {
				return by
			}
		}
	}
	return ""
}

// isUncopied takes the log that has the entry's name here, or nil. A report of release 0.4.0 has no
// ids.
func isUncopied(entry meta.MirroredLog, here *meta.LogRecord) bool {
	switch {
	case here == nil:
		return true
	case entry.ID != "":
		return entry.ID != here.ID.String()
	}
	return entry.Cause == "" && (here.Role.Orphan || here.Role == meta.Role{})
}

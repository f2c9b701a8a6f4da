package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
)

// SurveyCluster queries the nodes and reads the metadata of all logs.
func SurveyCluster(ctx context.Context, c *cli.Connection, client *btrlog.Client) (*Report, error) {
	rep := &Report{Under: []*survey.Log{}, Each: []*survey.Log{}, Unreadable: []string{}, Own: c.Warnings()}
	s, err := rep.Take(ctx, c, client, min(c.Timeout, cli.ReplyTimeout), "")
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(s.Unreadable)) {
		rep.Unreadable = append(rep.Unreadable, cli.OneLine(s.Unreadable[name].Error()))
	}
	rep.Logs, rep.Each = len(s.Logs)+s.Unopened+len(s.Unreadable), append(rep.Each, s.Logs...)
	rep.Protection = s.Summary
	for _, l := range s.Logs {
		if w := cli.Crowded(l.Takeovers); w != "" {
			rep.Crowded = append(rep.Crowded, fmt.Sprintf("log %s: %s", l.Name, w))
		}
		if l.Copies < l.N || l.Below != "" {
			if rep.Under = append(rep.Under, l); l.Unarchived != nil {
				rep.AtRisk += *l.Unarchived
			}
		}
	}
	rep.Sentence = s.Summary.Sentence() + otherCounts(s, len(rep.Under))
	// Compare copies relative to the quorum, because ensembles differ in size.
	slices.SortStableFunc(rep.Under, func(a, b *survey.Log) int {
		return cmp.Or(cmp.Compare(a.Copies-a.Qw, b.Copies-b.Qw), cmp.Compare(riskOf(b), riskOf(a)))
	})
	return rep, nil
}

// otherCounts explains why the totals of 'cluster status' exceed the counts in its first sentence.
func otherCounts(s *survey.Survey, under int) (text string) {
	add := func(n int, one, many string) {
		if n > 0 {
			text += fmt.Sprintf(" %d %s.", n, cli.OrElse(n == 1, one, many))
		}
	}
	if s.Summary.WithoutQuorum > 0 {
		add(under-s.Summary.WithoutQuorum, "other log is under-protected", "other logs are under-protected")
	} else {
		add(under-s.Summary.Below, "log meets its profile but lacks a copy", "logs meet their profile but lack a copy")
	}
	if len(s.Logs) > 0 {
		add(s.Unopened, "more log was never opened, and has no nodes yet",
			"more logs were never opened, and have no nodes yet")
	}
	add(len(s.Unreadable), "more log cannot be read", "more logs cannot be read")
	return text
}

// Take runs a survey of one log, or of all logs if only is empty. It fills in rep.Nodes.
// The limit bounds the wait for a node.
func (rep *Report) Take(
	ctx context.Context, c *cli.Connection, client *btrlog.Client, limit time.Duration, only string,
) (*survey.Survey, error) {
	// The client bounds the wait for an unreachable store, and explains a refusal best.
	if _, err := client.Nodes(ctx); err != nil {
		return nil, err
	}
	cat, err := cli.OpenCatalog(client)
	if err != nil {
		return nil, err
	}
	ask := func(ctx context.Context, records []meta.NodeRecord) (survey.Answers, error) {
		nodes := make([]btrlog.NodeInfo, len(records))
		for i, r := range records {
			nodes[i] = btrlog.NodeInfo{Name: string(r.ID), Zone: r.Zone, UDP: r.UDP, HTTP: r.HTTP, Shards: r.Shards,
				State: string(r.State), Incarnation: uint64(r.Incarnation)}
		}
		err := rep.Ask(ctx, &c.Login, nodes, limit)
		answers := survey.Answers{}
		for i, n := range rep.Nodes {
			r := &records[i]
			n.State, n.Draining, n.Host = survey.StateOf(r, n.Answers), r.State == meta.Draining, r.Host
			if n.status != nil {
				answers[r.ID] = n.status.Answer()
			}
		}
		return answers, err
	}
	s, err := survey.Take(ctx, survey.Config{Catalog: cat, Ask: ask, Sleep: cli.SleepFor, Timeout: c.Timeout,
		Only: only})
	if e := (*meta.Error)(nil); errors.Is(err, meta.ErrUnavailable) && errors.As(err, &e) {
		failure := &btrlog.Error{Op: e.Op + " " + e.Object, Kind: btrlog.ErrUnavailable, Retryable: true, Err: e.Err}
		if errors.Is(err, btrlog.ErrDenied) {
			failure.Kind, failure.Retryable = btrlog.ErrDenied, false
		}
		return nil, failure
	}
	return s, err
}

// ProtectionOf returns the protection of one log. It returns nil if the log has no nodes yet, or if
// the user may not monitor the nodes.
func ProtectionOf(ctx context.Context, c *cli.Connection, client *btrlog.Client, info *btrlog.LogInfo) *survey.Log {
	if len(info.Nodes) == 0 || c.Lacks(auth.Monitor) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	rep := &Report{query: "?log=" + cli.LogID(info)}
	s, err := rep.Take(ctx, c, client, min(c.Timeout/3, GlanceTimeout), info.Name)
	if err != nil || len(s.Logs) == 0 {
		return nil
	}
	return s.Logs[0]
}

// PrintProtection prints the rows of 'log info' that describe a log's protection.
func PrintProtection(row func(key, format string, args ...any), l *survey.Log) {
	switch {
	case l == nil:
		return
	case l.Data.Nodes == protection.Gone:
		row("may lose", "no node: some committed records may be on no node that answers")
	case l.Archived:
		row("may lose", "any nodes without losing data: all records are archived")
	default:
		row("may lose", "%v without losing data", l.Data)
	}
	if l.Appends.Nodes != protection.Gone {
		row("", "%v without stopping appends", l.Appends)
	}
	switch {
	case l.BelowForMS > 0:
		row("warning", "below its profile for %s: %s", belowFor(l), whyUnder(l))
	case l.Below != "":
		row("warning", "below its profile: %s", whyUnder(l))
	}
}

// shortMargin formats a margin as nodes/zones.
func shortMargin(m protection.Margin) string {
	return cli.OrElse(m.Nodes == protection.Gone, "none", fmt.Sprintf("%d/%d", m.Nodes, m.Zones))
}

// belowFor says how long a log has been below its profile.
func belowFor(l *survey.Log) string {
	if l.BelowForMS == 0 {
		return cli.OrElse(l.Below == "", "no", "yes")
	}
	return max(time.Second, (time.Duration(l.BelowForMS) * time.Millisecond).Round(time.Second)).String()
}

func whyUnder(l *survey.Log) string {
	var parts []string
	if l.Below != "" {
		parts = append(parts, l.Below)
	}
	for _, p := range l.Problems {
		parts = append(parts, p.Node+" "+p.Why)
	}
	return strings.Join(parts, "; ")
}

// riskOf returns the sort key for bytes at risk. An unknown risk counts as the highest.
func riskOf(l *survey.Log) uint64 {
	if l.Unarchived == nil {
		return math.MaxUint64
	}
	return *l.Unarchived
}

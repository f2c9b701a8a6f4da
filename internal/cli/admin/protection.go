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
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Freshness says how old the list of logs in a survey of a large cluster may be. What the nodes
// know is always fresh.
type Freshness time.Duration

const (
	// Listed makes the survey list the logs.
	Listed Freshness = 0
	// Recent accepts the list that the healer stores every hour.
	Recent = Freshness(2 * time.Hour)
)

// SurveyCluster queries the nodes, and assesses all logs.
func SurveyCluster(ctx context.Context, c *cli.Connection, client *btrlog.Client, f Freshness) (*Report, error) {
	rep := newReport(c)
	rep.listedWithin = time.Duration(f)
	s, err := rep.Take(ctx, c, client, min(c.Timeout, cli.ReplyTimeout), "")
	if err != nil {
		return nil, err
	}
	s.Mirrors = rep.askMirrors(ctx, c)
	s.NewLog = s.JudgeNewLog()
	rep.fill(s)
	return rep, nil
}

func newReport(c *cli.Connection) *Report {
	return &Report{Under: []*survey.Log{}, Each: []*survey.Log{}, Unreadable: []string{}, Own: c.Warnings()}
}

// fill adds the results of a survey of all logs.
func (rep *Report) fill(s *survey.Survey) {
	for _, name := range slices.Sorted(maps.Keys(s.Unreadable)) {
		rep.Unreadable = append(rep.Unreadable, cli.OneLine(s.Unreadable[name].Error()))
	}
	rep.Logs, rep.Each = len(s.Logs)+s.Unopened+len(s.Unreadable)+s.Unjudged, append(rep.Each, s.Logs...)
	rep.Protection, rep.Health, rep.Holds = s.Summary, s.Health(), s.Holds()
	rep.listedAt = s.ListedAt
	archived := s.ArchivedByOthers()
	for _, n := range rep.Nodes {
		n.archivedByOthers = archived[protocol.NodeID(n.Name)]
	}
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
	unopened := " " + rep.Health.UnopenedSentence()
	rep.Sentence = strings.TrimSpace(s.Summary.Sentence() + otherCounts(s, len(rep.Under)) + unopened)
	if rep.Health.FromNodes && len(s.Logs) == 0 {
		rep.Sentence = "The nodes can assess no log without the object store."
	} else if rep.Health.LacksObjects() {
		rep.Sentence = "The bucket has lost objects, so records may be lost whatever the nodes have."
	}
	rep.margins = strings.TrimSpace(rep.Health.Margins + unopened)
	// Compare copies relative to the quorum, because ensembles differ in size.
	slices.SortStableFunc(rep.Under, func(a, b *survey.Log) int {
		return cmp.Or(cmp.Compare(min(a.Appends.Nodes, 0), min(b.Appends.Nodes, 0)), // those that are down
			cmp.Compare(a.Copies-a.Qw, b.Copies-b.Qw), cmp.Compare(riskOf(b), riskOf(a)))
	})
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
	if err := rep.readLevel(ctx, c, client); err != nil {
		return nil, err
	}
	return rep.survey(ctx, c, client, limit, only)
}

// readLevel asks the store, because the nodes learn of 'cluster finalize' only after a moment.
func (rep *Report) readLevel(ctx context.Context, c *cli.Connection, client *btrlog.Client) error {
	cat, err := cli.OpenCatalog(client)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	cluster, err := cat.LoadCluster(ctx)
	rep.Level = cluster.Level
	return err
}

// survey is Take for a caller that bounds the wait itself, and needs no explanation of a failure.
func (rep *Report) survey(
	ctx context.Context, c *cli.Connection, client *btrlog.Client, limit time.Duration, only string,
) (*survey.Survey, error) {
	cat, err := cli.OpenCatalog(client)
	if err != nil {
		return nil, err
	}
	s, err := survey.Take(ctx, survey.Config{Catalog: cat, Ask: rep.asker(c, limit), Sleep: retry.Sleep,
		Timeout: c.Timeout, Only: only, ListedWithin: rep.listedWithin, Now: time.Now})
	if e := (*meta.Error)(nil); errors.Is(err, meta.ErrUnavailable) && errors.As(err, &e) {
		failure := &btrlog.Error{Op: e.Op + " " + e.Object, Kind: btrlog.ErrUnavailable, Retryable: true, Err: e.Err}
		if errors.Is(err, btrlog.ErrDenied) {
			failure.Kind, failure.Retryable = btrlog.ErrDenied, false
		}
		return nil, failure
	}
	if err == nil && only == "" {
		err = rep.checkReleases()
	}
	return s, err
}

// asker returns a survey.Config.Ask that fills in rep.Nodes.
func (rep *Report) asker(
	c *cli.Connection, limit time.Duration,
) func(context.Context, []meta.NodeRecord) (survey.Answers, error) {
	rep.path = cmp.Or(rep.path, report.BriefStatusPath)
	return func(ctx context.Context, records []meta.NodeRecord) (survey.Answers, error) {
		err := rep.Ask(ctx, &c.Login, NodeInfos(records), limit)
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
}

// ProtectionOf returns the protection of one log. It returns nil if the log has no nodes yet, or if
// the user may not monitor the nodes.
func ProtectionOf(ctx context.Context, c *cli.Connection, client *btrlog.Client, info *btrlog.LogInfo) *survey.Log {
	if len(info.Nodes) == 0 || c.Lacks(auth.Monitor) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	rep := &Report{path: report.StatusPath + "?log=" + cli.LogID(info)}
	s, err := rep.survey(ctx, c, client, min(c.Timeout/3, GlanceTimeout), info.Name)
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
	case l.Archived && l.Appends.Nodes == protection.Gone:
		row("may lose", "all nodes without losing data: every record is archived")
	case l.Archived:
		row("may lose", "%s without losing the next commit", l.Guaranteed.Words(l.Zoned))
		row("", "all nodes without losing data: every record is archived")
	case l.Guaranteed != l.Data:
		row("may lose", "%s without losing the next commit", l.Guaranteed.Words(l.Zoned))
		row("", "%s without losing data that is committed already", l.Data.Words(l.Zoned))
	default:
		row("may lose", "%s without losing data", l.Data.Words(l.Zoned))
	}
	if l.Appends.Nodes != protection.Gone {
		row("", "%s without stopping appends", l.Appends.Words(l.Zoned))
	}
	switch {
	case l.BelowForMS > 0:
		row("warning", "below its profile for %s: %s", belowFor(l), l.Why())
	case l.Below != "":
		row("warning", "below its profile: %s", l.Why())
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

// riskOf returns the sort key for bytes at risk. An unknown risk counts as the highest.
func riskOf(l *survey.Log) uint64 {
	if l.Unarchived == nil {
		return math.MaxUint64
	}
	return *l.Unarchived
}

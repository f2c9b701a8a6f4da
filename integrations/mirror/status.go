package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
)

// Status describes the mirrors that write to a cluster, and the logs that have a role there.
type Status struct {
	Mirrors []MirrorStatus `json:"mirrors"`
	Logs    []LogStatus    `json:"logs"`
}

// MirrorStatus is the latest report of one mirror.
type MirrorStatus struct {
	Name       string    `json:"name"`
	Source     string    `json:"source"`
	Holder     string    `json:"holder"`
	Patterns   []string  `json:"patterns"`
	Reported   time.Time `json:"reported"`
	Stopped    bool      `json:"stopped"`
	LagSeconds float64   `json:"lag_seconds"`
	Copies     int       `json:"copies"`
}

// LogStatus describes one log. A log that a mirror has failed to copy has no role.
type LogStatus struct {
	Name string `json:"name"`
	// Role is "copy", "sealed", "promoting", "writable" or "missing".
	Role string `json:"role"`
	Home string `json:"home,omitempty"`
	// LagSeconds is nil if it is unknown.
	LagSeconds *float64 `json:"lag_seconds"`
	// Deleted means that the original was deleted, and that the copy waits for the mirror's delay.
	Deleted bool   `json:"deleted,omitempty"`
	Problem string `json:"problem,omitempty"`
}

// ReadStatus needs only the cluster that has the copies. The patterns are as in [Config.Logs].
func ReadStatus(ctx context.Context, client *btrlog.Client, patterns []string) (Status, error) {
	c, err := openSide(ctx, client)
	if err != nil {
		return Status{}, err
	}
	logs, err := c.chosen(ctx, patterns)
	if err != nil && !errors.Is(err, btrlog.ErrNotFound) { // a report may say why a copy is missing
		return Status{}, err
	}
	unmatched := err
	reports, err := c.reports(ctx)
	if err != nil {
		return Status{}, err
	}
	s := statusOf(reports, logs, patterns, time.Now())
	if len(s.Logs) > 0 {
		return s, nil
	}
	return s, unmatched
}

func statusOf(reports []meta.MirrorReport, logs []meta.Log, names choice, now time.Time) Status {
	s := Status{Mirrors: []MirrorStatus{}, Logs: []LogStatus{}}
	shown := map[string]bool{}
	for i := range logs {
		if log := &logs[i].Record; log.Role != (meta.Role{}) {
			s.Logs = append(s.Logs, logStatus(reports, log, now))
			shown[log.Name] = true
		}
	}
	for _, r := range reports {
		s.Mirrors = append(s.Mirrors, MirrorStatus{
			Name:       r.Name,
			Source:     r.Home,
			Holder:     r.Holder,
			Patterns:   append([]string{}, r.Logs...),
			Reported:   r.Written,
			Stopped:    r.Stopped(now),
			LagSeconds: lagAt(&r, r.Covered, now).Seconds(),
			Copies:     r.Copies,
		})
		for _, log := range r.Behind {
			if !shown[log.Name] && names.has(log.Name) {
				s.Logs = append(s.Logs, LogStatus{Name: log.Name, Role: "missing", Home: r.Home, Problem: log.Problem})
				shown[log.Name] = true
			}
		}
	}
	slices.SortFunc(s.Logs, func(a, b LogStatus) int { return cmp.Compare(a.Name, b.Name) })
	return s
}

func logStatus(reports []meta.MirrorReport, log *meta.LogRecord, now time.Time) LogStatus {
	role := log.Role
	s := LogStatus{Name: log.Name, Role: cmp.Or(string(role.Kind), "writable"), Home: role.Home, Deleted: role.Orphan}
	covered, problem, by := coveredBy(reports, log)
	switch {
	case role.Kind == meta.Promoting:
		s.Problem = errUnfinished.Error()
	case role.Kind == meta.Sealed:
		s.Problem = "it is sealed; repeat its switch, or use 'btrlog mirror rejoin' if the other side was promoted"
	case role.Kind == meta.Writable, role.Orphan:
		s.Problem = problem
	case by == nil:
		s.Problem = "no mirror follows it; start one with 'btrlog mirror run'"
	default:
		s.Problem = cmp.Or(problem, explain(role.Broken))
		if by.Stopped(now) {
			s.Problem = cmp.Or(s.Problem, "its mirror has stopped; start it again with 'btrlog mirror run'")
		}
		if !covered.IsZero() {
			lag := lagAt(by, covered, now).Seconds()
			s.LagSeconds = &lag
		}
	}
	return s
}

// overdue is the age of a report from which its mirror may be dead.
const overdue = meta.MirrorReportEvery + 2*time.Second

// lagAt does not wait until a mirror counts as stopped: an operator may be about to promote.
func lagAt(r *meta.MirrorReport, covered, now time.Time) time.Duration {
	if now.Sub(r.Written) > overdue {
		return now.Sub(covered)
	}
	return r.LagOf(covered, now)
}

// coveredBy returns what the best report says about a log, and that report or nil.
func coveredBy(
	reports []meta.MirrorReport, log *meta.LogRecord,
) (covered time.Time, problem string, by *meta.MirrorReport) {
	for i := range reports {
		r := &reports[i]
		if !choice(r.Logs).has(log.Name) || log.Role.Cluster != "" && r.Source != log.Role.Cluster {
			continue
		}
		if at := recalled(r, log.Name); by == nil || at.After(covered) {
			behind, _ := find(r, log.Name)
			covered = at
			problem = behind.Problem
			by = r
		}
	}
	return covered, problem, by
}

// reports returns those of the mirrors that write to this cluster.
func (c *side) reports(ctx context.Context) ([]meta.MirrorReport, error) {
	reports, err := limited(ctx, c.catalog.MirrorReports)
	if !errors.Is(err, btrlog.ErrDenied) {
		return reports, err
	}
	// Only an administrator may list the reports. Others find the mirrors among their logs.
	logs, err := c.logs(ctx, "", func(meta.Listed) bool { return true })
	if err != nil {
		return nil, err
	}
	for _, log := range logs {
		if log.Record.Mark.Kind != Kind {
			continue
		}
		r, err := limited(ctx, func(ctx context.Context) (meta.MirrorReport, error) {
			return c.catalog.LoadMirrorReport(ctx, log.Record.ID)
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

// IsMirrored reports whether a mirror from one cluster to another is running.
func IsMirrored(ctx context.Context, from, to *btrlog.Client) (bool, error) {
	l, err := openLink(ctx, from, to, nil)
	if err != nil {
		return false, err
	}
	running, err := l.runningMirrors(ctx)
	return len(running) > 0, err
}

// runningMirrors returns the reports of the mirrors that work in the link's direction.
func (l *link) runningMirrors(ctx context.Context) ([]meta.MirrorReport, error) {
	reports, err := l.to.reports(ctx)
	isOther := func(r meta.MirrorReport) bool { return r.Source != l.from.id || r.Stopped(time.Now()) }
	return slices.DeleteFunc(reports, isOther), err
}

package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// TolerableLag is the lag up to which a copy is in order. The alerts have the same limit.
const TolerableLag = pairs.TolerableLag

// Status describes the mirrors that write to a cluster, and the logs that have a role there.
type Status struct {
	Mirrors []MirrorStatus `json:"mirrors"`
	Logs    []LogStatus    `json:"logs"`
	// Hidden means that the credentials may not read every report, so Mirrors may lack some.
	Hidden bool `json:"mirrors_hidden,omitempty"`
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
	// LagRecords counts the records that the mirror has seen at its source, and has not copied.
	LagRecords uint64 `json:"lag_records"`
	// Problems say why the patterns may choose fewer logs than was meant, or why a revocation has
	// not reached the copies. Unmatched has the patterns that choose no log.
	Problems  []string `json:"problems,omitempty"`
	Unmatched []string `json:"unmatched,omitempty"`
	// SourceID is the id of the cluster that Source describes.
	SourceID string `json:"source_id,omitempty"`
}

// LogStatus describes one log. A log that a mirror has failed to copy has no role.
type LogStatus struct {
	Name string `json:"name"`
	// Role is "copy", "sealed", "promoting", "writable" or "missing".
	Role  string `json:"role"`
	State State  `json:"state"`
	Home  string `json:"home,omitempty"`
	// LagSeconds is nil if it is unknown. LagRecords is as in [MirrorStatus].
	LagSeconds *float64 `json:"lag_seconds"`
	LagRecords uint64   `json:"lag_records"`
	// Deleted means that the original was deleted, and that the copy waits for the mirror's delay.
	Deleted bool   `json:"deleted,omitempty"`
	Problem string `json:"problem,omitempty"`
	// SourceID is the id of the other cluster that the row is about. It is empty for a log that is
	// at home here, and has no problem.
	SourceID string `json:"source_id,omitempty"`
}

// InOrder reports whether the log is protected with a lag of at most [TolerableLag], or needs no
// protection in this cluster.
func (s *LogStatus) InOrder() bool {
	if s.State == Following {
		return s.Problem == "" && s.LagSeconds != nil && *s.LagSeconds <= TolerableLag.Seconds()
	}
	return s.Problem == "" && (s.State == Home || s.State == Orphaned)
}

// InOrder reports whether all logs are, and all mirrors run. It is false if no log is [Following],
// because the caller may then have asked the wrong cluster.
func (s *Status) InOrder() bool {
	isAmiss := func(m MirrorStatus) bool {
		return m.Stopped || m.LagSeconds > TolerableLag.Seconds() || len(m.Problems) > 0
	}
	isProtected := func(log LogStatus) bool { return log.State == Following }
	return slices.ContainsFunc(s.Logs, isProtected) && !slices.ContainsFunc(s.Mirrors, isAmiss) &&
		!slices.ContainsFunc(s.Logs, func(log LogStatus) bool { return !log.InOrder() })
}

// From returns the mirrors and the logs of one source, which is given as in [Options.From].
func (s *Status) From(words []string) Status {
	sources := descriptions{}
	for _, m := range s.Mirrors {
		sources.add(m.SourceID, m.Source)
	}
	for _, log := range s.Logs {
		sources.add(log.SourceID, log.Home)
	}
	ids := sources.called(words)

	// The stored report of a mirror of release 0.4.0 has no id.
	isOther := func(id, description string) bool { return !slices.Contains(ids, id) && !isCalled(description, words) }
	readsAnother := func(m MirrorStatus) bool { return isOther(m.SourceID, m.Source) }
	followsAnother := func(log LogStatus) bool { return isOther(log.SourceID, log.Home) }
	return Status{
		Mirrors: slices.DeleteFunc(slices.Clone(s.Mirrors), readsAnother),
		Logs:    slices.DeleteFunc(slices.Clone(s.Logs), followsAnother),
		Hidden:  s.Hidden,
	}
}

// ReadStatus needs only the cluster that has the copies. The patterns are as in [Config.Logs].
func ReadStatus(ctx context.Context, client *btrlog.Client, patterns []string) (Status, error) {
	ctx = retry.HideCause(ctx)
	c, err := openSide(ctx, client, nil)
	if err != nil {
		return Status{}, err
	}
	logs, names, err := c.chosenWhole(ctx, patterns)
	if err != nil && !errors.Is(err, btrlog.ErrNotFound) { // a report may say why a copy is missing
		return Status{}, err
	}
	unmatched := err
	reports, err := c.readReports(ctx)
	if err != nil {
		return Status{}, err
	}
	now := time.Now()
	assessments, err := c.assess(ctx, logs, &reports)
	if err != nil {
		return Status{}, err
	}

	s := Status{Mirrors: []MirrorStatus{}, Logs: []LogStatus{}, Hidden: reports.hidden}
	for i := range reports.all {
		m := mirrorStatus(&reports.all[i], now)
		m.addTypos(&reports.all[i])
		if why := reports.all[i].Unrevoked; why != "" {
			m.Problems = append(m.Problems, why)
		}
		s.Mirrors = append(s.Mirrors, m)
	}
	for i := range assessments {
		if assessments[i].log.Role != (meta.Role{}) {
			s.Logs = append(s.Logs, assessments[i].status(c, now))
		}
	}
	isChosen := func(entry meta.MirroredLog) bool { return reports.reaches(names.has, entry.Name) }
	s.addUncopied(reports.uncopied(logs, isChosen))
	lacks, err := c.lacksOf(ctx, logs)
	if err != nil {
		return Status{}, err
	}
	s.addMissingParts(append(lacks, leftBehind(assessments)...))
	slices.SortFunc(s.Logs, func(a, b LogStatus) int { return cmp.Compare(a.Name, b.Name) })
	if len(s.Logs) > 0 {
		return s, nil
	}
	return s, unmatched
}

func mirrorStatus(r *meta.MirrorReport, now time.Time) MirrorStatus {
	return MirrorStatus{
		Name:       r.Name,
		Source:     r.Home,
		SourceID:   r.Source,
		Holder:     r.Holder,
		Patterns:   r.Given(),
		Reported:   r.Written,
		Stopped:    r.Stopped(now),
		LagSeconds: pairs.Lag(r, r.Covered, now).Seconds(),
		Copies:     r.Copies,
		LagRecords: r.Records,
	}
}

func (s *assessment) status(in *side, now time.Time) LogStatus {
	role := s.log.Role
	status := LogStatus{
		Name:       s.log.Name,
		Role:       cmp.Or(string(role.Kind), "writable"),
		State:      State(s.cause.State()),
		Home:       role.Home,
		LagRecords: s.claim.Entry.Records,
		Deleted:    role.Orphan,
		Problem:    s.problem(in),
	}
	if role.Kind != meta.Writable {
		status.SourceID = s.source()
	} else if status.Problem != "" && s.claim.Report != nil {
		status.SourceID = s.claim.Report.Source
	}
	// The note alone may be days old for an idle copy, which would look like a lag.
	if !s.covered.IsZero() && s.cause != pairs.Hidden {
		lag := pairs.Lag(s.claim.Report, s.covered, now).Seconds()
		status.LagSeconds = &lag
	}
	return status
}

// addUncopied gives a row to each log without a copy, unless another log of its name has one.
func (s *Status) addUncopied(claims []pairs.Claim) {
	shown := map[string]bool{}
	for _, log := range s.Logs {
		shown[log.Name] = true
	}
	for _, claim := range claims {
		if shown[claim.Entry.Name] {
			continue
		}
		cause := causeWithoutCopy(claim)
		s.Logs = append(s.Logs, LogStatus{
			Name:       claim.Entry.Name,
			Role:       "missing",
			State:      State(cause.State()),
			Home:       claim.Report.Home,
			SourceID:   claim.Report.Source,
			LagRecords: claim.Entry.Records,
			Problem:    cmp.Or(claim.Entry.Problem, "the mirror has not copied it yet"),
		})
	}
}

// addMissingParts gives a row to each part without a copy, unless it has one.
func (s *Status) addMissingParts(lacks []lack) {
	for _, l := range lacks {
		if !l.isPart || slices.ContainsFunc(s.Logs, func(log LogStatus) bool { return log.Name == l.name }) {
			continue
		}
		s.Logs = append(s.Logs, LogStatus{Name: l.name, Role: "missing", State: Uncopied, Home: l.of.Role.Home,
			SourceID: l.of.Role.Cluster, Problem: "it is a part of " + l.of.Name + ", and has no copy yet; " +
				"if that lasts, upgrade the mirror, and see 'btrlog log info " + l.of.Name + "' in its home"})
	}
}

func causeWithoutCopy(claim pairs.Claim) pairs.Cause {
	return pairs.Classify(&pairs.Pair{Copy: pairs.Side{Log: new(meta.LogRecord)}, Claim: claim})
}

// IsMirrored reports whether a mirror from one cluster to another is running.
func IsMirrored(ctx context.Context, from, to *btrlog.Client) (bool, error) {
	ctx = retry.HideCause(ctx)
	l, err := openLink(ctx, from, to, nil)
	if err != nil {
		return false, err
	}
	running, err := l.runningMirrors(ctx)
	return len(running) > 0, err
}

// runningMirrors returns the reports of the mirrors that work in the link's direction.
func (l *link) runningMirrors(ctx context.Context) ([]meta.MirrorReport, error) {
	reports, err := l.to.readReports(ctx)
	isOther := func(r meta.MirrorReport) bool { return r.Source != l.from.id || r.Stopped(time.Now()) }
	return slices.DeleteFunc(reports.all, isOther), err
}

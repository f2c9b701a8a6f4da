package pairs

import (
	"path"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// An idle copy looks like a forgotten one, so without the source, only a mirror can say how old a
// copy is. It claims that the source had nothing above an LSN at a time. That counts only if the
// copy has the LSN, and its note names the same source (MR18).

// TolerableLag is the lag up to which a copy is in order, and stands in for its original.
const TolerableLag = time.Minute

// overdue is the age of a report from which its mirror may be dead.
const overdue = meta.MirrorReportEvery + 2*time.Second

// Claim is what a mirror says about one log.
type Claim struct {
	Report *meta.MirrorReport // nil if no mirror says anything
	Entry  meta.MirroredLog   // zero if the report counts the log among the others
	// Covered is a time before which the source has committed nothing that the copy lacks, or zero.
	Covered time.Time
	// Hidden means that the reader may not see every report.
	Hidden bool
	// Undated means that the reader cannot tell how old the reports are.
	Undated bool
}

// Chooses reports whether any of the patterns matches a name. No pattern chooses all logs.
func Chooses(patterns []string, name string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // a bad pattern matches nothing
		return matches
	})
}

// SpeaksFor reports whether a mirror's words count for a log. A tenant can start a mirror, which
// must not vouch for the copies of others.
func SpeaksFor(mirror string, patterns []string, log string) bool {
	tenant := auth.TenantOf(mirror)
	return (tenant == "" || tenant == auth.TenantOf(log)) && Chooses(patterns, log)
}

// IsFor reports whether a report was written to the given cluster. A bucket may have been filled
// with another's objects.
func IsFor(r *meta.MirrorReport, cluster string) bool { return r.Target == "" || r.Target == cluster }

// ClaimIn returns what one report says about a log, which it must speak for.
func ClaimIn(r *meta.MirrorReport, name string) Claim {
	if entry, found := r.Find(name); found {
		return Claim{Report: r, Entry: entry, Covered: entry.Covered}
	}
	return Claim{Report: r, Covered: r.Others}
}

// BestClaim chooses among the mirrors that should follow a log. One that reports a problem wins
// over one that has stopped, and otherwise the one that knows the latest state.
func BestClaim(reports []meta.MirrorReport, log *meta.LogRecord, now time.Time) (best Claim) {
	for i := range reports {
		r := &reports[i]
		if !SpeaksFor(r.Name, r.Logs, log.Name) || log.Role.Cluster != "" && r.Source != log.Role.Cluster {
			continue
		}
		if claim := ClaimIn(r, log.Name); claim.beats(&best, now) {
			best = claim
		}
	}
	return best
}

func (c *Claim) beats(other *Claim, now time.Time) bool {
	switch {
	case other.Report == nil:
		return true
	case c.Report.Stopped(now) != other.Report.Stopped(now):
		return other.Report.Stopped(now)
	case c.cause().Flows() != other.cause().Flows():
		return other.cause().Flows()
	}
	return c.Covered.After(other.Covered)
}

func (c *Claim) cause() Cause {
	if c.Entry.Cause == "" {
		return Proved
	}
	return Cause(c.Entry.Cause)
}

// byClaim is Classify without the source.
func (p *Pair) byClaim() Cause {
	log := p.Copy.Log
	said := p.Claim.cause()
	switch {
	case log.ID == 0 && said.Flows():
		return NoCopy
	case log.Role.Kind == meta.Writable && said.Flows():
		return Unrelated
	case log.Role.Kind == meta.Writable:
		return said
	case log.Role.Kind == meta.Promoting:
		return Unfinished
	case log.Role.Kind == meta.Sealed && log.Role.Orphan:
		return HomeDeleted
	case log.Role.Kind == meta.Sealed && said.State() == Stray:
		return said
	case log.Role.Kind == meta.Sealed:
		return SealedHere
	case log.Role.Orphan && (said.Flows() || said == HomeDeleted || p.isOutdated()): // it may have rejoined since
		return p.ofOrphan()
	case p.differs() && said != GivenUp:
		return Differs
	case said == LeftBehind: // it has rejoined since
		return Unchecked
	case !said.Flows() && !p.isOutdated():
		return said
	case p.Note != nil && p.Note.Left:
		return SourceMoved
	}
	return p.byTrust()
}

// ofOrphan tells whether the copy of a deleted log will ever go.
func (p *Pair) ofOrphan() Cause {
	report := p.Claim.Report
	switch {
	case report == nil && !p.Claim.Hidden, report != nil && report.Stopped(p.Now):
		return UnattendedOrphan
	case slices.ContainsFunc(p.Copy.Log.Holds, func(h meta.Hold) bool { return !h.IsMirrored() }):
		return HeldOrphan
	}
	return Orphan
}

// byTrust judges a copy against which nothing is known.
func (p *Pair) byTrust() Cause {
	report := p.Claim.Report
	switch {
	case report == nil && p.Claim.Hidden:
		return Hidden
	case report == nil:
		return Unfollowed
	case p.Claim.Undated:
		return Undated
	case report.Stopped(p.Now):
		return Stopped
	}
	cause := p.wholeness()
	switch {
	case cause != Proved:
		return cause
	case !p.hasClaimedEnd():
		return Contradicted
	case p.claimedTime().IsZero():
		return Unchecked
	}
	return Proved
}

// isOutdated reports whether the report is older than the copy's present course.
func (p *Pair) isOutdated() bool {
	return p.Claim.Report != nil && p.Note != nil && p.Claim.Report.Written.Before(p.Note.Since)
}

func (p *Pair) hasClaimedEnd() bool {
	var claimed protocol.LSN
	if p.Note != nil && p.Note.Term == p.Copy.Log.Role.Term {
		claimed = p.Note.End
	}
	if report := p.Claim.Report; report != nil && !p.isOutdated() {
		claimed = max(claimed, report.Ends[p.Copy.Log.ID.String()])
	}
	return p.Copy.HasEnd && p.Copy.End >= claimed
}

func (p *Pair) claimedTime() time.Time {
	var covered time.Time
	if p.Note != nil && p.Note.Term == p.Copy.Log.Role.Term && p.Note.Source == p.Copy.Log.Role.Cluster {
		covered = p.Note.Covered
	}
	id := p.Claim.Entry.ID
	aboutIt := id == "" || id == p.Copy.Log.ID.String()
	isTakenUp := p.Note == nil || !p.Note.BySwitch
	if aboutIt && isTakenUp && !p.isOutdated() && p.Claim.Covered.After(covered) {
		covered = p.Claim.Covered
	}
	return covered
}

// Covered returns a time before which the source has committed nothing that the copy lacks. It is
// zero if no such claim can be believed. With proved false, the time rests on a copy that nobody
// has compared with its original.
func (p *Pair) Covered() (_ time.Time, proved bool) {
	log := p.Copy.Log
	whole := log.Role.Kind == meta.Copy && log.Role.Broken == "" && !log.Role.Orphan && !p.differs()
	said := p.Claim.cause()
	// While a command moves the log, or after its home has moved on, the last claim still holds.
	contested := !said.Flows() && said != Unfinished && said != SourceMoved && !p.isOutdated()
	if !whole || contested || p.Claim.Undated || !p.hasClaimedEnd() {
		return time.Time{}, false
	}
	report := p.Claim.Report
	if report != nil && report.Target == "" {
		return p.Claim.Covered, false
	}
	if p.Note == nil || p.Note.Source != log.Role.Cluster || p.Note.Term != log.Role.Term {
		return time.Time{}, false
	}
	return p.claimedTime(), p.wholeness() == Proved
}

// Lag returns the age of a time that a report gives. That is as of the report, unless the next one
// is overdue: an operator may be about to promote. The report may be nil.
func Lag(r *meta.MirrorReport, covered, now time.Time) time.Duration {
	if r == nil || now.Sub(r.Written) > overdue {
		return max(now.Sub(covered), 0)
	}
	return r.LagOf(covered, now)
}

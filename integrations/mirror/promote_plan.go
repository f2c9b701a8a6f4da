package mirror

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// promotion finds out what [Promote] is to do. It changes nothing.
type promotion struct {
	side    *side
	options *Options
	reports reportSet
	// set has the chosen logs and those that belong with them. It is nil if all are chosen.
	set     []*member
	source  string // the id of the former home, or "" for any
	notices []string
	toSeal  []sealing        // see promote_rest.go
	working map[string]error // see askHomes
}

// plan returns the logs that are to be writable afterwards.
func (p *promotion) plan(ctx context.Context) (taken []assessment, err error) {
	logs, err := p.choose(ctx)
	if err != nil {
		return nil, err
	}

	if p.reports, err = p.side.readReports(ctx); err != nil {
		return nil, err
	}
	isLocal := func(log meta.Log) bool { return log.Record.Role == meta.Role{} }
	withRoles := slices.DeleteFunc(slices.Clone(logs), isLocal)
	assessments, err := p.side.assess(ctx, withRoles, &p.reports)
	if err != nil {
		return nil, err
	}
	if err := p.chooseSource(assessments); err != nil {
		return nil, err
	}

	p.working = p.askHomes(ctx, assessments)
	now := time.Now()
	var plan []Planned
	foreign := map[string][]string{} // the logs of other sources, by their descriptions
	for _, s := range assessments {
		if !p.isOfSource(&s) {
			if role := s.log.Role; role.Kind != meta.Writable {
				foreign[role.Home] = append(foreign[role.Home], s.log.Name)
			}
			continue
		}
		row := p.planLog(ctx, &s, now)
		plan = append(plan, row)
		if row.Action == ActionPromote || row.Action == ActionNone {
			taken = append(taken, s)
		}
	}

	rest, err := p.unsealedRest(ctx, taken)
	if err != nil {
		return nil, err
	}
	for _, s := range rest {
		plan = slices.DeleteFunc(plan, func(row Planned) bool { return row.Log == s.log.Name })
		taken = slices.DeleteFunc(taken, func(other assessment) bool { return other.log.Name == s.log.Name })
		plan = append(plan, p.planLog(ctx, &s, now))
		taken = append(taken, s)
	}

	for _, claim := range p.reports.uncopied(logs, p.wants) {
		if p.source == "" || claim.Report.Source == p.source {
			plan = append(plan, p.planMissing(claim, now))
		}
	}
	plan = p.planLacks(ctx, plan, logs, assessments, now)
	p.noteForeign(foreign)
	p.noteUnseen()
	return taken, p.options.announce(plan, p.notices...)
}

func (p *promotion) isOfSource(s *assessment) bool {
	return p.source == "" || s.source() == p.source || s.source() == ""
}

// choose returns the chosen logs, and those in this cluster that belong with them.
func (p *promotion) choose(ctx context.Context) ([]meta.Log, error) {
	names := choice(p.options.Logs)
	logs, err := p.side.chosen(ctx, names)
	if err != nil || len(names) == 0 {
		return logs, err
	}
	all, err := p.side.members(ctx, func(role meta.Role) bool { return role != meta.Role{} })
	if err != nil { // in a disaster, a stranger's damaged log must not keep these from their writers
		p.notices = append(p.notices, "Logs that belong with the chosen ones may be left out: "+err.Error())
	}
	p.set = setsOf(all, names.has)
	for _, m := range p.set {
		if names.has(m.info.Name) {
			continue
		}
		log, err := p.side.load(ctx, m.info.Name)
		if err != nil {
			return nil, err
		}
		if log.Record.ID != 0 {
			logs = append(logs, log)
		}
	}
	return logs, nil
}

// wants reports whether a log that has no copy would have been promoted.
func (p *promotion) wants(entry meta.MirroredLog) bool {
	id, _ := strconv.ParseUint(entry.ID, 16, 64) // a report of release 0.4.0 has none
	info := btrlog.LogInfo{Name: entry.Name, ID: btrlog.LogID(id)}
	isChosen := func(name string) bool {
		return choice(p.options.Logs).has(name) ||
			slices.ContainsFunc(p.set, func(m *member) bool { return m.info.Name == name })
	}
	return p.reports.reaches(isChosen, entry.Name) ||
		slices.ContainsFunc(p.set, func(m *member) bool { return m.refersTo(&member{info: info}) })
}

// planLacks adds what the promoted logs declare, and neither this cluster nor a report has.
func (p *promotion) planLacks(
	ctx context.Context, plan []Planned, logs []meta.Log, assessments []assessment, now time.Time,
) []Planned {
	rows := map[string]bool{}
	for _, row := range plan {
		rows[row.Log] = true
	}
	lacks, err := p.side.lacksOf(ctx, logs)
	if err != nil { // as in choose
		p.notices = append(p.notices, "Further logs may be missing: "+err.Error())
	}
	for _, l := range append(lacks, leftBehind(assessments)...) {
		switch {
		case rows[l.name] || !rows[l.of.Name]:
		case l.isPart:
			row := p.planMissing(pairs.Claim{Entry: meta.MirroredLog{Name: l.name}}, now)
			row.Problem = "it is a part of " + l.of.Name + " and has no copy in this cluster, so that may not open"
			plan = append(plan, row)
		default: // it may have been deleted on purpose
			p.notices = append(p.notices, fmt.Sprintf("Log %s needs %s, which has no copy here.", l.of.Name, l.name))
		}
	}
	return plan
}

// chooseSource keeps a promotion from the logs of a second home, which may be well.
func (p *promotion) chooseSource(assessments []assessment) error {
	sources := descriptions{}
	allNamed := true
	for _, s := range assessments {
		if role := s.log.Role; role.Cluster != "" && !role.Orphan {
			sources.add(role.Cluster, role.Home)
			allNamed = allNamed && slices.Contains(p.options.Logs, s.log.Name)
		}
	}
	// The reports count too. Otherwise a repeated command would find only the other source's
	// copies.
	if len(p.options.Logs) == 0 || len(p.options.From) > 0 {
		allNamed = false
		for _, r := range p.reports.all {
			sources.add(r.Source, r.Home)
		}
	}

	named := sources.called(p.options.From)
	var newest []string
	for _, all := range sources {
		newest = append(newest, all[len(all)-1]) // the reports have come last
	}
	slices.Sort(newest)
	known := strings.Join(newest, "; ")
	switch {
	case len(named) == 1:
		p.source = named[0]
	case len(named) > 1:
		return stuckf("several sources are called %s; name one by its id: %s", p.options.From[0], known)
	case len(p.options.From) > 0 && len(sources) == 0:
		return stuckf("this cluster has no copy from %s, or from any other cluster", p.options.From[0])
	case len(p.options.From) > 0:
		return stuckf("no source is called %s; these are known, and an id is enough: %s", p.options.From[0], known)
	case len(sources) > 1 && !allNamed:
		return stuckf("this cluster has several sources, so name the lost one with --from: %s", known)
	}
	return nil
}

func (p *promotion) planLog(ctx context.Context, s *assessment, now time.Time) Planned {
	role := s.log.Role
	row := planned(s.log.Name, s.cause, ActionPromote)
	switch {
	case role.Kind == meta.Writable:
		row.Action = ActionNone
		return row
	case role.Orphan && !slices.Contains(p.options.Logs, s.log.Name):
		row.State = Orphaned
		row.Action = ActionLeave
		row.Problem = "this is the copy of a deleted log; give its very name to promote it"
		return row
	case role.Kind == meta.Promoting:
		row.Loss = "what the earlier command has accepted"
	default:
		_, warning := s.completeness()
		p.limitLoss(&row, s.covered, warning, now)
	}
	if refusal := p.working[s.log.Name]; refusal != nil {
		row.refuse(refusal)
	}
	if err := p.side.checkRights(ctx, s.log.Name, changesHome); err != nil {
		row.refuse(err)
	}
	return row
}

func (p *promotion) planMissing(claim pairs.Claim, now time.Time) Planned {
	row := planned(claim.Entry.Name, causeWithoutCopy(claim), ActionLeave)
	row.Problem = "it has no copy in this cluster, so its program must create it again"
	covered := claim.Covered
	if !pairs.Cause(claim.Entry.Cause).Flows() && claim.Entry.Problem != "" || p.reports.undated {
		covered = time.Time{}
	}
	p.limitLoss(&row, covered, "", now)
	row.Loss = "the whole log"
	return row
}

// limitLoss notes what a log may lose, and refuses it if that is more than the caller allows.
func (p *promotion) limitLoss(row *Planned, covered time.Time, warning string, now time.Time) {
	loss := max(now.Sub(covered), 0)
	switch {
	case warning != "":
		row.Loss = "unknown: " + warning
	case covered.IsZero():
		row.Loss = "unknown: no mirror vouches for it"
	default:
		seconds := loss.Seconds()
		row.LossSeconds = &seconds
		row.Loss = fmt.Sprintf("what was committed in the last %v", loss.Round(100*time.Millisecond))
	}

	switch limit := p.options.MaxLoss; {
	case limit == 0:
	case row.LossSeconds == nil:
		row.refuse(stuckf("its loss is unknown, so it may be above the limit of %v", limit))
	case loss > limit:
		row.refuse(stuckf("it may lose the commits of %v, and the limit is %v", loss.Round(time.Millisecond), limit))
	}
}

// noteForeign names the copies that are left to other sources. A region that was rebuilt is such a
// source, although its operator may still call it by the lost cluster's name.
func (p *promotion) noteForeign(logs map[string][]string) {
	for _, home := range slices.Sorted(maps.Keys(logs)) {
		p.notices = append(p.notices, fmt.Sprintf("These logs stay read-only, because their source is %s: %s.",
			home, someOf(logs[home])))
	}
}

// noteUnseen says which logs the plan cannot know of.
func (p *promotion) noteUnseen() {
	if len(p.options.Logs) > 0 {
		return
	}
	for _, r := range p.reports.all {
		switch {
		case p.source != "" && r.Source != p.source:
		case len(r.Logs) > 0:
			p.notices = append(p.notices, fmt.Sprintf("Mirror %s copies only these logs: %s.", r.Name, someOf(r.Logs)))
		case r.Others.IsZero():
			p.notices = append(p.notices, fmt.Sprintf("Mirror %s has not seen all logs of its source, so some may "+
				"be missing from this list.", r.Name))
		default:
			p.notices = append(p.notices, fmt.Sprintf("A log that was first written after %s may be missing from "+
				"this list.", r.Others.UTC().Format(time.RFC3339)))
		}
	}
}

// completeness returns up to when a copy is known to be complete, and a warning if it may lack
// more.
func (s *assessment) completeness() (covered time.Time, warning string) {
	role := s.log.Role
	switch {
	case role.Kind == meta.Sealed:
		return covered, "it was sealed here; if the other cluster has opened it, it lacks all that was written there"
	case role.Intact != 0:
		return covered, "it had lost its place, so it ends where that happened"
	case role.Broken == meta.Seeding && s.claim.Entry.Cause == string(pairs.NoGeneration):
		return covered, "it lacks its original's generation, so it admits a replaced owner; end all such owners"
	case role.Broken != "":
		advice := pairs.OfBreakage(role.Broken).Advice(pairs.Places{Kind: s.log.Mark.Kind})
		return covered, "it may be unusable: " + advice
	case role.Orphan:
		return covered, "its original was deleted"
	case s.cause.State() == pairs.Diverged:
		return covered, "it has records that its original has lost or given up, and lacks all later ones"
	case s.cause == pairs.Contradicted:
		return covered, "it lacks records that its mirror has reported"
	case s.cause == pairs.SourceMoved:
		return s.covered, "it has not followed its home to another cluster, and lacks all that was written there"
	case !s.covered.IsZero() && !s.proved:
		return s.covered, "nobody has compared all of it with its original"
	}
	return s.covered, ""
}

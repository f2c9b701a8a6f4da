package mirror

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// plan looks at the logs of both sides, and changes nothing. It returns the forecast for each log
// that the second has, and whose home is the first or has deleted it there.
func (r *rejoiner) plan(ctx context.Context) ([]Rejoined, error) {
	l := r.link
	names := choice(r.options.Logs)
	if err := names.check(); err != nil {
		return nil, err
	}
	all, err := l.members(ctx)
	if err != nil {
		return nil, err
	}
	members := setsOf(all, names.has)
	var chosen []string
	for _, m := range members {
		chosen = append(chosen, m.info.Name)
	}
	slices.Sort(chosen)
	chosen = slices.Compact(chosen)
	if err := names.unmatched(chosen, l.from); err != nil {
		return nil, err
	}

	r.options.step("comparing %s", countLogs(len(chosen)))
	plan := make([]Planned, len(chosen))
	done := make([]Rejoined, len(chosen))
	err = each(ctx, chosen, logsAtOnce, func(ctx context.Context, i int) error {
		return about(chosen[i], despiteRaces(ctx, func() (err error) {
			plan[i], done[i], err = r.planLog(ctx, chosen[i])
			return err
		}))
	})
	if err != nil {
		return nil, err
	}
	done = slices.DeleteFunc(done, func(log Rejoined) bool { return log.Log == "" })
	r.nameSharers(members, chosen, plan, done)
	return done, r.options.announce(plan)
}

// planLog returns the zero Rejoined for a log that the rejoin does not touch, and the zero Planned
// for one that is not worth a word.
func (r *rejoiner) planLog(ctx context.Context, name string) (Planned, Rejoined, error) {
	l := r.link
	v, err := l.view(ctx, name)
	if err != nil {
		return Planned{}, Rejoined{}, err
	}
	cause, _, err := l.examine(ctx, v)
	if err != nil {
		return Planned{}, Rejoined{}, err
	}
	if l.isDeletedAtSource(v) {
		return r.planDeleted(ctx, cause, v)
	}
	home, former := &v.original.Record, &v.replica.Record
	if home.ID != former.ID || home.Role.Kind != meta.Writable || home.ID == 0 {
		return r.planWithout(name, cause, v), Rejoined{}, nil
	}

	p := planned(name, cause, ActionRejoin)
	if err := r.admit(cause, v); err != nil {
		p.refuse(err)
		return p, Rejoined{}, nil
	}
	if err := l.checkRights(ctx, name, btrlog.RightRead, changesHome); err != nil {
		p.refuse(err)
		return p, Rejoined{}, nil
	}
	done := Rejoined{Log: name, Already: hasRejoined(cause, v)}
	if done.Already {
		p.Action = ActionNone
		return p, done, nil
	}
	if err := r.forecast(ctx, cause, v, &done); err != nil {
		return p, done, err
	}
	if done.From != 0 || former.Role.Kind != meta.Copy {
		err = r.forecastObjects(ctx, former, &done)
	}

	var trimmed string
	if former.Role.Kind != meta.Copy && former.TrimBefore > home.Role.Shared+1 && former.TrimBefore <= home.Role.Next {
		trimmed = fmt.Sprintf("LSNs %d to %d are trimmed there, so only that side's objects can have their data",
			home.Role.Shared+1, former.TrimBefore-1)
	}
	r.describeLoss(&p, &done, trimmed)
	return p, done, err
}

// planDeleted is planLog for the former home of a deleted log.
func (r *rejoiner) planDeleted(ctx context.Context, cause pairs.Cause, v *view) (Planned, Rejoined, error) {
	former := &v.replica.Record
	p := planned(former.Name, cause, ActionRejoin)
	if err := r.link.checkRights(ctx, former.Name, btrlog.RightRead, changesHome); err != nil {
		p.refuse(err)
		return p, Rejoined{}, nil
	}
	_, end, err := r.link.to.endOf(ctx, former)
	if err != nil {
		return p, Rejoined{}, err
	}

	done := Rejoined{Log: former.Name, Deleted: true}
	if from := pairs.SurplusOfDeleted(v.sourceDeletion, former, end); from != 0 {
		done.From = btrlog.LSN(from)
		done.To = btrlog.LSN(end)
	}
	if done.From != 0 || mayHaveTrimmedSurplus(v.sourceDeletion, former) {
		err = r.forecastObjects(ctx, former, &done)
	}
	r.describeLoss(&p, &done, "its home has deleted it, so the mirror deletes it after the delay")
	return p, done, err
}

// describeLoss says what a forecast has found, after a first remark that may be empty.
func (r *rejoiner) describeLoss(p *Planned, done *Rejoined, remark string) {
	parts := []string{remark}
	switch {
	case done.Objects > 0 && r.options.SaveObjects != nil:
		parts = append(parts, describeObjects(done)+" are saved")
	case done.Objects > 0:
		p.refuse(errUnsaved(done))
	}
	if done.From != 0 {
		parts = append(parts, fmt.Sprintf("LSNs %d to %d leave the log, and are saved", done.From, done.To))
	}
	p.From = done.From
	p.To = done.To
	p.Loss = strings.TrimPrefix(strings.Join(parts, "; "), "; ")
}

func (r *rejoiner) forecastObjects(ctx context.Context, former *meta.LogRecord, done *Rejoined) error {
	objects, err := r.link.surplusObjects(ctx, former)
	r.noteObjects(objects, done)
	return err
}

func (r *rejoiner) forecast(ctx context.Context, cause pairs.Cause, v *view, done *Rejoined) error {
	former := &v.replica.Record
	least, end, err := r.link.to.endOf(ctx, former)
	if err != nil {
		return err
	}
	if isRival(cause) { // as the seal will leave it
		former.Role.Kind = meta.Sealed
	}
	lost, found := pairs.Surplus(&v.original.Record, former, end)
	if !found { // only committed records can be compared
		lost, found, err = r.surplusOf(ctx, v, least)
	}
	if found {
		done.note(former, lost, end)
	}
	return err
}

// planWithout describes a log that the two sides do not share, or whose home is not the first.
func (r *rejoiner) planWithout(name string, cause pairs.Cause, v *view) Planned {
	home, former := &v.original.Record, &v.replica.Record
	p := planned(name, cause, ActionLeave)
	switch {
	case cause == pairs.NoCopy, cause == pairs.Orphan:
		p.Action = ActionNone // a mirror does the rest
	case cause == pairs.NameTaken:
		p.Problem = fmt.Sprintf("each cluster has its own log of that name; rename the one in the former home, %s, "+
			"with 'btrlog log copy %s NEW --delete-source --context THAT-CLUSTER'", r.link.to.home, name)
		p.Blocks = true
	case cause == pairs.DeletedElsewhere:
		p.Problem = "the second cluster has deleted it as its newer home, so rejoin with the two sides swapped"
		p.Blocks = true
	case cause == pairs.HomeDeleted:
		p.Problem = "it is sealed for a move, and the first cluster has deleted what it had; 'btrlog mirror promote' " +
			"takes it back, and 'btrlog log delete --despite role' deletes it"
	case cause != pairs.Unrelated:
		p.Problem = r.link.advice(cause, v)
	case former.ID == home.ID && home.Role.Kind == meta.Sealed:
		p.State = Moving
		p.Problem = "its home is the second cluster, so it needs a rejoin with the two sides swapped"
		p.Blocks = true
	case former.ID != 0 && former.ID != home.ID && former.Role.Kind == meta.Writable:
		p.State = Uncopied
		p.Problem = "only the former home has it, and it stays writable there; 'btrlog mirror switch' moves it"
	default:
		return Planned{}
	}
	return p
}

// nameSharers adds the logs that stay writable in the former home, and refer to a log that is to
// be a copy there. The plan has an entry for each of the names, which are sorted.
func (r *rejoiner) nameSharers(members []*member, names []string, plan []Planned, done []Rejoined) {
	rejoins := map[string]bool{}
	for _, log := range done {
		rejoins[log.Log] = true
	}
	for _, m := range members {
		if m.side != r.link.to || m.need == nil || m.role.Kind != meta.Writable || rejoins[m.info.Name] {
			continue
		}
		shared := slices.IndexFunc(members, func(other *member) bool {
			return other.side == m.side && rejoins[other.info.Name] && m.needs(other)
		})
		i, _ := slices.BinarySearch(names, m.info.Name)
		if shared < 0 || plan[i].Action == ActionRefuse {
			continue
		}
		plan[i] = planned(m.info.Name, pairs.SharedThere, ActionLeave)
		plan[i].Blocks = true
		plan[i].Problem = fmt.Sprintf("it stays writable in the former home, and refers to log %s, whose copy there "+
			"cannot be whole beside it; in the former home, replace it with 'btrlog log copy %s NEW --delete-source'",
			members[shared].info.Name, m.info.Name)
	}
}

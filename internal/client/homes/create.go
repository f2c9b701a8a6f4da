package homes

import (
	"context"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// This file decides whether a new log may be created, and where (rule 3). Two logs of one name in
// two clusters can never be joined again.

const (
	createOp = "create"
	// mirrorsKind marks a mirror's own log, which is writable in the cluster of the copies.
	mirrorsKind = "mirror"

	notWhileSilent = "no cluster that answers has it, and a silent one may; " +
		"wait for that cluster, or promote its copies if it is lost"
)

func isAtHome(r *meta.LogRecord) bool {
	return r.Role.Kind == meta.Writable && r.Mark.Kind != mirrorsKind
}

// wasPromoted tells a promotion from a switch by the LSNs that it has skipped.
func wasPromoted(r *meta.LogRecord) bool {
	return r.Role.Kind == meta.Writable && r.Role.Term > 0 && r.Role.Next > r.Role.Shared+1
}

// placeNew returns the cluster for a log that none of the answering clusters has.
func (s *Set) placeNew(ctx context.Context, name string, all answers) (*member, error) {
	if len(all.silences()) > 0 {
		return s.placeDespiteSilence(ctx, name, all)
	}
	latest := s.latestHome()
	if latest != nil {
		sibling, _, err := s.search(ctx, latest.log)
		if sibling != nil {
			return sibling.member, nil
		}
		// While that log moves, the new one would be left behind.
		if err != nil && failure.IsUnavailable(err) {
			return nil, failure.Wrap(findOp, name, err)
		}
	}

	// A cluster with a leftover of the name comes last, because it can neither create the log nor
	// tell that it is gone.
	hasLeftover := func(a answer) bool { return a.record != nil }
	isFree := func(a answer) bool { return a.record == nil }
	candidates := slices.Concat(
		slices.DeleteFunc(slices.Clone(all), hasLeftover), slices.DeleteFunc(slices.Clone(all), isFree))
	for _, a := range candidates {
		found, err := a.member.sample(ctx, func(r *meta.LogRecord) bool { return isAtHome(r) && r.Name != name })
		if err != nil {
			return nil, failure.Wrap(findOp, name, err)
		}
		if found != nil {
			return a.member, nil
		}
	}
	return candidates[0].member, nil
}

// placeDespiteSilence returns the first cluster that has replaced the silent one.
func (s *Set) placeDespiteSilence(ctx context.Context, name string, all answers) (*member, error) {
	for _, a := range all {
		if a.silence == nil && a.member.replacesSilent(ctx, all) {
			return a.member, nil
		}
	}
	return nil, unheard(findOp, name, all.silences(), notWhileSilent)
}

// replacesSilent reports whether the cluster was promoted over the silent one. A role does not name
// the former home, so a promotion can account for only one silent cluster.
func (m *member) replacesSilent(ctx context.Context, all answers) bool {
	if len(all.silences()) != 1 {
		return false
	}
	promoted, _ := m.sample(ctx, wasPromoted) // a doubt counts as no
	return promoted != nil
}

// AdmitCreate returns nil if the place's own cluster may decide on a new log's creation.
func (p *Place) AdmitCreate(ctx context.Context, name string) error {
	if meta.CheckName(name) != nil {
		return nil // the cluster refuses it
	}
	all := askAll(ctx, p.set.members, name)
	all.askAboutRivals(ctx, name)
	err := p.set.interruption(ctx, name)
	if err != nil {
		return err
	}
	here := all[p.member.index]
	if here.record != nil {
		return nil // the cluster refuses it
	}
	if here.silence != nil {
		return unheard(createOp, name, []error{here.silence}, "its cluster is silent")
	}
	holders := all.holders()
	if len(holders) > 0 {
		cause := fmt.Errorf("cluster %s has a log of that name", holders[0].member.Name)
		return &failure.Error{Kind: failure.ErrExists, Op: createOp, Log: name, Err: cause}
	}
	return p.admitBeside(ctx, name, all)
}

// admitBeside looks at the log for which the place was found.
func (p *Place) admitBeside(ctx context.Context, name string, all answers) error {
	sibling := askAll(ctx, []*member{p.member}, p.log)[0]
	silences := all.silences()
	switch {
	case sibling.silence != nil:
		return unheard(createOp, name, []error{sibling.silence}, "its cluster is silent")
	case sibling.record != nil && !sibling.isWritable():
		moved := sibling.record.Role.ReadOnly()
		return failure.Invalid(createOp, name, "it belongs beside log %s, but %w", p.log, moved)
	case len(silences) == 0:
		return nil
	case len(silences) == 1 && sibling.record != nil && wasPromoted(sibling.record):
		return nil
	case p.member.replacesSilent(ctx, all):
		return nil
	}
	return unheard(createOp, name, silences, notWhileSilent)
}

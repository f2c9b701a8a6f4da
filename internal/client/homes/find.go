package homes

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// ErrLeftover is the cause of an ErrNotFound for a name that cannot be used again yet.
var ErrLeftover = errors.New("a leftover keeps its name")

// Find returns the home of a log. If no cluster has the log, it returns where to create it.
// That is never a cluster with a leftover of that name, which calls would take for the log. If only
// such a cluster may create it, Find returns ErrNotFound.
func (s *Set) Find(ctx context.Context, name string) (*Place, error) {
	home, all, err := s.search(ctx, name)
	if err != nil {
		return nil, err
	}
	if home != nil {
		return home, nil
	}
	m, err := s.placeNew(ctx, name, all)
	if err != nil {
		return nil, err
	}
	if all[m.index].record != nil {
		cause := fmt.Errorf("it was deleted, and %w in cluster %s; to read or delete that, select that cluster alone",
			ErrLeftover, m.Name)
		return nil, &failure.Error{Kind: failure.ErrNotFound, Op: findOp, Log: name, Err: cause}
	}
	return s.placeAt(m, name, version{}), nil
}

// search asks all clusters. The home is nil if none of those that answer has the log.
func (s *Set) search(ctx context.Context, name string) (home *Place, _ answers, _ error) {
	err := meta.CheckName(name)
	if err != nil {
		return nil, nil, failure.Invalid(findOp, name, "%w", err)
	}
	all := askAll(ctx, s.members, name)
	all.askAboutRivals(ctx, name)
	// An interrupted search has not waited its time, so it may have missed a higher term.
	err = s.interruption(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	chosen, err := all.choose(name, s.note(name, all))
	if chosen == nil {
		return nil, all, err
	}
	home = s.placeAt(chosen.member, name, versionOf(chosen.record))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest = home
	return home, all, nil
}

func (s *Set) interruption(ctx context.Context, name string) error {
	switch {
	case s.ctx.Err() != nil:
		return failure.Closed(findOp, name)
	case ctx.Err() != nil:
		return failure.Waited(findOp, name, ctx, "waiting for the clusters")
	}
	return nil
}

// note remembers the highest term of a log or of its deletion, and returns it.
func (s *Set) note(name string, all answers) version {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.moved[name]
	if len(all) == len(s.members) && len(all.silences()) == 0 {
		known = version{}
	}
	for _, a := range all.holders() {
		if a.record.Role.Term > known.term {
			known = versionOf(a.record)
		}
	}
	for _, a := range all {
		for _, deletion := range a.deletions {
			if deletion.term > known.term && (known.term == 0 || deletion.id == known.id) {
				known = deletion
			}
		}
	}
	delete(s.moved, name)
	if known.term > 0 {
		s.moved[name] = known
	}
	return known
}

func (s *Set) placeAt(m *member, name string, v version) *Place {
	return &Place{Client: m.client.Load(), set: s, member: m, log: name, version: v}
}

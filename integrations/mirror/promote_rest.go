package mirror

import (
	"context"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// A link can fail when only a part of a set is sealed. If a promotion took back only that part, it
// would outrank the other cluster, and the rest would not. The set would then have two homes. So
// the rest is sealed first, and is taken back with it.

// unsealedRest returns the writable logs that belong with the sealed ones among the taken. Each has
// the role that its seal will give it.
func (p *promotion) unsealedRest(ctx context.Context, taken []assessment) (rest []assessment, _ error) {
	sealed := map[string]meta.Role{}
	for _, s := range taken {
		if s.log.Role.Kind == meta.Sealed {
			sealed[s.log.Name] = s.log.Role
		}
	}
	if len(sealed) == 0 {
		return nil, nil
	}
	all, err := p.side.members(ctx, anyRole)
	if err != nil { // as in choose
		p.notices = append(p.notices, "Logs that belong with the sealed ones may be left out: "+err.Error())
	}

	for first, away := range sealed {
		for _, m := range setsOf(all, func(name string) bool { return name == first }) {
			delete(sealed, m.info.Name) // its set is this one
			if m.role.Kind != meta.Writable {
				continue
			}
			log, err := p.side.load(ctx, m.info.Name)
			if err != nil {
				return nil, err
			}
			// A log with a later term was taken back by an earlier attempt.
			if role := log.Record.Role; log.Record.ID != 0 && role.Kind == meta.Writable && role.Term < away.Term {
				p.toSeal = append(p.toSeal, sealing{log: log.Record, role: sealedLike(away, role)})
				log.Record.Role = sealedLike(away, role)
				rest = append(rest, assessment{log: &log.Record, cause: causeAmong(taken, first)})
			}
		}
	}
	return rest, nil
}

func causeAmong(all []assessment, name string) pairs.Cause {
	return all[slices.IndexFunc(all, func(s assessment) bool { return s.log.Name == name })].cause
}

// sealing is a log as the plan has seen it, and its next role.
type sealing struct {
	log  meta.LogRecord
	role meta.Role
}

func sealedLike(away, role meta.Role) meta.Role {
	role.Kind = meta.Sealed
	role.Term++
	role.Cluster = away.Cluster
	role.Home = away.Home
	return role
}

// sealRest comes before the first promotion, so that a repeated command finds the whole set.
func (p *promotion) sealRest(ctx context.Context) error {
	return each(ctx, p.toSeal, logsAtOnce, func(ctx context.Context, i int) error {
		s := &p.toSeal[i]
		_, err := p.side.setRole(ctx, &s.log, s.role)
		return about(s.log.Name, err)
	})
}

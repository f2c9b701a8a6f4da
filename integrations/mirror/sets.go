package mirror

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

// Logs that refer to each other form a set, which must have one home. Sets follow from both
// clusters' lists, the logs' declarations and own.Format.Needs, so they include a fork that was
// made during a cut.

// member is what a set must know about a log. It is immutable.
type member struct {
	side    *side
	version meta.Version
	info    btrlog.LogInfo // as own.Need.Match gets it; the ID is zero for a tombstone
	role    meta.Role
	need    *own.Need // nil if it refers to no log, or was not asked
	asked   bool
	// declared has the needs of its declaration, and its whole if it is a part.
	declared []meta.Ref
}

// refersTo reports whether the two logs must have the same home for this one's sake.
func (m *member) refersTo(other *member) bool {
	isMeant := func(ref meta.Ref) bool { return ref.Matches(other.info.Name, protocol.LogID(other.info.ID)) }
	return m.needs(other) || slices.ContainsFunc(m.declared, isMeant)
}

func (m *member) needs(other *member) bool { return refersTo(m.info.Name, m.need, other.info) }

// refersTo reports whether the named log, which has the given need, refers to another.
func refersTo(name string, need *own.Need, other btrlog.LogInfo) bool {
	return need != nil && other.Name != name && strings.HasPrefix(other.Name, need.Prefix) && need.Match(other)
}

// memberCache remembers the logs of one cluster, so that one listing brings it up to date.
type memberCache struct {
	turn    slots // guards the rest, across requests
	members map[string]*member
	began   time.Time // of the last listing
}

// members returns the cluster's logs as of a time after the call. It asks only the wanted ones for
// their needs. Calls that wait for each other share a listing.
func (c *side) members(ctx context.Context, wanted func(meta.Role) bool) ([]*member, error) {
	called := time.Now()
	if err := c.cache.turn.take(ctx); err != nil {
		return nil, err
	}
	defer c.cache.turn.give()

	if !c.cache.began.After(called) {
		if err := c.relist(ctx); err != nil {
			return nil, err
		}
	}

	all := slices.Collect(maps.Values(c.cache.members))
	all = slices.DeleteFunc(all, func(m *member) bool { return m.info.ID == 0 || m.info.Mark.Kind == Kind })
	slices.SortFunc(all, func(a, b *member) int { return strings.Compare(a.info.Name, b.info.Name) })
	err := each(ctx, all, logsAtOnce, func(ctx context.Context, i int) (err error) {
		if !all[i].asked && wanted(all[i].role) {
			all[i], err = c.withNeed(ctx, all[i])
		}
		return err
	})
	for _, m := range all {
		c.cache.members[m.info.Name] = m
	}
	return all, err
}

func (c *side) relist(ctx context.Context) error {
	began := time.Now()
	members := map[string]*member{}
	var changed []*member
	for listed, err := range c.list(ctx, "") {
		if err != nil {
			return err
		}
		m := c.cache.members[listed.Name]
		if m == nil || m.version != listed.Version || listed.Version == 0 {
			m = &member{side: c, version: listed.Version, info: btrlog.LogInfo{Name: listed.Name}}
			changed = append(changed, m)
		}
		members[listed.Name] = m
	}

	records := make([]*meta.LogRecord, len(changed))
	err := each(ctx, changed, logsAtOnce, func(ctx context.Context, i int) error {
		m := changed[i]
		log, err := c.load(ctx, m.info.Name)
		if meta.Unusable(err) { // no program can use that log either
			m.version = 0
			return nil
		}
		m.info = summarize(&log.Record).info(m.info.Name)
		m.role = log.Record.Role
		m.declared = log.Record.Declared.Needs
		records[i] = &log.Record
		return err
	})

	if err == nil {
		err = each(ctx, changed, logsAtOnce, func(ctx context.Context, i int) error {
			return c.findWhole(ctx, changed[i], records[i])
		})
	}

	// The cache changes only if all was read. A member that has its version but not its record
	// would never be read again.
	if err == nil {
		c.cache.members = members
		c.cache.began = began
	}
	return err
}

// findWhole ties a new member to its whole. The record is nil if it is unusable.
func (c *side) findWhole(ctx context.Context, m *member, log *meta.LogRecord) error {
	if log == nil || log.ID == 0 {
		return nil
	}
	whole, err := limited(ctx, func(ctx context.Context) (*meta.LogRecord, error) {
		return c.catalog.WholeOf(ctx, log)
	})
	switch {
	case meta.Unusable(err):
		m.version = 0
	case err != nil:
		return err
	case whole != nil && whole.ID != log.ID:
		m.declared = append(m.declared, whole.Ref())
	case whole == nil && log.Declared.Whole != meta.Ref{}: // its whole may yet list it
		m.version = 0
	}
	return nil
}

// withNeed returns a copy of a member that has its need. After an error, it returns the member.
func (c *side) withNeed(ctx context.Context, m *member) (*member, error) {
	asked := *m
	asked.asked = true
	if len(c.formats) == 0 {
		return &asked, nil
	}
	reader, err := c.client.OpenReader(ctx, m.info.Name)
	if err == nil {
		asked.need, err = c.needOf(ctx, reader)
	}
	if err != nil && !isGone(err) {
		return m, about(m.info.Name, err)
	}
	return &asked, nil
}

// needOf returns the logs to which the records of a log refer, or nil.
func (c *side) needOf(ctx context.Context, reader *btrlog.Reader) (*own.Need, error) {
	site := own.Site{Client: c.client, Info: reader.Info(), Reader: reader}
	for _, format := range c.formats {
		if format.Needs == nil {
			continue
		}
		if need, err := format.Needs(ctx, site); need != nil || err != nil {
			return need, err
		}
	}
	return nil, nil
}

func anyRole(meta.Role) bool { return true }

// members returns the logs of both clusters.
func (l *link) members(ctx context.Context) ([]*member, error) {
	here, err := l.from.members(ctx, anyRole)
	if err != nil {
		return nil, err
	}
	there, err := l.to.members(ctx, anyRole)
	return append(here, there...), err
}

// setsOf returns the chosen logs and all that belong with them, in the order of the given list. It
// joins logs that have one id, and follows their needs in both directions.
func setsOf(all []*member, chosen func(name string) bool) []*member {
	byID := map[btrlog.LogID][]*member{}
	var needy, queue []*member
	joined := map[*member]bool{}
	join := func(m *member) {
		if !joined[m] {
			joined[m] = true
			queue = append(queue, m)
		}
	}
	for _, m := range all {
		byID[m.info.ID] = append(byID[m.info.ID], m)
		if m.need != nil || len(m.declared) > 0 {
			needy = append(needy, m)
		}
		if chosen(m.info.Name) {
			join(m)
		}
	}

	for ; len(queue) > 0; queue = queue[1:] {
		m := queue[0]
		for _, twin := range byID[m.info.ID] {
			join(twin)
		}
		for _, other := range needy {
			if !joined[other] && other.refersTo(m) {
				join(other)
			}
		}
		if m.need == nil && len(m.declared) == 0 {
			continue
		}
		for _, other := range all {
			if !joined[other] && m.refersTo(other) {
				join(other)
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(m *member) bool { return !joined[m] })
}

// leftOut names the logs whose home is the source, and which belong with the chosen ones.
func (l *link) leftOut(ctx context.Context, names choice) (left []string, _ error) {
	if len(names) == 0 {
		return nil, nil
	}
	all, err := l.members(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range setsOf(all, names.has) {
		if m.side == l.from && m.role.Kind != meta.Copy && !names.has(m.info.Name) {
			left = append(left, m.info.Name)
		}
	}
	return left, nil
}

func errLeftOut(left []string) error {
	return stuckf("logs that refer to each other must stay together; choose these too: %s", someOf(left))
}

// refuseSharers refuses the move of each log that shares the objects of a log whose home has left
// the source, as a fork from the time of a cut does. That home may lack the objects.
func (l *link) refuseSharers(ctx context.Context, plan []Planned) error {
	// No mirror copies the records of such a log, so a switch of protected logs lists none.
	isSuspect := func(p Planned) bool { return p.Action == ActionMove && p.State != Following }
	if len(l.from.formats) == 0 || !slices.ContainsFunc(plan, isSuspect) {
		return nil
	}
	members, err := l.from.members(ctx, func(role meta.Role) bool { return role.Kind == meta.Writable })
	if err != nil {
		return err
	}

	for _, m := range members {
		if m.role.Kind != meta.Writable || m.need == nil || !m.need.Indexes {
			continue
		}
		shared := slices.IndexFunc(members, func(other *member) bool {
			return other.role.Kind == meta.Copy && m.needs(other)
		})
		i := slices.IndexFunc(plan, func(p Planned) bool { return p.Log == m.info.Name })
		if shared < 0 || i < 0 || !isSuspect(plan[i]) {
			continue
		}
		plan[i] = planned(m.info.Name, pairs.SharedThere, ActionMove)
		plan[i].refuse(l.stuckBySharing(m.info.Name, members[shared].info.Name))
	}
	return nil
}

// stuckBySharing is the error for a log that shares the objects of one whose home is elsewhere.
func (l *link) stuckBySharing(name, other string) error {
	advice := pairs.SharedThere.Advice(pairs.Places{Source: l.from.home})
	why := strings.Replace(advice, "NAME", name, 1) + "; the other log is " + other
	return &stuck{cause: pairs.SharedThere, why: why}
}

// mayReplace is the gate for removing or overwriting objects of a copy (MR19). The log must still
// be a copy in its term, and every log here that refers to it must follow the same home.
func (l *link) mayReplace(ctx context.Context, replica *meta.LogRecord) error {
	isApart := func(role meta.Role) bool { return role.Kind != meta.Copy || role.Cluster != l.from.id }
	if len(l.to.formats) > 0 {
		all, err := l.to.members(ctx, isApart)
		if err != nil {
			return err
		}
		info := summarize(replica).info(replica.Name)
		for _, m := range all {
			if isApart(m.role) && refersTo(m.info.Name, m.need, info) {
				why := pairs.SharedHere.Advice(pairs.Places{Target: l.to.home})
				return &stuck{cause: pairs.SharedHere, why: why + "; that log is " + m.info.Name}
			}
		}
	}

	// The role is checked last, because the listing may take long, and the copy may be promoted
	// meanwhile.
	now, err := l.to.reload(ctx, replica)
	if err != nil {
		return err
	}
	kind := meta.MirrorKind(replica.Role.Term)
	d := meta.Destruction{Act: meta.Replace, Name: replica.Name, ID: replica.ID, Kind: kind}
	return asClientError(d.Decide(&now.Record))
}

package homes

import (
	"context"
	"iter"
	"slices"

	"github.com/btrlog/btrlog/internal/client"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
)

// listing is one cluster's list of logs, which is sorted by name.
type listing struct {
	member *member
	next   func() (client.Log, error, bool)
	head   client.Log
	err    error // about head, or about the whole listing if head has no name
	more   bool
}

func (l *listing) advance() { l.head, l.err, l.more = l.next() }

// Logs merges the lists of all clusters, and yields each log as its home has it. It fails if a
// cluster is silent, because a list that lacks logs would pass for a whole one.
func (s *Set) Logs(ctx context.Context, prefix string) iter.Seq2[client.Log, error] {
	return func(yield func(client.Log, error) bool) {
		var lists []*listing
		for _, m := range s.members {
			next, stop := iter.Pull2(m.logs(ctx, prefix))
			defer stop()
			l := &listing{member: m, next: next}
			l.advance()
			lists = append(lists, l)
		}
		for {
			first := firstOf(lists)
			if first == nil {
				return
			}
			if first.head.Name == "" {
				yield(client.Log{}, first.err)
				return
			}
			log, err := take(ctx, lists, first.head.Name)
			if log.Name != "" && !yield(log, err) {
				return
			}
		}
	}
}

func (m *member) logs(ctx context.Context, prefix string) iter.Seq2[client.Log, error] {
	brief, cancel := context.WithTimeoutCause(ctx, Patience, errSilent)
	defer cancel()
	c, err := m.await(brief)
	if err == nil {
		return c.LogsAndTombstones(ctx, prefix)
	}
	failed := unheard("list logs", "", []error{m.named(err)}, "the list needs all clusters")
	return func(yield func(client.Log, error) bool) { yield(client.Log{}, failed) }
}

// firstOf returns the listing whose head comes next, or nil at the end. A failed one comes first.
func firstOf(lists []*listing) (first *listing) {
	for _, l := range lists {
		if l.more && (first == nil || l.head.Name < first.head.Name) {
			first = l
		}
	}
	return first
}

// take removes a name from the heads of the listings, and returns its newest record. The result has
// no name if there are only tombstones and leftovers.
func take(ctx context.Context, lists []*listing, name string) (client.Log, error) {
	var all answers
	var damage error
	logs := map[*meta.LogRecord]client.Log{}
	for _, l := range lists {
		a := answer{member: l.member, cluster: l.member.client.Load().ClusterID()}
		if l.more && l.head.Name == name {
			if l.err != nil {
				damage = l.err
			} else {
				a.take(l.head.Record)
				logs[l.head.Record] = l.head
			}
			l.advance()
		}
		all = append(all, a)
	}
	if damage != nil {
		return client.Log{Name: name}, damage
	}

	all.askAboutRivals(ctx, name)
	if silences := all.silences(); len(silences) > 0 {
		return client.Log{Name: name}, unheard("list logs", name, silences, "the list needs all clusters")
	}
	holders := all.holders()
	if len(holders) == 0 {
		return client.Log{}, nil
	}
	best := holders.newest()
	rival := slices.IndexFunc(holders, func(a answer) bool { return checkRivals(name, best, a) != nil })
	if rival >= 0 {
		return client.Log{Name: name}, failure.Wrap("list logs", name, checkRivals(name, best, holders[rival]))
	}
	return logs[best.record], nil
}

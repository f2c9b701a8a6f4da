package order

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
)

// Join adds logs to the group, with all their records that have no place yet. Each gets a
// [btrlog.Hold] that never expires. A member is left as it is, so it is safe to repeat the call. A
// log that has left can return unless it was trimmed past its last ordered record.
//
// Join and Leave take the order log from the merger, which delays the order by about
// [MergeOptions.Takeover]. They need no merger to be running.
func (g *Group) Join(ctx context.Context, logs ...string) error {
	return g.change(ctx, func(c *cut, final bool) error {
		for _, name := range logs {
			info, err := g.client.Info(ctx, name)
			if err != nil {
				return err
			}
			if err := g.admit(ctx, c, info); err != nil {
				return err
			}
			m := &c.members[c.index(info.ID)]
			if !m.Left {
				continue
			}
			if m.Left, m.joins = false, m.joins+1; final {
				h := btrlog.Hold{Name: fmt.Sprint(g.holdPrefix(), m.joins), From: m.Ordered + 1, Log: m.ID}
				if err := g.client.SetHold(ctx, name, h); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// admit gives a log an entry in the cut, as if it had left before its oldest record.
func (g *Group) admit(ctx context.Context, c *cut, log btrlog.LogInfo) error {
	if c.index(log.ID) >= 0 {
		return nil
	}
	own, err := g.client.Info(ctx, g.cuts.Name())
	switch {
	case err != nil:
		return err
	case log.ID == own.ID || log.KeyRing != own.KeyRing || log.Options.Durability != btrlog.Disk:
		return fmt.Errorf("%w: %s must be another log than the group's, with the same key ring and disk durability",
			btrlog.ErrInvalid, log.Name)
	case len(c.members) >= MaxMembers:
		return fmt.Errorf("%w: a group has at most %d logs; delete some that have left", btrlog.ErrInvalid, MaxMembers)
	}
	c.members = append(c.members, Member{Name: log.Name, ID: log.ID, Ordered: log.TrimBefore - 1, Left: true})
	return nil
}

// Leave orders all that the logs have committed, and then removes them from the group. Their holds
// end when [Group.Trim] has passed their last places. It is safe to repeat the call.
func (g *Group) Leave(ctx context.Context, logs ...string) error {
	return g.change(ctx, func(c *cut, _ bool) error {
		for _, name := range logs {
			if !slices.ContainsFunc(c.members, func(m Member) bool { return m.Name == name }) {
				return fmt.Errorf("log %s is %w", name, ErrNotMember)
			}
		}
		for i, m := range c.members {
			if m.Left || !slices.Contains(logs, m.Name) {
				continue
			}
			tail := m.Ordered
			r, err := openMember(ctx, g.client.OpenReader, m)
			if err == nil {
				tail, err = r.Tail(ctx)
			}
			if err != nil && !errors.Is(err, btrlog.ErrNotFound) {
				return err
			}
			c.extend(i, tail)
			c.members[i].Left = true
		}
		return nil
	})
}

type opener func(context.Context, string) (*btrlog.Reader, error)

func openMember(ctx context.Context, open opener, m Member) (*btrlog.Reader, error) {
	r, err := open(ctx, m.Name)
	if err == nil && r.ID() != m.ID {
		return nil, &btrlog.Error{Kind: btrlog.ErrNotFound, Op: "read", Log: m.Name,
			Err: errors.New("the group's member was deleted, and this is a new log")}
	}
	return r, err
}

// change appends an edited cut. It first tries the edit without owning the order log, so that a
// mistake or a repeat does not disturb the merger.
func (g *Group) change(ctx context.Context, edit func(c *cut, final bool) error) error {
	if c, err := g.lastCut(ctx); err == nil {
		next := c.successor()
		g.forgetDeleted(ctx, &next)
		if err := edit(&next, false); err != nil || slices.Equal(next.members, c.successor().members) {
			return err
		}
	} else if !passes(err) {
		return err
	}
	for attempt := 1; ; attempt++ {
		err := g.own(ctx, btrlog.WriterOptions{}, func(ctx context.Context, w *btrlog.Writer, c cut) error {
			c = c.successor()
			g.forgetDeleted(ctx, &c)
			if err := edit(&c, true); err != nil {
				return err
			}
			return commit(ctx, w, c, c.successor()) // a trim keeps the last cut, which must hold nobody who has left
		})
		if !errors.Is(err, btrlog.ErrFenced) || attempt == 20 ||
			!pause(ctx, rand.N(time.Duration(attempt)*retryAfter)) {
			return err
		}
	}
}

func (g *Group) forgetDeleted(ctx context.Context, c *cut) {
	c.members = slices.DeleteFunc(c.members, func(m Member) bool {
		if !m.Left {
			return false
		}
		_, err := openMember(ctx, g.client.OpenReader, m)
		return errors.Is(err, btrlog.ErrNotFound)
	})
}

package order

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

// Join adds logs to the group, with all their records that have no place yet. Each gets a
// [btrlog.Hold] that never expires. A member is left as it is, so it is safe to repeat the call. A
// log that has left can return unless it was trimmed past its last ordered record.
//
// Join and Leave take the order log from the merger, which delays the order by about
// [MergeOptions.Takeover]. They need no merger to be running.
//
// If Join fails, it releases its holds. If it cannot, the next merger, Join or Leave does.
func (g *Group) Join(ctx context.Context, logs ...string) error {
	var joining []int // indexes into the cut's members
	// The first cut announces the joins (rule 3), and the second admits the logs (rule 2).
	announce := func(c *cut) error {
		joining = nil // this may be a repeat
		for _, name := range logs {
			info, err := g.client.Info(ctx, name)
			if err != nil {
				return err
			}
			if err := g.admit(ctx, c, info); err != nil {
				return err
			}
			i := c.index(info.ID)
			m := &c.members[i]
			switch {
			case !m.Left || slices.Contains(joining, i):
				// The log is a member already, or was named twice.
			case !m.applicant && m.Ordered+1 < info.TrimBefore:
				return fmt.Errorf("%w: log %s cannot return, because its LSNs %d to %d are gone and have no place; "+
					"use a new log", btrlog.ErrTrimmed, name, m.Ordered+1, info.TrimBefore-1)
			default:
				// The log gets a hold. A copy's holds follow those of its original.
				if err := cmp.Or(info.CheckWritable(), g.client.CheckRights(ctx, name, btrlog.RightTrim)); err != nil {
					return err
				}
				m.joins++
				joining = append(joining, i)
			}
		}
		return nil
	}
	complete := func(c *cut) error {
		for _, i := range joining {
			if err := g.hold(ctx, &c.members[i]); err != nil {
				return err
			}
		}
		return nil
	}
	return g.change(ctx, announce, complete)
}

// nextHold returns the hold of the join that an entry announces.
func (g *Group) nextHold(m Member) btrlog.Hold {
	return btrlog.Hold{Name: fmt.Sprint(g.holdPrefix(), m.joins+1), Log: m.ID}
}

// hold completes a join. A new member begins with the oldest record that its hold has caught.
func (g *Group) hold(ctx context.Context, m *Member) error {
	h := g.nextHold(*m)
	if !m.applicant {
		h.From = m.Ordered + 1
	}
	if err := g.client.SetHold(ctx, m.Name, h); err != nil {
		return err
	}
	if m.applicant {
		info, err := g.client.Info(ctx, m.Name)
		if err != nil {
			return err
		}
		m.Ordered = info.TrimBefore - 1
	}
	m.Left = false
	m.applicant = false
	m.joins++
	return nil
}

// releaseFailedJoins needs a cut whose joins can no longer succeed: their writer has given up, or
// is fenced. Otherwise it could leave a member without its hold.
func (g *Group) releaseFailedJoins(ctx context.Context, c cut) (failures error) {
	for _, m := range c.members {
		if !m.Left {
			continue
		}
		if err := g.client.ReleaseHold(ctx, m.Name, g.nextHold(m)); !errors.Is(err, btrlog.ErrNotFound) {
			failures = cmp.Or(failures, err)
		}
	}
	return failures
}

// admit gives a log an entry in the cut, which does not make it a member yet.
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
	c.members = append(c.members, Member{Name: log.Name, ID: log.ID, Left: true, applicant: true})
	return nil
}

// Leave orders all that the logs have committed, and then removes them from the group. Their holds
// end when [Group.Trim] has passed their last places. It is safe to repeat the call.
func (g *Group) Leave(ctx context.Context, logs ...string) error {
	remove := func(c *cut) error {
		for _, name := range logs {
			if !slices.ContainsFunc(c.members, func(m Member) bool { return m.Name == name }) {
				return fmt.Errorf("log %s is %w", name, ErrNotMember)
			}
		}
		for i, m := range c.members {
			if !slices.Contains(logs, m.Name) {
				continue
			}
			if m.Left {
				info, _ := g.client.Info(ctx, m.Name) // it may be deleted
				if slices.ContainsFunc(info.Holds, func(h btrlog.Hold) bool { return h.Name == g.nextHold(m).Name }) {
					c.members[i].joins++ // any change releases the hold of a failed join
				}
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
	}
	// The second cut orders nothing. A trim keeps the last cut, and if that one had the final
	// records of these logs, their holds could not end.
	return g.change(ctx, remove, func(*cut) error { return nil })
}

var errReplaced = errors.New("the group's member was deleted, and this is a new log")

// opener is the client's OpenReader or OpenArchiveReader.
type opener func(context.Context, string) (*btrlog.Reader, error)

// openMember returns [btrlog.ErrNotFound] also if the member's name now belongs to another log.
func openMember(ctx context.Context, open opener, m Member) (*btrlog.Reader, error) {
	r, err := open(ctx, m.Name)
	if err == nil && r.ID() != m.ID {
		return nil, &btrlog.Error{Kind: btrlog.ErrNotFound, Op: "read", Log: m.Name,
			Err: errReplaced}
	}
	return r, err
}

// maxAttempts limits how often a change is made again after another owner has fenced it.
const maxAttempts = 20

// change appends two cuts. edit makes the first, and finish makes the second once the first is
// committed. Both may be called several times.
//
// change first tries the edit without owning the order log, so that a mistake or a repeat does not
// disturb the merger.
func (g *Group) change(ctx context.Context, edit, finish func(*cut) error) error {
	if c, err := g.lastCut(ctx); err == nil {
		next := c.successor()
		g.forgetDeleted(ctx, &next)
		if err := edit(&next); err != nil || slices.Equal(next.members, c.successor().members) {
			return err
		}
	} else if !own.Passes(err) {
		return err
	}
	pauses := retry.Backoff{First: retryAfter, Longest: (maxAttempts - 1) * retryAfter}
	for attempt := 1; ; attempt++ {
		err := g.seize(ctx, func(ctx context.Context, w *btrlog.Writer, c cut) error {
			if err := g.commitChange(ctx, w, c, edit, finish); err != nil {
				return halfwayError{err}
			}
			return nil
		})
		if !errors.Is(err, btrlog.ErrFenced) || attempt == maxAttempts ||
			retry.Sleep(ctx, rand.N(pauses.Next())) != nil {
			return err
		}
	}
}

// halfwayError ends a change that has fenced the merger. The command must not call that a refusal.
type halfwayError struct{ error }

func (e halfwayError) Unwrap() error { return e.error }
func (halfwayError) IsHalfway() bool { return true }

// commitChange is one attempt of change, by the owner of the order log.
func (g *Group) commitChange(ctx context.Context, w *btrlog.Writer, last cut, edit, finish func(*cut) error) error {
	// This comes first, because the edit may announce another join, and so hide the failed one.
	if err := g.releaseFailedJoins(ctx, last); err != nil && !errors.Is(err, btrlog.ErrDenied) {
		return err
	}
	first := last.successor()
	g.forgetDeleted(ctx, &first)
	if err := edit(&first); err != nil {
		return err
	}
	if err := commit(ctx, w, first); err != nil {
		return err
	}
	second := first.successor()
	if err := finish(&second); err != nil {
		brief, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		_ = g.releaseFailedJoins(brief, first) // the next owner tries again
		return err
	}
	if err := declare(ctx, w, second); err != nil {
		return err
	}
	return commit(ctx, w, second)
}

// declare tells the tools which logs are members, before a cut orders their records.
func declare(ctx context.Context, w *btrlog.Writer, c cut) error {
	needs := []btrlog.Ref{}
	for _, m := range c.members {
		if !m.Left {
			needs = append(needs, btrlog.Ref{Name: m.Name, ID: m.ID})
		}
	}
	err := w.Declare(ctx, btrlog.Declaration{Needs: needs})
	if errors.Is(err, btrlog.ErrNotFinalized) { // a mirror then knows the members by their holds
		return nil
	}
	return err
}

// forgetDeleted removes the entries of logs that have left and were deleted since. An entry stays
// as long as its log exists, because it says from which LSN that log could return.
func (g *Group) forgetDeleted(ctx context.Context, c *cut) {
	c.members = slices.DeleteFunc(c.members, func(m Member) bool {
		if !m.Left {
			return false
		}
		_, err := openMember(ctx, g.client.OpenReader, m)
		return errors.Is(err, btrlog.ErrDeleted) || errors.Is(err, errReplaced)
	})
}

// Package order gives the records of many logs one total order.
//
// Each writer keeps its own log, and commits in one round trip. A merger watches these members, and
// appends cuts to the group's order log: how far each member is committed. The order is by cut,
// then by member, then by LSN. It follows from committed records alone, so all readers agree on it.
//
//  1. Only the order log's writer appends a cut, and it continues the last one. So cuts never fall.
//  2. A member's hold is set before a cut admits it, and moves only after the cuts that need it are
//     trimmed. So whatever has a place can be read.
//  3. A cut announces each join before its hold is set, and no other join uses that hold's name. So
//     any later owner of the order log can find and release the hold of a join that has failed.
//
// If record A had its place before record B was appended, A comes first. If A was only committed by
// then, and B is in another log, either may come first.
package order

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// Place is the number of a record in its group's order. Places are consecutive from 1, except
// for a [Gap].
type Place uint64

var (
	// ErrNotGroup means that a log is not the order log of a group.
	ErrNotGroup = errors.New("not the order log of a group")
	// ErrNotMember means that a log has not joined the group, or has left it.
	ErrNotMember = errors.New("not a member of the group")
)

var errInMemory = fmt.Errorf("%w: the order log must be on disk, or a power failure could change the order; "+
	"create the group under a new name, with disk durability", btrlog.ErrInvalid)

// mark keeps other writers from the order log. It allows any trim, because ownHold limits those.
var mark = btrlog.Mark{Kind: "group", Trimmable: true}

// Format tells package own that an order log cannot be copied.
func Format() own.Format {
	return own.Format{
		Kind:      mark.Kind,
		Recognize: func(_ context.Context, s own.Site) bool { return isGroup(s.Info) },
		Needs:     needsMembers,
		NoCopy: "it is a group, whose cuts name the ids of its members; copy the members, and join the copies " +
			"to a new group",
	}
}

// needsMembers knows the members by their holds, because the cuts may be encrypted.
func needsMembers(_ context.Context, s own.Site) (*own.Need, error) {
	if !isGroup(s.Info) {
		return nil, nil
	}
	prefix := holdPrefixOf(s.Info.ID)
	isOurs := func(h btrlog.Hold) bool { return strings.HasPrefix(h.Name, prefix) }
	return &own.Need{Match: func(log btrlog.LogInfo) bool { return slices.ContainsFunc(log.Holds, isOurs) }}, nil
}

func isGroup(log btrlog.LogInfo) bool {
	isOwn := func(h btrlog.Hold) bool { return h.Name == ownHold }
	return log.Options.Positions && slices.ContainsFunc(log.Holds, isOwn)
}

// ownHold marks an order log, and keeps anything but Group.Trim from removing its cuts.
const ownHold = "order"

// Group is an order log and its members. It is safe for concurrent use. All logs of a group must be
// readable with the client's keys.
type Group struct {
	client *btrlog.Client
	cuts   *btrlog.Reader // of the order log
	recent recent
}

// Create creates a group without members, whose order log has the given name. It returns
// [btrlog.ErrExists] if the group exists, and completes one whose creation was cut short.
func Create(ctx context.Context, client *btrlog.Client, name string, o btrlog.LogOptions) (*Group, error) {
	if o.Durability == btrlog.Memory {
		return nil, errInMemory
	}
	o.Positions = true
	info, err := client.As(mark).Create(ctx, name, o)
	if errors.Is(err, btrlog.ErrExists) {
		// An earlier Create may have ended before it set the hold. If Info fails, ErrExists stands.
		info, _ = client.Info(ctx, name)
		if info.Mark.Kind != "" && info.Mark.Kind != mark.Kind {
			return nil, fmt.Errorf("%w: %w, of kind %v; choose another name", err, btrlog.ErrWrongKind, info.Mark)
		}
		if info.Options.Positions && info.Epoch == 0 && info.Holds == nil {
			err = nil
		}
	}
	if err == nil && info.Options.Durability != btrlog.Disk {
		err = errInMemory
	}
	if err == nil {
		err = client.SetHold(ctx, name, btrlog.Hold{Name: ownHold, Log: info.ID})
	}
	if err != nil {
		return nil, err
	}
	return Open(ctx, client, name)
}

// Open opens a group. A Group that is not in use does no work, and needs no Close.
func Open(ctx context.Context, client *btrlog.Client, name string) (*Group, error) {
	info, err := client.Info(ctx, name)
	if err != nil {
		return nil, err
	}
	if !isGroup(info) {
		return nil, fmt.Errorf("log %s is %w: it lacks positions or the hold %q", name, ErrNotGroup, ownHold)
	}
	if info.Options.Durability != btrlog.Disk {
		return nil, errInMemory
	}
	cuts, err := client.OpenReader(ctx, name)
	if err != nil {
		return nil, err
	}
	return &Group{client: client, cuts: cuts}, nil
}

// lastCut asks the nodes for the newest committed cut.
func (g *Group) lastCut(ctx context.Context) (cut, error) {
	tail, err := g.cuts.Tail(ctx)
	if err != nil {
		return cut{}, err
	}
	return g.cutAt(ctx, tail)
}

// firstCut returns the oldest cut that is not trimmed.
func (g *Group) firstCut(ctx context.Context) (cut, error) {
	info, err := g.client.Info(ctx, g.cuts.Name())
	if err != nil {
		return cut{}, err
	}
	return g.cutAt(ctx, info.TrimBefore)
}

// Info describes a group.
type Info struct {
	First, Last Place // that can be read; First is Last + 1 if there is none
	Members     []Member
}

// Info returns the group's state. It covers every place that was known before the call.
func (g *Group) Info(ctx context.Context) (Info, error) {
	last, err := g.lastCut(ctx)
	first := last
	if err == nil && last.lsn > 0 {
		first, err = g.firstCut(ctx)
	}
	members := slices.DeleteFunc(slices.Clone(last.members), func(m Member) bool { return m.applicant })
	return Info{First: first.start(0), Last: last.last, Members: members}, err
}

// holdPrefix is followed by the number of the join, so a trim cannot release a later join's hold.
func (g *Group) holdPrefix() string { return holdPrefixOf(g.cuts.ID()) }

func holdPrefixOf(group btrlog.LogID) string { return "order." + group.String() + "." }

// Trim gives up the places below the given one, in whole cuts and except for the last cut. It moves
// the group's holds, so that the members' own retention or trims can remove those records. It is
// safe to repeat the call.
//
// Trim first waits until the first cut that stays is archived. If that cut is recent, this takes
// the order log's flush age. After eight minutes, Trim gives up with [btrlog.ErrUnavailable].
func (g *Group) Trim(ctx context.Context, before Place) error {
	c, err := g.lastCut(ctx)
	if err != nil || c.lsn == 0 {
		return err
	}
	if before > c.last+1 {
		return fmt.Errorf("%w: cannot trim below place %d: the group ends at %d", btrlog.ErrInvalid, before, c.last)
	}
	// The cuts go first (rule 2). Otherwise a record could be trimmed while it still has a place.
	// If an earlier call has trimmed further, it may not have come to the holds.
	if err := g.trimCuts(ctx, c, before); err != nil && !errors.Is(err, btrlog.ErrTrimmed) {
		return err
	}
	c, err = g.firstCut(ctx)
	for _, m := range c.members {
		err = errors.Join(err, g.moveHolds(ctx, m))
	}
	return err
}

// trimCuts removes the cuts before the one that has the given place, and keeps at least the last.
func (g *Group) trimCuts(ctx context.Context, last cut, before Place) (err error) {
	kept := last.lsn
	if before <= last.last {
		if kept, err = g.cuts.Seek(ctx, btrlog.Position(before)); err != nil {
			return err
		}
	}
	if err := g.awaitArchived(ctx, kept); err != nil {
		return err
	}
	hold := btrlog.Hold{Name: ownHold, From: kept, Log: g.cuts.ID()}
	if err := g.client.SetHold(ctx, g.cuts.Name(), hold); err != nil {
		return err
	}
	return g.client.As(mark).Trim(ctx, g.cuts.Name(), kept)
}

// archivePatience covers the default flush age, and the nodes' turns at writing a pack.
const archivePatience = 8 * time.Minute

// awaitArchived must precede a trim up to a cut. Only the cuts know the members and the places, so
// the loss of all nodes must leave one.
func (g *Group) awaitArchived(ctx context.Context, cut btrlog.LSN) error {
	if cut == 1 { // nothing lies before it
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, archivePatience)
	defer cancel()
	if err := g.cuts.AwaitArchived(ctx, cut); err != nil {
		return fmt.Errorf("nothing was trimmed: %w", err)
	}
	return nil
}

// moveHolds lets a member keep only what its entry in the first cut needs.
func (g *Group) moveHolds(ctx context.Context, m Member) error {
	info, err := g.client.Info(ctx, m.Name)
	if errors.Is(err, btrlog.ErrNotFound) || err == nil && info.ID != m.ID {
		return nil
	}
	for _, h := range info.Holds {
		suffix, ours := strings.CutPrefix(h.Name, g.holdPrefix())
		joins, _ := strconv.ParseUint(suffix, 10, 64)
		switch {
		case !ours || joins > m.joins:
			// The hold is somebody else's, or belongs to a join after this cut.
		case joins < m.joins || m.Left && m.count == 0:
			// It belongs to an earlier join, or the member has left before this cut.
			err = errors.Join(err, g.client.ReleaseHold(ctx, m.Name, h))
		case h.From < m.first():
			h.From = m.first()
			err = errors.Join(err, g.client.SetHold(ctx, m.Name, h))
		}
	}
	return err
}

// Delete releases the group's holds, and deletes its order log. The members stay. It returns
// [btrlog.ErrHeld] if somebody else holds the order log.
func (g *Group) Delete(ctx context.Context) error {
	info, err := g.client.Info(ctx, g.cuts.Name())
	if err != nil {
		return err
	}
	if len(info.Holds) > 1 {
		return fmt.Errorf("%w: the order log has other holds than its own", btrlog.ErrHeld)
	}
	c, err := g.lastCut(ctx)
	for errors.Is(err, ErrNotGroup) { // a program has appended other records
		c, err = g.cutAt(ctx, c.lsn-1)
	}
	for _, m := range c.members {
		m.joins += 2 // also that of a join which was cut short
		err = errors.Join(err, g.moveHolds(ctx, m))
	}
	if err != nil {
		return err
	}
	return g.client.DeleteHeld(ctx, g.cuts.Name())
}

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
	"strings"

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
	listed *btrlog.Client // may have several clusters; client is that of the group's home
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
	// The hold needs the right to trim, and without it the log would be no group.
	if err := client.CheckRights(ctx, name, btrlog.RightCreate|btrlog.RightTrim); err != nil {
		return nil, err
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
	home, err := client.Home(ctx, name)
	if err != nil {
		return nil, err
	}
	cuts, err := home.OpenReader(ctx, name)
	if err != nil {
		return nil, err
	}
	info := cuts.Info()
	if !isGroup(info) {
		return nil, fmt.Errorf("log %s is %w: it lacks positions or the hold %q", name, ErrNotGroup, ownHold)
	}
	if info.Options.Durability != btrlog.Disk {
		return nil, errInMemory
	}
	return &Group{client: home, listed: client, cuts: cuts}, nil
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
	if info.ID != g.cuts.ID() {
		return cut{}, fmt.Errorf("group %s is %w: %w", info.Name, btrlog.ErrNotFound, btrlog.ErrReplaced)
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

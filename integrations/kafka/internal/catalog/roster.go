package catalog

import (
	"cmp"
	"slices"

	"github.com/btrlog/btrlog"
)

const (
	// Slots has many divisors, so that most numbers of gateways get equal shares.
	Slots = 240
	// GroupShards is the number of logs for consumer groups. They have the first slots.
	GroupShards = 12
)

// Gateway is a member of the cluster.
type Gateway struct {
	ID   int32  `json:"id"`
	Host string `json:"host"`
	Port int32  `json:"port"`
	// Epoch is that of its membership log, and Session counts the joins of the whole cluster.
	Epoch   btrlog.Epoch `json:"epoch"`
	Session int32        `json:"session"`
}

// Roster says who leads what.
type Roster struct {
	Gateways []Gateway    `json:"members"` // sorted by ID
	Sessions int32        `json:"sessions"`
	Owners   [Slots]int32 `json:"owners"` // sessions
	// Terms rise with each change of an owner. They are Kafka's leader epochs.
	Terms [Slots]int32 `json:"terms"`
	// Crossed ends the last gap in the catalog's log that the numbers have jumped for.
	Crossed btrlog.LSN `json:"crossed,omitempty"`
}

// Owner returns a slot's gateway. Its ID is −1 if there is none.
func (r *Roster) Owner(slot int) Gateway { return r.session(r.Owners[slot]) }

// session returns the gateway that has a session. Its ID is −1 if that has ended.
func (r *Roster) session(number int32) Gateway {
	for _, g := range r.Gateways {
		if g.Session == number {
			return g
		}
	}
	return Gateway{ID: -1, Port: -1}
}

// Replicas returns as many broker ids as a partition is said to have replicas, its leader's first.
// The other gateways follow, any of which can take over without a loss. If those are too few, ids
// that no gateway has make up the number.
func (r *Roster) Replicas(leader int32, count int) []int32 {
	ids := make([]int32, 0, max(count, 1))
	at := slices.IndexFunc(r.Gateways, func(g Gateway) bool { return g.ID == leader })
	for i := 0; i < len(r.Gateways) && len(ids) < cap(ids); i++ {
		ids = append(ids, r.Gateways[(max(at, 0)+i)%len(r.Gateways)].ID)
	}
	for id := int32(0); len(ids) < cap(ids); id++ {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// fair returns the session that should have a slot. Neighbouring partitions get different gateways.
func (r *Roster) fair(slot int) int32 { return r.Gateways[slot%len(r.Gateways)].Session }

// give begins a slot's next term. Its first owner has term 0.
func (r *Roster) give(slot int, session int32) {
	if r.Owners[slot] != 0 {
		r.Terms[slot]++
	}
	r.Owners[slot] = session
}

// replace removes a gateway's sessions below an epoch, adds a new one if asked to, and deals out
// the slots that have no owner.
func (r Roster) replace(g Gateway, joins bool) Roster {
	r.Gateways = slices.DeleteFunc(slices.Clone(r.Gateways), func(old Gateway) bool {
		return old.ID == g.ID && old.Epoch < g.Epoch
	})
	at, found := slices.BinarySearchFunc(r.Gateways, g.ID, func(old Gateway, id int32) int {
		return cmp.Compare(old.ID, id)
	})
	if joins && !found {
		r.Sessions++
		g.Session = r.Sessions
		r.Gateways = slices.Insert(r.Gateways, at, g)
	}
	for slot := range Slots {
		if r.Owner(slot).ID < 0 && len(r.Gateways) > 0 {
			r.give(slot, r.fair(slot))
		}
	}
	return r
}

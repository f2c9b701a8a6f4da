package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/identity"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// This file simulates machines whose data directories get cloned. The machines start and stop in
// any order and may be cut off from each other. Their bucket is sometimes emptied and restored.
// Package identity decides which machines may start, as in a real node. Instead of storing records,
// each machine counts how many of its incarnation's acknowledged records it has.

type machineRoom struct {
	world    *world
	rng      *rand.Rand
	store    *memory.Store
	kept     map[string][]byte // saved contents while the bucket is emptied; otherwise nil
	catalog  *meta.Catalog
	machines []*machine
	acked    map[protocol.Incarnation]int
	cut      bool // the machines cannot reach each other
}

// machine is one machine in a machineRoom.
type machine struct {
	keeper identity.Keeper
	disk   identity.Directory
	has    int
	runs   bool
	// original is the machine that this one was cloned from. The field is cleared when the original
	// renews its start record. If the original stops before that, the clone is indistinguishable
	// from it.
	original *machine
}

// twins runs the whole clone scenario in one instant of virtual time.
func (w *world) twins() {
	r := &machineRoom{world: w, rng: derive(w.params.seed, "machines"),
		store: memory.New(memory.Options{Name: "machines", Now: w.wall}), acked: map[protocol.Incarnation]int{}}
	var err error
	if r.catalog, err = meta.New(r.store,
		meta.Config{Random: r.rng.Uint64, Now: w.wall, Sleep: sleepSeam}); err != nil {
		panic(err)
	}
	for i := range 3 {
		r.machines = append(r.machines, r.blank(fmt.Sprintf("m%d", i)))
	}
	for range 60 {
		if r.step(); w.failure != nil {
			return
		}
	}
}

func (r *machineRoom) blank(name string) *machine {
	return &machine{disk: identity.Directory{Path: name, Node: protocol.NodeID(name),
		Incarnation: protocol.Incarnation(r.rng.Uint64() | 1)}}
}

func (r *machineRoom) step() {
	m := r.machines[r.rng.IntN(len(r.machines))]
	switch r.rng.IntN(9) {
	case 0, 1, 2:
		if !m.runs {
			r.start(m)
		}
	case 3:
		m.runs = false
	case 4:
		if len(r.machines) < 8 && m.disk.Start != "" {
			r.world.counters.add(&r.world.counters.Clones)
			r.machines = append(r.machines, &machine{disk: m.disk, has: m.has, original: m})
		}
	case 5:
		r.cut = !r.cut
	case 6:
		r.swapBucket()
	case 7:
		r.checkStore(true)
	default:
		if m.runs {
			m.has++
			r.acked[m.disk.Incarnation]++
		}
	}
}

// swapBucket empties the bucket or restores its content.
func (r *machineRoom) swapBucket() {
	ctx := context.Background()
	kept := map[string][]byte{}
	for o, err := range objstore.All(ctx, r.store, "") {
		if err == nil {
			kept[o.Key], _, err = objstore.ReadAll(ctx, r.store, o.Key, 1<<20)
		}
		if err == nil {
			err = r.store.Delete(ctx, o.Key)
		}
		if err != nil {
			panic(err)
		}
	}
	if r.kept == nil {
		r.world.counters.add(&r.world.counters.BucketsEmptied)
		r.kept = kept
		return
	}
	for key, body := range r.kept {
		if _, err := r.store.Put(ctx, key, body, nil, objstore.Always()); err != nil {
			panic(err)
		}
	}
	r.kept = nil
}

// checkStore lets every running machine check the store. If the "minute" flag is set, each machine
// also renews its start record.
func (r *machineRoom) checkStore(minute bool) {
	for _, m := range r.machines {
		if !m.runs {
			continue
		}
		err := error(nil)
		if !r.world.mutant.Identity.BesideTwin {
			err = m.keeper.Verify(context.Background())
		}
		if errors.Is(err, identity.ErrTwin) {
			r.world.counters.add(&r.world.counters.TwinsEnded)
			m.runs = false
		}
		if err == nil && minute && m.keeper.Renew(context.Background()) == nil {
			for _, o := range r.machines {
				if o.original == m {
					o.original = nil
				}
			}
		}
	}
}

func (r *machineRoom) start(m *machine) {
	ctx := context.Background()
	_, before := r.catalog.LoadCluster(ctx)
	m.keeper = identity.Keeper{Catalog: r.catalog, Dir: m.disk, Rules: r.world.mutant.Identity,
		Save: func(d identity.Directory) error { m.disk = d; return nil },
		Sleep: func(context.Context, time.Duration) error {
			r.checkStore(false)
			return nil
		},
		Ask: func(_ context.Context, n meta.NodeRecord) identity.Sign {
			for _, o := range r.machines {
				if o != m && o.runs && o.disk.Incarnation == n.Incarnation {
					if r.cut {
						return identity.Silent
					}
					return identity.Alive
				}
			}
			return identity.Gone
		}}
	belongs := m.disk.Cluster
	err := m.keeper.Join(ctx)
	if now, e := r.catalog.LoadCluster(ctx); belongs != 0 && errors.Is(before, meta.ErrNotFound) && e == nil &&
		now.ID != belongs {
		r.world.fail("ID1", "%s belongs to cluster %016x, and has founded cluster %016x", m.disk.Path, belongs, now.ID)
		return
	}
	if err == nil {
		err = m.keeper.Check(ctx)
	}
	if err == nil {
		err = m.keeper.Register(ctx, meta.NodeRecord{ID: m.disk.Node, Incarnation: m.disk.Incarnation, UDP: "h:1",
			HTTP: "h:1", Shards: 1}, nil)
	}
	if errors.Is(err, identity.ErrTwin) {
		r.world.counters.add(&r.world.counters.TwinsRefused)
	}
	if err != nil {
		return
	}
	m.runs = true
	if o := m.original; o != nil && !o.runs {
		return // the clone is indistinguishable from the stopped original
	}
	if total := r.acked[m.disk.Incarnation]; m.has < total {
		r.world.fail("ID3", "a clone of %s serves with %d records, and %d were acknowledged under its incarnation",
			m.disk.Path, m.has, total)
	}
}

package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/btrlog/btrlog/internal/identity"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// Machines whose data directories are cloned. They are started and stopped in any order, may be cut
// off from each other, and use a bucket that is emptied and restored. Package identity decides
// which of them may start, as in a real node. A machine's records are represented by a number: how
// many of those acknowledged under its incarnation it has.

type machineRoom struct {
	w        *world
	rng      *rand.Rand
	store    *memory.Store
	kept     map[string][]byte // the bucket's content while it is empty; nil: it is not
	cat      *meta.Catalog
	machines []*machineOf
	acked    map[protocol.Incarnation]int
	cut      bool // the machines cannot reach each other
}

// machineOf is one machine of the room.
type machineOf struct {
	k    identity.Keeper
	disk identity.Directory
	has  int
	runs bool
	// original is the machine from which this one was cloned, until the original has renewed its
	// start. If the original stops before, nothing distinguishes the clone.
	original *machineOf
}

// twins runs this scenario at one instant of the world.
func (w *world) twins() {
	r := &machineRoom{w: w, rng: derive(w.p.seed, "machines"),
		store: memory.New(memory.Options{Name: "machines", Now: w.wall}), acked: map[protocol.Incarnation]int{}}
	var err error
	if r.cat, err = meta.New(r.store, meta.Config{Random: r.rng.Uint64, Now: w.wall, Sleep: sleepSeam}); err != nil {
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

func (r *machineRoom) blank(name string) *machineOf {
	return &machineOf{disk: identity.Directory{Path: name, Node: protocol.NodeID(name),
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
			r.w.c.add(&r.w.c.Clones)
			r.machines = append(r.machines, &machineOf{disk: m.disk, has: m.has, original: m})
		}
	case 5:
		r.cut = !r.cut
	case 6:
		r.swapBucket()
	case 7:
		r.look(true)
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
		r.w.c.add(&r.w.c.BucketsEmptied)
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

// look lets every running process check the store. If minute is set, it also renews its start.
func (r *machineRoom) look(minute bool) {
	for _, m := range r.machines {
		if !m.runs {
			continue
		}
		err := error(nil)
		if !r.w.mutant.Identity.BesideTwin {
			err = m.k.Look(context.Background())
		}
		if errors.Is(err, identity.ErrTwin) {
			r.w.c.add(&r.w.c.TwinsEnded)
			m.runs = false
		}
		if err == nil && minute && m.k.Renew(context.Background()) == nil {
			for _, o := range r.machines {
				if o.original == m {
					o.original = nil
				}
			}
		}
	}
}

func (r *machineRoom) start(m *machineOf) {
	ctx := context.Background()
	_, before := r.cat.LoadCluster(ctx)
	m.k = identity.Keeper{Catalog: r.cat, Dir: m.disk, Rules: r.w.mutant.Identity,
		Save: func(d identity.Directory) error { m.disk = d; return nil },
		Sleep: func(context.Context, time.Duration) error {
			r.look(false)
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
	err := m.k.Join(ctx)
	if now, e := r.cat.LoadCluster(ctx); belongs != 0 && errors.Is(before, meta.ErrNotFound) && e == nil &&
		now.ID != belongs {
		r.w.fail("ID1", "%s belongs to cluster %016x, and has founded cluster %016x", m.disk.Path, belongs, now.ID)
		return
	}
	if err == nil {
		err = m.k.Check(ctx)
	}
	if err == nil {
		err = m.k.Register(ctx, meta.NodeRecord{ID: m.disk.Node, Incarnation: m.disk.Incarnation, UDP: "h:1",
			HTTP: "h:1", Shards: 1}, nil)
	}
	if errors.Is(err, identity.ErrTwin) {
		r.w.c.add(&r.w.c.TwinsRefused)
	}
	if err != nil {
		return
	}
	m.runs = true
	if o := m.original; o != nil && !o.runs {
		return // the original stopped before it renewed its start: nothing distinguishes the clone
	}
	if total := r.acked[m.disk.Incarnation]; m.has < total {
		r.w.fail("ID3", "a clone of %s serves with %d records, and %d were acknowledged under its incarnation",
			m.disk.Path, m.has, total)
	}
}

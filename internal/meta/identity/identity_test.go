package identity

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

// host is a machine with a data directory, and perhaps a process that runs on it.
type host struct {
	k    Keeper
	disk Directory // what was saved
	runs bool
}

// place is a store with the hosts around it. Nobody there has a clock: who waits lets the others
// look.
type place struct {
	t     *testing.T
	store objstore.Store
	cat   *meta.Catalog
	hosts []*host
	cut   bool // hosts do not reach each other
}

func newPlace(t *testing.T) *place {
	p := &place{t: t}
	p.use(memory.New(memory.Options{}))
	return p
}

func (p *place) use(s objstore.Store) {
	rng := rand.New(rand.NewPCG(1, uint64(len(p.hosts)+1)))
	cat, err := meta.New(s, meta.Config{Random: rng.Uint64, Now: time.Now,
		Sleep: func(ctx context.Context, _ time.Duration) error { return ctx.Err() }})
	if err != nil {
		p.t.Fatal(err)
	}
	p.store, p.cat = s, cat
	for _, h := range p.hosts {
		h.k.Catalog = cat
	}
}

func (p *place) host(d Directory) *host {
	h := &host{disk: d}
	p.hosts = append(p.hosts, h)
	return h
}

func (p *place) blank(node string, inc protocol.Incarnation) *host {
	return p.host(Directory{Path: "/data/" + node, Node: protocol.NodeID(node), Incarnation: inc})
}

func (p *place) start(h *host) error {
	h.k = Keeper{Catalog: p.cat, Dir: h.disk, Save: func(d Directory) error { h.disk = d; return nil }}
	h.k.Ask = func(_ context.Context, r meta.NodeRecord) Sign {
		for _, o := range p.hosts {
			if o != h && o.runs && o.disk.Incarnation == r.Incarnation {
				if p.cut {
					return Silent
				}
				return Alive
			}
		}
		return Gone
	}
	h.k.Sleep = func(context.Context, time.Duration) error { p.look(); return nil }
	ctx := p.t.Context()
	err := h.k.Join(ctx)
	if err == nil {
		err = h.k.Check(ctx)
	}
	if err == nil {
		err = h.k.Register(ctx, meta.NodeRecord{ID: h.disk.Node, Incarnation: h.disk.Incarnation, UDP: "h:1",
			HTTP: "h:1", Shards: 1}, nil)
	}
	h.runs = err == nil
	return err
}

// look lets every process that runs look once, and ends those that must.
func (p *place) look() {
	for _, h := range p.hosts {
		if h.runs && errors.Is(h.k.Verify(p.t.Context()), ErrTwin) {
			h.runs = false
		}
	}
}

func (p *place) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *place) refused(what string, err, kind error) {
	p.t.Helper()
	if !errors.Is(err, kind) || strings.Contains(err.Error(), "%!") {
		p.t.Errorf("%s: %v, want %v", what, err, kind)
	}
}

func (p *place) remove(key string) { p.must(p.store.Delete(p.t.Context(), key)) }

// A directory of a cluster founds none, whatever the store has lost, and a store that has lost only
// the cluster's record gets it back.
func TestNobodyFoundsTwice(t *testing.T) {
	p := newPlace(t)
	a, b := p.blank("a", 1), p.blank("b", 2)
	p.must(p.start(a))
	p.must(p.start(b))
	right, cluster := p.store, a.disk.Cluster
	if cluster == 0 || b.disk.Cluster != cluster {
		t.Fatalf("clusters %x and %x", cluster, b.disk.Cluster)
	}
	p.remove("cluster.json")
	p.refused("a new node beside the records of a cluster", p.start(p.blank("c", 3)), ErrStoreLost)
	p.must(a.k.Verify(t.Context()))
	if c, err := p.cat.LoadCluster(t.Context()); err != nil || c.ID != cluster {
		t.Errorf("the cluster's record is back as %x, %v; want %x", c.ID, err, cluster)
	}

	p.use(memory.New(memory.Options{}))
	p.refused("a look at an empty store", a.k.Verify(t.Context()), ErrStoreLost)
	p.refused("a start on an empty store", p.start(b), ErrStoreLost)
	if err := p.start(b); !strings.Contains(err.Error(), "First check the store's URL, and the root") {
		t.Errorf("a mistyped store or root gets only this advice: %v", err)
	}
	if _, err := p.cat.LoadCluster(t.Context()); !errors.Is(err, meta.ErrNotFound) {
		t.Errorf("the empty store has a cluster: %v", err)
	}
	p.must(p.start(p.blank("d", 4))) // whoever is new may found one there
	p.refused("a look at another cluster's store", a.k.Verify(t.Context()), ErrStoreLost)
	p.use(right)
	p.must(a.k.Verify(t.Context()))
	p.must(p.start(b))
}

// A copy of a directory does not serve beside its original; and if it was started where it could
// not ask, neither serves any more.
func TestTwins(t *testing.T) {
	p := newPlace(t)
	a := p.blank("a", 1)
	p.must(p.start(a))
	twin := p.host(a.disk)
	p.refused("a copy beside its original", p.start(twin), ErrTwin)
	p.must(a.k.Verify(t.Context()))

	older := p.host(a.disk)
	p.must(a.k.Renew(t.Context()))
	p.cut = true
	p.refused("a copy of before a renewal", p.start(older), ErrTwin)
	p.must(a.k.Verify(t.Context()))

	young := p.host(a.disk)
	p.refused("a young copy that hears nothing of its original", p.start(young), ErrTwin)
	if a.runs {
		t.Error("the original goes on, and the copy was on record")
	}
	p.cut = false
	p.refused("the original once more", p.start(a), ErrTwin)
	p.refused("the copy once more", p.start(young), ErrTwin)
	p.must(p.start(p.blank("a", 5)))

	// Of two copies of a directory that nobody uses, one may start.
	b := p.blank("b", 2)
	p.must(p.start(b))
	b.runs = false
	other := p.host(b.disk)
	p.must(p.start(b))
	p.refused("the second of two copies", p.start(other), ErrTwin)
}

// A store that was restored from a backup names older starts than the directories: that is no twin.
func TestRestoredStoreIsNoTwin(t *testing.T) {
	p := newPlace(t)
	a := p.blank("a", 1)
	p.must(p.start(a))
	body, _, err := objstore.ReadAll(t.Context(), p.store, "nodes/a.json", 1<<20)
	p.must(err)
	for range 3 {
		p.must(a.k.Renew(t.Context()))
	}
	_, err = p.store.Put(t.Context(), "nodes/a.json", body, nil, objstore.Condition{})
	p.must(err)
	p.must(a.k.Verify(t.Context()))
	a.runs = false
	p.must(p.start(a))
}

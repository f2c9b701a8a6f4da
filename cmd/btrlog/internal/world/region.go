package world

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/objstore/memory"
)

var regionNames = []string{"east", "west", "north"}

// region is a cluster with its bucket.
type region struct {
	name     string
	number   byte
	id       string // of its cluster
	bucket   *bucket
	machines []*machine
	// auditor is the oracles' client, which no fault touches.
	auditor *btrlog.Client
	judge   *process
}

// An address is 127.REGION.KIND.NUMBER. It is one of the loopback, so that a part which lacks a
// seam cannot reach another machine.
const (
	nodeKind = iota
	bucketKind
	auditorKind
	clientKind // and all above
)

func (r *region) address(kind, number int) netip.Addr {
	return netip.AddrFrom4([4]byte{127, 100 + r.number, byte(kind + number>>8), byte(number)})
}

func regionOf(a netip.Addr) byte    { return a.As4()[1] - 100 }
func isAuditor(a netip.Addr) bool   { return a.As4()[2] == auditorKind }
func storeURL(region string) string { return storeScheme + "://" + region }

func nodeName(region string, index int) string { return fmt.Sprintf("%.1s%d", region, index+1) }

// build starts the clusters.
func (w *world) build() {
	if w.secure {
		w.ca = authtest.New()
		for _, right := range []string{"admin", "read", "append", "create", "trim", "delete"} {
			w.ca.Client(w.credentials(right), right, auth.Grant{Ops: parsed(auth.ParseOps(right))})
		}
		w.ca.Client(w.credentials(tenant), tenant, tenantGrant())
		w.ca.Token(w.credentials(tokenHolder), tokenHolder, tenantGrant(), 12*time.Hour)
	}
	for i, name := range regionNames[:w.setup.regions] {
		r := &region{name: name, number: byte(i)}
		skew := w.clocks * time.Duration(1-i%2*2)
		now := func() time.Time { return time.Now().Add(skew) }
		r.bucket = newBucket(w, r, memory.New(memory.Options{Name: name, Now: now}))
		w.regions = append(w.regions, r)
	}
	for _, r := range w.regions {
		w.bootRegion(r)
	}
	for _, r := range w.regions {
		w.awaitRegion(r)
	}
}

func (w *world) bootRegion(r *region) {
	for i := range w.nodes {
		m := newMachine(w, r, i, w.ca)
		r.machines = append(r.machines, m)
		m.boot()
	}
}

func (w *world) awaitRegion(r *region) {
	for _, m := range r.machines {
		if !awaits(m.serving, time.Minute) {
			panic(malformed("the node " + m.name + " does not start"))
		}
	}
	r.id = r.clusterID()
	r.judge = w.newProcessAt("the auditor", r.address(auditorKind, 1))
	r.auditor = parsed(r.judge.connect(r))
}

// credentials returns the directory for a right, or "" in a world without credentials.
func (w *world) credentials(right string) string {
	if !w.secure {
		return ""
	}
	return w.path("credentials", right)
}

func (w *world) region(name string) *region {
	i := slices.IndexFunc(w.regions, func(r *region) bool { return r.name == name || storeURL(r.name) == name })
	if i < 0 {
		panic(malformed(fmt.Sprintf("there is no region %q; they are east, west and north, up to --regions", name)))
	}
	return w.regions[i]
}

func (w *world) machine(name string) *machine {
	for _, r := range w.regions {
		for _, m := range r.machines {
			if m.name == name {
				return m
			}
		}
	}
	panic(malformed(fmt.Sprintf("there is no node %q; they are e1, e2 and so on, up to --nodes", name)))
}

// within returns a context of the auditor.
func (r *region) within(limit time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(r.judge.ctx, limit)
}

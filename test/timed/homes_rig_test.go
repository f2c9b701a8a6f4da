package timed_test

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// region is a cluster with a client of its own, and a store that can fall silent for the clients
// that list it.
type region struct {
	*cluster.Cluster
	name   string
	direct *btrlog.Client
	path   *mutedStore
}

// mutedStore lets reads hang while it is muted, as a cut link does.
type mutedStore struct {
	objstore.Store
	muted atomic.Bool
}

func (s *mutedStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if s.muted.Load() {
		<-ctx.Done()
	}
	return s.Store.Get(ctx, key, r)
}

func newRegions(t *testing.T, names ...string) (regions []*region) {
	t.Helper()
	for i, c := range cluster.NewRegions(t, len(names)) {
		path := &mutedStore{Store: c.Store}
		regions = append(regions, &region{Cluster: c, name: names[i], direct: c.Client(), path: path})
	}
	return regions
}

func eastAndWest(t *testing.T) (east, west *region) {
	t.Helper()
	regions := newRegions(t, "east", "west")
	return regions[0], regions[1]
}

// listing returns a client that lists the regions.
func listing(regions ...*region) *btrlog.Client {
	var clusters []btrlog.Cluster
	for _, r := range regions {
		clusters = append(clusters, btrlog.Cluster{Name: r.name, Store: r.path})
	}
	return regions[0].Client(cluster.Listing(clusters...))
}

// die stops the nodes, and mutes the store.
func (r *region) die() {
	r.path.muted.Store(true)
	for _, name := range cluster.Three {
		r.Stop(name)
	}
}

// switchTo moves all logs, and leaves their copies behind.
func (r *region) switchTo(to *region) {
	r.T.Helper()
	_, err := mirror.Switch(cluster.Patient(r.T), r.direct, to.direct, mirror.Options{})
	cluster.Must(r.T, err)
}

// copyTo gives another region a copy of all logs as they are now.
func (r *region) copyTo(to *region) {
	r.T.Helper()
	r.switchTo(to)
	to.switchTo(r)
}

func (r *region) promote() {
	r.T.Helper()
	_, err := mirror.Promote(cluster.Patient(r.T), r.direct, mirror.Options{})
	cluster.Must(r.T, err)
}

// fill creates a log with three records.
func (r *region) fill(name string) {
	r.T.Helper()
	r.Create(r.direct, name, btrlog.LogOptions{})
	w := r.Writer(r.direct, name)
	cluster.Fill(r.T, w, 3)
	cluster.Must(r.T, w.Close(r.T.Context()))
}

func (r *region) has(name string) bool {
	_, err := r.direct.Info(cluster.Patient(r.T), name)
	return err == nil
}

func wantHome(t *testing.T, client *btrlog.Client, name string, want *region) *btrlog.Client {
	t.Helper()
	home, err := client.Home(cluster.Patient(t), name)
	cluster.Must(t, err)
	if home.Cluster().Name != want.name {
		t.Fatalf("the home of %s is %s, want %s", name, home.Cluster().Name, want.name)
	}
	return home
}

func wantError(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !cluster.Mentions(text)(err) {
		t.Fatalf("got %v, want %v with %q", err, kind, text)
	}
}

package scale_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// elapse lets time pass on the clock of package synctest.
func elapse(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// proxy stands between the nodes and their store. It counts the requests, and delays each.
type proxy struct {
	objstore.Store
	delay time.Duration

	mu     sync.Mutex
	counts map[string]float64 // by method and directory, such as "GET logs"
}

func (*proxy) ListsPromptly() {}

func (p *proxy) pass(ctx context.Context, method, key string) {
	dir, _, _ := strings.Cut(key, "/")
	p.mu.Lock()
	if p.counts == nil {
		p.counts = map[string]float64{}
	}
	p.counts[method+" "+dir]++
	p.mu.Unlock()
	if p.delay > 0 {
		_ = elapse(ctx, p.delay) // the store notices a context that has ended
	}
}

func (p *proxy) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	p.pass(ctx, "GET", key)
	return p.Store.Get(ctx, key, r)
}

func (p *proxy) Head(ctx context.Context, key string) (objstore.Info, error) {
	p.pass(ctx, "GET", key)
	return p.Store.Head(ctx, key)
}

func (p *proxy) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	p.pass(ctx, "LIST", prefix)
	return p.Store.List(ctx, prefix, after, limit)
}

func (p *proxy) Put(
	ctx context.Context, key string, body []byte, metadata map[string]string, c objstore.Condition,
) (objstore.Info, error) {
	p.pass(ctx, "PUT", key)
	return p.Store.Put(ctx, key, body, metadata, c)
}

func (p *proxy) count(kind string) float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.counts[kind]
}

// take returns the counts since the last call.
func (p *proxy) take() map[string]float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	counts := p.counts
	p.counts = nil
	return counts
}

// sum adds the counts of the given directories, or of all.
func sum(counts map[string]float64, dirs ...string) (r cost.Requests) {
	for kind, n := range counts {
		method, dir, _ := strings.Cut(kind, " ")
		if len(dirs) > 0 && !strings.Contains(" "+strings.Join(dirs, " ")+" ", " "+dir+" ") {
			continue
		}
		switch method {
		case "GET":
			r.Gets += n
		case "PUT":
			r.Puts += n
		case "LIST":
			r.Lists += n
		}
	}
	return r
}

func near(t *testing.T, what string, counted, estimated, tolerance float64) {
	t.Helper()
	t.Logf("%s: counted %.0f, estimated %.0f", what, counted, estimated)
	if counted < estimated*(1-tolerance) || counted > estimated*(1+tolerance) {
		t.Errorf("%s: counted %.0f, but 'btrlog cost' estimates %.0f", what, counted, estimated)
	}
}

func newCatalog(t *testing.T, store objstore.Store, ahead int) *meta.Catalog {
	t.Helper()
	c, err := meta.New(store, meta.Config{Random: rand.Uint64, Now: time.Now, Sleep: elapse, Ahead: ahead})
	cluster.Must(t, err)
	return c
}

// stencil makes logs much faster than a catalog does, by copying the objects of one.
type stencil struct {
	name          string
	id            protocol.LogID
	record, claim []byte
}

func stencilOf(t *testing.T, store objstore.Store, name string, id protocol.LogID) *stencil {
	t.Helper()
	record, _, err := objstore.ReadAll(t.Context(), store, "logs/"+name+".json", 1<<20)
	cluster.Must(t, err)
	claim, _, err := objstore.ReadAll(t.Context(), store, fmt.Sprintf("ids/%v.json", id), 1<<20)
	cluster.Must(t, err)
	return &stencil{name: name, id: id, record: record, claim: claim}
}

func (s *stencil) copyTo(t *testing.T, store objstore.Store, name string, id protocol.LogID) {
	t.Helper()
	for key, body := range map[string][]byte{"logs/" + name: s.record, "ids/" + id.String(): s.claim} {
		body = bytes.Replace(body, []byte(s.name), []byte(name), 1)
		body = bytes.Replace(body, []byte(s.id.String()), []byte(id.String()), 1)
		_, err := store.Put(t.Context(), key+".json", body, nil, objstore.IfAbsent())
		cluster.Must(t, err)
	}
}

// addTombstones leaves in the store what creating and deleting that many logs would.
func addTombstones(t *testing.T, store objstore.Store, count int) {
	t.Helper()
	c := newCatalog(t, store, 0)
	log, err := c.Create(t.Context(), "job", meta.DefaultOptions())
	cluster.Must(t, err)
	cluster.Must(t, c.Delete(t.Context(), "job", meta.Owner{}))
	s := stencilOf(t, store, "job", log.Record.ID)
	for i := range count - 1 {
		s.copyTo(t, store, fmt.Sprintf("job-%06d", i), protocol.LogID(rand.Uint64()))
	}
}

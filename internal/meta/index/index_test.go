package index

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

type fixture struct {
	t       *testing.T
	store   objstore.Store
	catalog *meta.Catalog
}

func newFixture(t *testing.T, store objstore.Store, logs int) *fixture {
	t.Helper()
	f := &fixture{t: t, store: store}
	var err error
	f.catalog, err = meta.New(store, meta.Config{Random: rand.Uint64, Now: time.Now, Ahead: 8,
		Sleep: func(ctx context.Context, _ time.Duration) error { return ctx.Err() }})
	f.must(nil, err)
	f.must(f.catalog.Cluster(t.Context()))
	for i := range logs {
		// The store sorts "l1-a.json" before "l1.json", although the name sorts after it.
		f.must(f.catalog.Create(t.Context(), fmt.Sprint("l", i/2, []string{"", "-a"}[i%2]), meta.DefaultOptions()))
	}
	return f
}

func (f *fixture) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// refresh requires that a refresh leaves that many live logs after that many reads.
func (f *fixture) refresh(x *Index, logs int, reads int64) {
	f.t.Helper()
	before := f.catalog.Requests().Reads
	f.must(nil, x.Refresh(f.t.Context(), Listing{}))
	if got := f.catalog.Requests().Reads - before; len(x.Logs()) != logs || got != reads {
		f.t.Errorf("%d logs after %d reads, want %d after %d", len(x.Logs()), got, logs, reads)
	}
}

func TestAStoredIndexSavesTheReads(t *testing.T) {
	const logs = 9000 // enough for two stretches
	f := newFixture(t, memory.New(memory.Options{}), logs)
	ctx := t.Context()
	f.must(nil, f.catalog.Delete(ctx, "l7", meta.Owner{}))
	first := New(f.catalog, "")
	f.refresh(first, logs-1, 1+logs)
	f.must(nil, first.Store(ctx))

	f.must(f.catalog.Trim(ctx, "l8", 0, 5))
	f.must(nil, f.catalog.Delete(ctx, "l9", meta.Owner{}))
	f.must(f.catalog.Create(ctx, "l7", meta.DefaultOptions()))
	f.must(nil, f.store.Delete(ctx, "logs/l10.json")) // as if an older backup had been restored
	second := New(f.catalog, "")
	f.refresh(second, logs-2, 1+4)
	f.refresh(second, logs-2, 0)
	if l := second.Find("l8"); l.TrimBefore != 5 || !l.ChangedAfter(0) || second.Find("l11").ChangedAfter(0) {
		t.Errorf("the trimmed log: %+v", l)
	}

	body, _, err := objstore.ReadAll(ctx, f.store, "index/logs", 1<<30)
	f.must(nil, err)
	body[len(body)/2] ^= 1
	f.must(f.store.Put(ctx, "index/logs", body, nil, objstore.Always()))
	f.refresh(New(f.catalog, ""), logs-2, 1+logs-1)
}

func TestADamagedRecordIsReadAgain(t *testing.T) {
	f := newFixture(t, memory.New(memory.Options{}), 2)
	good, _, err := objstore.ReadAll(t.Context(), f.store, "logs/l0.json", 1<<20)
	f.must(nil, err)
	f.must(f.store.Put(t.Context(), "logs/l0.json", []byte("{"), nil, objstore.Always()))
	x := New(f.catalog, "")
	f.refresh(x, 2, 2)
	if err := x.Find("l0").Err(); !errors.Is(err, meta.ErrCorrupt) {
		t.Errorf("the damaged record: %v", err)
	}
	f.must(f.store.Put(t.Context(), "logs/l0.json", good, nil, objstore.Always()))
	f.refresh(x, 2, 1)
	f.must(nil, x.Find("l0").Err())
}

// slowStore calls wait after each read of a log's record.
type slowStore struct {
	objstore.Store
	wait func()
}

func (s *slowStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	body, info, err := s.Store.Get(ctx, key, r)
	if wait := s.wait; wait != nil && strings.HasPrefix(key, "logs/") {
		wait()
	}
	return body, info, err
}

func TestASlowReadDoesNotReplaceANewerOne(t *testing.T) {
	store := &slowStore{Store: memory.New(memory.Options{})}
	f := newFixture(t, store, 1)
	x := New(f.catalog, "")
	store.wait = func() {
		store.wait = nil
		f.must(f.catalog.Trim(t.Context(), "l0", 0, 5))
		f.must(x.Read(t.Context(), "l0"))
	}
	f.must(x.Read(t.Context(), "l0"))
	if got := x.Find("l0").TrimBefore; got != 5 {
		t.Errorf("the trim point is %d, want 5", got)
	}
}

func TestARunOfTombstonesIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &slowStore{Store: memory.New(memory.Options{})}
		f := newFixture(t, store, 0)
		for i := range 200 {
			f.must(f.catalog.Create(t.Context(), fmt.Sprint("job", i), meta.DefaultOptions()))
			f.must(nil, f.catalog.Delete(t.Context(), fmt.Sprint("job", i), meta.Owner{}))
		}
		store.wait = func() { <-time.After(time.Second) }
		ctx, done := timelimit.WithoutProgress(t.Context(), 10*time.Second, "no log")
		defer done()
		for _, err := range f.catalog.Logs(ctx, "") {
			t.Errorf("the catalog's listing: %v", err)
		}
		if err := New(f.catalog, "").Refresh(ctx, Listing{}); err != nil || ctx.Err() != nil {
			t.Errorf("the index: %v, %v", err, context.Cause(ctx))
		}
	})
}

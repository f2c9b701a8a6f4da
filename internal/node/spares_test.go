package node

import (
	"context"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// distantStore delays identity checks, and can hold uploads and checks back.
type distantStore struct {
	objstore.Store
	latency         atomic.Int64
	uploads, checks atomic.Int64 // that have begun
	// The test locks these to hold requests back. A check has then read the store already.
	uploading, checking sync.RWMutex
}

func (s *distantStore) Put(
	ctx context.Context, key string, body []byte, m map[string]string, c objstore.Condition,
) (objstore.Info, error) {
	if strings.Contains(key, "/arch/") {
		s.uploads.Add(1)
		s.uploading.RLock()
		defer s.uploading.RUnlock()
	}
	return s.Store.Put(ctx, key, body, m, c)
}

func (s *distantStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	body, info, err := s.Store.Get(ctx, key, r)
	if strings.HasSuffix(key, "/nodes/a.json") { // the last request of a check
		s.checks.Add(1)
		s.checking.RLock()
		defer s.checking.RUnlock()
		select {
		case <-time.After(time.Duration(s.latency.Load())):
		case <-ctx.Done():
		}
	}
	return body, info, err
}

func startWithDistantStore(t *testing.T) (*Node, *distantStore) {
	store := &distantStore{Store: newStore()}
	cfg := testConfig(t, "a", store)
	cfg.IdentityCheckEvery = time.Hour
	cfg.ArchiveCacheBytes = 6 * protocol.DefaultSegmentBytes
	return startNode(t, cfg), store
}

func TestADistantStoreGetsAsManyUploadsAsFitInMemory(t *testing.T) {
	n, store := startWithDistantStore(t)
	store.latency.Store(int64(10 * latencyPerSpare))
	before := n.ExpectedMemory()
	c := dial(t, n)
	x := &trio{t: t, nodes: [3]*Node{n, n, n}, clients: [3]*client{c, c, c}}
	first := func(protocol.LSN) int { return 1 }
	w := newWriter(11)
	w.set.Peers = []protocol.Incarnation{n.Incarnation()}
	c.begin(w)
	for segments := range protocol.LSN(3) { // the node learns the latency
		x.segments(w, 1, first)
		x.archived(11, 4*(segments+1))
	}

	store.uploading.Lock()
	release := sync.OnceFunc(store.uploading.Unlock)
	defer release()
	x.segments(w, 12, first)
	eventually(t, "five uploads, and seven that wait", func() bool {
		return store.uploads.Load() == 3+5 && n.crews.waitingJobs() == 7
	})
	if more := n.ExpectedMemory() - before; more < 3*protocol.DefaultSegmentBytes {
		t.Errorf("with three spare workers, the node expects only %d more bytes of memory", more)
	}
	release()
	x.archived(11, 4*15)
}

func TestOneSlowCheckAddsNoWorker(t *testing.T) {
	var checks guard
	pool := crewPool{cfg: &Config{ArchiveCacheBytes: 256 << 20}, storeLatency: checks.latency}
	for i, step := range []struct {
		took time.Duration
		want int64
	}{{time.Millisecond, 0}, {time.Second, 0}, {3 * latencyPerSpare, 0}, {time.Second, 3}, {time.Second, 3},
		{time.Second, 8}, {time.Millisecond, 0}} {
		checks.noteLatency(step.took)
		if pool.allowedSpares() != step.want {
			t.Errorf("after check %d, %d spare workers are allowed, want %d", i+1, pool.allowedSpares(), step.want)
		}
	}
}

// The bucket is emptied after one check has read it. That check must vouch for no later upload.
func TestUploadsShareOnlyACheckThatBeginsAfterThem(t *testing.T) {
	n, store := startWithDistantStore(t)
	before := store.checks.Load()
	store.checking.Lock()
	release := sync.OnceFunc(store.checking.Unlock)
	defer release()
	var uploads sync.WaitGroup
	uploads.Go(func() { _ = n.confirmUpload(t.Context(), time.Now()) })
	eventually(t, "the first check", func() bool { return store.checks.Load() > before })
	if err := store.Delete(t.Context(), "cluster/nodes/a.json"); err != nil {
		t.Fatal(err)
	}
	ended := time.Now()
	for range 8 {
		uploads.Go(func() {
			if n.confirmUpload(t.Context(), ended) == nil {
				t.Error("an upload to an emptied bucket was confirmed")
			}
		})
	}
	release()
	uploads.Wait()
	if checks := store.checks.Load() - before; checks >= 8 {
		t.Errorf("nine uploads took %d checks", checks)
	}
}

package cluster

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/base/slowlock"
	"github.com/btrlog/btrlog/objstore"
)

// storeDelay is what a request to an object store takes in a cloud.
const storeDelay = 30 * time.Millisecond

// DistantStore delays each request, and keeps a list of them.
type DistantStore struct {
	objstore.Store
	mu       sync.Mutex
	requests []distantRequest
}

type distantRequest struct {
	began, ended time.Time
	what         string
}

// ListsPromptly declares that this store has no listing lag.
func (*DistantStore) ListsPromptly() {}

func (s *DistantStore) travel(op, key string) {
	began := time.Now()
	<-time.After(storeDelay)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests = append(s.requests, distantRequest{began: began, ended: time.Now(), what: op + " " + key})
}

// Put waits, and passes the request on.
func (s *DistantStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, when objstore.Condition,
) (objstore.Info, error) {
	s.travel("put", key)
	return s.Store.Put(ctx, key, body, meta, when)
}

// Get waits, and passes the request on.
func (s *DistantStore) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	s.travel("get", key)
	return s.Store.Get(ctx, key, r)
}

// Head waits, and passes the request on.
func (s *DistantStore) Head(ctx context.Context, key string) (objstore.Info, error) {
	s.travel("head", key)
	return s.Store.Head(ctx, key)
}

// List waits, and passes the request on.
func (s *DistantStore) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	s.travel("list", prefix)
	return s.Store.List(ctx, prefix, after, limit)
}

// Delete waits, and passes the request on.
func (s *DistantStore) Delete(ctx context.Context, key string) error {
	s.travel("delete", key)
	return s.Store.Delete(ctx, key)
}

// WantSerial fails unless a step has at most so many requests one after the other.
func (s *DistantStore) WantSerial(t *testing.T, what string, most int, step func()) {
	t.Helper()
	began := time.Now()
	step()
	s.mu.Lock()
	defer s.mu.Unlock()

	var chain []string
	next := began
	for _, r := range s.requests { // in the order of their ends
		if !r.began.Before(next) {
			chain = append(chain, r.what)
			next = r.ended
		}
	}
	t.Logf("%s: %d serial requests", what, len(chain))

	// On the real clock, as under the race detector, a late goroutine looks like one more in the
	// chain.
	if len(chain) > most && slowlock.LetsTimePass {
		t.Errorf("%s should take at most %d:\n%s", what, most, strings.Join(chain, "\n"))
	}
}

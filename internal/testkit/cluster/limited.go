package cluster

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
)

// LimitedStore allows one write a second to each object, like Google Cloud Storage and Cloudflare
// R2. It refuses further writes with status 429, whatever their condition.
type LimitedStore struct {
	objstore.Store
	// Lifted switches the limit off.
	Lifted  atomic.Bool
	Refused atomic.Int64

	mu      sync.Mutex
	written map[string]time.Time
}

// NewLimitedStore wraps a store.
func NewLimitedStore(s objstore.Store) *LimitedStore {
	return &LimitedStore{Store: s, written: map[string]time.Time{}}
}

// LimitWrites puts a LimitedStore below the stores of a cluster that has no nodes or clients yet.
func (c *Cluster) LimitWrites() *LimitedStore {
	s := NewLimitedStore(c.Store.Store)
	c.Store.Store = s
	c.NodeStore.Store = s
	return s
}

// Put writes the object, unless it was written less than a second ago.
func (s *LimitedStore) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.written[key]) < time.Second && !s.Lifted.Load() {
		s.Refused.Add(1)
		return objstore.Info{}, &objstore.Error{Store: s.String(), Op: "put", Key: key, Err: errors.New("429"),
			Kind: remote.Reply{Op: "put", Status: http.StatusTooManyRequests, Sent: true}.Kind()}
	}
	info, err := s.Store.Put(ctx, key, body, meta, cond)
	if err == nil {
		s.written[key] = time.Now()
	}
	return info, err
}

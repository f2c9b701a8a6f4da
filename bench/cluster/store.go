package cluster

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// Outage is a way in which a Store fails.
type Outage int32

// The outages.
const (
	NoOutage Outage = iota
	Down
	Hanging
	ReadOnly
)

func (o Outage) String() string { return [...]string{"healthy", "down", "hanging", "read-only"}[o] }

// Distance is what makes a store slow. The zero value adds nothing.
type Distance struct {
	Request        time.Duration // is added to each request
	BytesPerSecond float64       // of each upload; zero means no limit
}

func (d *Distance) delay(uploaded int64) time.Duration {
	if d.BytesPerSecond == 0 || uploaded <= 0 {
		return d.Request
	}
	return d.Request + time.Duration(float64(uploaded)/d.BytesPerSecond*float64(time.Second))
}

// Store is a directory behind HTTP that fails on demand.
type Store struct {
	dir      string
	inner    objstore.Store
	server   *httptest.Server
	outage   atomic.Int32
	distance atomic.Pointer[Distance]
}

// ServeStore serves a new directory below parent.
func ServeStore(ctx context.Context, parent string) (s *Store, err error) {
	s = &Store{}
	if s.dir, err = os.MkdirTemp(parent, "btrlog-store-"); err != nil {
		return nil, err
	}
	if s.inner, err = objstore.Open(ctx, "file://"+s.dir); err != nil {
		return nil, errors.Join(err, os.RemoveAll(s.dir))
	}
	serve := httpstore.Handler(s.inner, "", httpstore.HandlerOptions{})
	s.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for Outage(s.outage.Load()) == Hanging && r.Context().Err() == nil {
			time.Sleep(50 * time.Millisecond)
		}
		if d := s.distance.Load(); d != nil {
			time.Sleep(d.delay(r.ContentLength))
		}
		switch o := Outage(s.outage.Load()); {
		case o == Down:
			http.Error(w, "the store is down", http.StatusServiceUnavailable)
		case o == ReadOnly && r.Method != http.MethodGet && r.Method != http.MethodHead:
			http.Error(w, "the store is read-only", http.StatusForbidden)
		default:
			serve.ServeHTTP(w, r)
		}
	}))
	return s, nil
}

// URL returns the store's URL for nodes and clients.
func (s *Store) URL() string { return s.server.URL }

// Set begins an outage, and ends the previous one.
func (s *Store) Set(o Outage) { s.outage.Store(int32(o)) }

// SetDistance applies to the requests from now on.
func (s *Store) SetDistance(d Distance) { s.distance.Store(&d) }

// Close stops the server and removes the directory.
func (s *Store) Close() error {
	s.Set(NoOutage)
	s.server.Close()
	return errors.Join(s.inner.Close(), os.RemoveAll(s.dir))
}

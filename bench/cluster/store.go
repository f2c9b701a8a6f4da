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

// Store is a directory behind HTTP that can be made slow.
type Store struct {
	dir      string
	inner    objstore.Store
	server   *httptest.Server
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
		if d := s.distance.Load(); d != nil {
			time.Sleep(d.delay(r.ContentLength))
		}
		serve.ServeHTTP(w, r)
	}))
	return s, nil
}

// URL returns the store's URL for nodes and clients.
func (s *Store) URL() string { return s.server.URL }

// SetDistance applies to the requests from now on.
func (s *Store) SetDistance(d Distance) { s.distance.Store(&d) }

// Close stops the server and removes the directory.
func (s *Store) Close() error {
	s.server.Close()
	return errors.Join(s.inner.Close(), os.RemoveAll(s.dir))
}

// Package bucket serves an S3 bucket on loopback whose replies a test can spoil, and runs programs
// against each kind of refusal. The programs use their real S3 backend. Its Proxy counts and delays
// the requests to any store, for tests and benchmarks.
package bucket

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// Env is the environment that a program needs for a Bucket. It keeps the SDK on this machine.
var Env = []string{
	"AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_REGION=us-east-1", "AWS_EC2_METADATA_DISABLED=true",
	"AWS_PROFILE=", "AWS_CONFIG_FILE=/dev/null", "AWS_SHARED_CREDENTIALS_FILE=/dev/null",
}

// Fault is what a Bucket does wrong. The zero Fault is none.
type Fault struct {
	// Status, if not zero, is the reply to every write.
	Status int
	// Present makes the object of each refused create exist, as if another attempt had written it.
	Present bool
	// Stall applies every request, but sends no byte of a reply's body. A reply that has stalled
	// stays so when the fault ends.
	Stall bool
	// Delay comes before every request.
	Delay time.Duration
	// From, if not empty, keeps the fault back until a write has this text in its key.
	From string
}

// Bucket is one path to some objects.
type Bucket struct {
	Objects *memory.Store
	// Freezer moves them to cold storage, as this path shows them.
	Freezer *faulty.Freezer

	server *httptest.Server
	closed chan struct{}

	mu      sync.Mutex
	fault   Fault
	spoiled []string // keys
}

// New serves an empty bucket until the test ends.
func New(t testing.TB) *Bucket { return serve(t, memory.New(memory.Options{Now: time.Now})) }

// OtherPath serves the same objects at another address, which has faults of its own.
func (b *Bucket) OtherPath(t testing.TB) *Bucket { return serve(t, b.Objects) }

func serve(t testing.TB, objects *memory.Store) *Bucket {
	b := &Bucket{Objects: objects, Freezer: &faulty.Freezer{Store: objects}, closed: make(chan struct{})}
	b.server = httptest.NewServer(http.HandlerFunc(b.serveS3))
	t.Cleanup(func() {
		close(b.closed)
		b.server.Close()
	})
	return b
}

// URL returns the URL of a prefix in the bucket. The prefix may be empty.
func (b *Bucket) URL(prefix string) string {
	return strings.TrimSuffix("s3://"+name+"/"+prefix, "/") + "?path-style=true&endpoint=" + b.server.URL
}

// Set replaces the fault.
func (b *Bucket) Set(f Fault) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fault = f
}

// Spoiled reports whether a request with this text in its key was refused or has stalled.
func (b *Bucket) Spoiled(text string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.spoiled, func(key string) bool { return strings.Contains(key, text) })
}

// faultFor returns the fault of one request.
func (b *Bucket) faultFor(key string, write bool) Fault {
	b.mu.Lock()
	defer b.mu.Unlock()
	if write && strings.Contains(key, b.fault.From) {
		b.fault.From = ""
	}
	f := b.fault
	if f.From != "" {
		return Fault{}
	}
	if !write {
		f.Status = 0
	}
	if f.Status != 0 || f.Stall {
		b.spoiled = append(b.spoiled, key)
	}
	return f
}

// hold waits for a channel, and drops the connection if the client or the test ends first.
func (b *Bucket) hold(r *http.Request, until <-chan time.Time) {
	select {
	case <-until:
		return
	case <-r.Context().Done():
	case <-b.closed:
	}
	panic(http.ErrAbortHandler)
}

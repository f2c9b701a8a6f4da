package httpstore

import (
	"context"
	"testing"
	"time"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// behindAHungStore returns a client whose first node answers, but waits for ever for its store. No
// timeout ends that wait. The second result is the store of the other node.
func behindAHungStore(t *testing.T) (*Store, *faulty.Store) {
	t.Parallel()
	objects := memory.New(memory.Options{})
	if _, err := objects.Put(t.Context(), "k", []byte("old"), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	hung := faulty.New(objects, faulty.Config{Delay: func(ctx context.Context, _ faulty.Op, _ string) error {
		<-ctx.Done()
		return ctx.Err()
	}})
	well := faulty.New(objects, faulty.Config{})
	s := client(t, Options{RequestTimeout: time.Hour, DialTimeout: time.Hour},
		serve(t, Handler(hung, "", HandlerOptions{}), true).URL,
		serve(t, Handler(well, "", HandlerOptions{}), true).URL)
	if !s.alive(t.Context(), s.given[0]) {
		t.Fatal("the first node does not answer")
	}
	return s, well
}

func wantSecondNode(t *testing.T, s *Store) {
	t.Helper()
	if _, first := s.inTurn(); first != 1 {
		t.Errorf("the next request begins with node %d, want node 1, which reaches the store", first)
	}
}

func TestReadMovesOnFromAHungStore(t *testing.T) {
	s, _ := behindAHungStore(t)
	if body, _, err := objstore.ReadAll(t.Context(), s, "k", 10); err != nil || string(body) != "old" {
		t.Fatalf("read %q, %v; want the object", body, err)
	}
	wantSecondNode(t, s)
}

func TestWriteStopsWaitingForAHungStoreAndIsNotResent(t *testing.T) {
	s, well := behindAHungStore(t)
	_, err := s.Put(t.Context(), "new", []byte("x"), nil, objstore.IfAbsent())
	isErr(t, "Put", err, objstore.ErrUnknown)
	if n := well.Requests(faulty.Puts); n != 0 {
		t.Errorf("the other node got %d writes; a write that may yet be applied must not be resent", n)
	}
	wantSecondNode(t, s)
}

package localdir

import (
	"context"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/objtest"
)

func open(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir, Options{})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestConformance(t *testing.T) {
	objtest.Run(t, func(t *testing.T) objstore.Store { return open(t, t.TempDir()) })
}

// An object that is deleted while a page with nothing else is put together does not end the
// listing.
func TestListBesideDeletions(t *testing.T) {
	s := open(t, t.TempDir())
	if _, err := s.Put(t.Context(), "b", nil, nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	stop, done := make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-stop:
				done <- nil
				return
			default:
			}
			if _, err := s.Put(context.Background(), "a", nil, nil, objstore.Always()); err != nil {
				done <- err
				return
			}
			if err := s.Delete(context.Background(), "a"); err != nil {
				done <- err
				return
			}
		}
	}()
	for range 3000 {
		page, err := s.List(t.Context(), "", "", 1)
		if err != nil {
			t.Fatal(err)
		}
		if len(page.Objects) == 0 {
			t.Fatalf("an empty page, more: %v", page.More)
		}
	}
	close(stop)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

package httpstore

import (
	"context"
	"errors"
	"maps"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// copied is a bucket that a tool has copied.
type copied struct{ objstore.Store }

func (copied) Head(_ context.Context, key string) (objstore.Info, error) {
	return objstore.Info{Key: key, Metadata: map[string]string{"clsn": "1", "copied_by": "a tool"}}, nil
}

func TestWhatACopyingToolAddsSpoilsNothing(t *testing.T) {
	bucket := copied{memory.New(memory.Options{})}
	s := client(t, Options{}, serve(t, Handler(bucket, "", HandlerOptions{}), true).URL)
	info, err := s.Head(t.Context(), "a/b/c")
	if err != nil || !maps.Equal(info.Metadata, map[string]string{"clsn": "1"}) {
		t.Errorf("%+v, %v", info, err)
	}
}

func TestColdObjectsKeepTheirClass(t *testing.T) {
	bucket := &faulty.Freezer{Store: memory.New(memory.Options{})}
	s := client(t, Options{}, serve(t, Handler(bucket, "", HandlerOptions{}), true).URL)
	_, written := s.Put(t.Context(), "k", []byte("v"), nil, objstore.Always())
	_, frozen := bucket.Freeze(t.Context(), "k")
	page, listed := s.List(t.Context(), "", "", 0)
	if err := errors.Join(written, frozen, listed); err != nil {
		t.Fatal(err)
	}
	_, _, read := s.Get(t.Context(), "k", objstore.Whole)
	for _, err := range []error{objstore.CheckReadable(t.Context(), s, page.Objects[0]), read} {
		if objstore.ColdClass(err) != faulty.ColdClass || objstore.Retryable(err) {
			t.Errorf("the cold object gives: %v", err)
		}
	}
}

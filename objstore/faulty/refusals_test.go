package faulty_test

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

func TestRefusalWhileAbsentOrPresent(t *testing.T) {
	states := map[string]faulty.Presence{"absent": faulty.Absent, "present": faulty.Present}
	for _, reply := range faulty.Refusals() {
		for refused, while := range states {
			s := newStore(1)
			if _, err := s.Put(t.Context(), "present", []byte("old"), nil, objstore.Always()); err != nil {
				t.Fatal(err)
			}
			s.Add(faulty.Rule{Ops: faulty.Puts, Fault: faulty.Refused, Reply: reply, While: while})
			for key := range states {
				_, err := s.Put(t.Context(), key, []byte("new"), nil, objstore.Always())
				body, _, _ := objstore.ReadAll(t.Context(), s, key, 10)
				if want := key != refused; (err == nil) != want || (string(body) == "new") != want {
					t.Errorf("%v while %s: the %s object holds %q after %v; applied should be %v",
						reply, refused, key, body, err, want)
				}
			}
		}
	}
}

func TestStalledReplies(t *testing.T) {
	stalls := 0
	s := faulty.New(memory.New(memory.Options{}),
		faulty.Config{Stall: func(context.Context, faulty.Op, string) { stalls++ }})
	s.Add(faulty.Rule{Fault: faulty.Stalled})
	_, err := s.Put(t.Context(), "k", make([]byte, 10), nil, objstore.Always())
	if !errors.Is(err, objstore.ErrUnknown) {
		t.Errorf("put: %v, want an unknown outcome", err)
	}
	if _, err := s.Head(t.Context(), "k"); err != nil {
		t.Errorf("head: %v, want the object of the stalled put", err)
	}
	if _, err := s.List(t.Context(), "", "", 0); !errors.Is(err, objstore.ErrUnavailable) {
		t.Errorf("list: %v, want unavailable", err)
	}
	if _, _, err := objstore.ReadAll(t.Context(), s, "k", 10); !errors.Is(err, objstore.ErrUnavailable) {
		t.Errorf("get: %v, want unavailable", err)
	}
	if stalls != 3 {
		t.Errorf("%d replies stalled, want those of put, list and get", stalls)
	}
}

func TestStallEndsWithItsContext(t *testing.T) {
	s := newStore(1)
	if _, err := s.Put(t.Context(), "k", make([]byte, 10), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	s.Add(faulty.Rule{Fault: faulty.Stalled})
	ctx, cancel := context.WithCancel(t.Context())
	body, _, err := s.Get(ctx, "k", objstore.Whole)
	cancel()
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(body)
	if len(got) != 5 || !errors.Is(err, context.Canceled) {
		t.Errorf("read %d bytes and then %v; want half of the body and the context's error", len(got), err)
	}
}

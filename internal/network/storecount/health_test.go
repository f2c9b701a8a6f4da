package storecount

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// watchedStore returns a store with the object "present", and the faulty store beneath it.
func watchedStore(t *testing.T, c faulty.Config) (objstore.Store, *faulty.Store, *Health) {
	back := faulty.New(memory.New(memory.Options{}), c)
	h := new(Health)
	counter := New("test", h)
	counter.WatchWrites()
	s := counter.Wrap(back)
	if _, err := s.Put(t.Context(), "present", []byte("body"), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	return s, back, h
}

func TestEveryRefusalCounts(t *testing.T) {
	for _, reply := range faulty.Refusals() {
		s, back, h := watchedStore(t, faulty.Config{})
		for _, key := range []string{"present", "not/../a key"} {
			_, _ = s.Put(t.Context(), key, nil, nil, objstore.IfAbsent()) // Health is what is tested
		}
		if _, err := h.Refusing(); err != nil {
			t.Errorf("the caller's own mistake counts as a refusal: %v", err)
		}
		back.Add(faulty.Rule{Ops: faulty.Puts, Fault: faulty.Refused, Reply: reply, Count: 1})
		for _, want := range []bool{true, false} {
			_, _ = s.Put(t.Context(), "absent", nil, nil, objstore.IfAbsent())
			if _, err := h.Refusing(); (err != nil) != want || h.DoubtsWrites() != want {
				t.Errorf("%v: the refusal is %v; want one: %v", reply, err, want)
			}
		}
	}
}

func TestStalledBodyIsAFailure(t *testing.T) {
	s, back, h := watchedStore(t, faulty.Config{Stall: func(context.Context, faulty.Op, string) {}})
	back.Add(faulty.Rule{Fault: faulty.Stalled, Count: 1})
	for _, want := range []bool{true, false} {
		_, _, _ = objstore.ReadAll(t.Context(), s, "present", 10) // Health is what is tested
		if _, err := h.Failing(); (err != nil) != want {
			t.Errorf("the failure is %v; want one: %v", err, want)
		}
	}
}

func TestSlowStoreOutlastsAPatientLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, back, h := watchedStore(t, faulty.Config{Delay: func(context.Context, faulty.Op, string) error {
			<-time.After(2 * time.Second)
			return nil
		}})
		shown := 0
		ctx, stop := timelimit.Patient(t.Context(), 5*time.Second, func(_, _ time.Duration) { shown++ })
		defer stop()
		for range 10 {
			if _, _, err := objstore.ReadAll(ctx, s, "present", 10); err != nil {
				t.Fatalf("a slow store that answers: %v", err)
			}
		}
		if h.Slow() != 2*time.Second || shown != 9 {
			t.Errorf("reads take %v, and %d showed progress; want 2s, and all but the first", h.Slow(), shown)
		}
		back.Add(faulty.Rule{Fault: faulty.Unavailable})
		for range 3 {
			_, _ = s.Head(ctx, "present") // a failure must not restart the limit
		}
		if ctx.Err() != context.DeadlineExceeded {
			t.Errorf("after 6 s of failures, the limit has %v; want it to have expired", ctx.Err())
		}
	})
}

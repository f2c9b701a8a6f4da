package lst

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A follower that waits where its range ends gets every record, beside writers that commit alone,
// together and in split phases, and never sleeps over one: the writer waits for it after each
// batch.
func TestWaitForRecords(t *testing.T) {
	opt := Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 1}), SegmentBytes: 1 << 20}
	s := mustOpen(t, "/db", opt)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	const records = 3000
	got := make(chan uint64)
	done := make(chan error, 1)
	go func() {
		v, next := s.View(), uint64(0)
		for next < records {
			if err := v.Wait(ctx, sid(1), next); err != nil {
				done <- err
				return
			}
			it := v.Range(sid(1), next, records)
			for it.Next() {
				next = it.Seq() + 1
				got <- it.Seq()
			}
		}
		done <- v.Wait(ctx, sid(1), next) // ends with Close
	}()
	for seq := range uint64(records) {
		var b Batch
		b.Append(sid(1), seq, []byte("x"))
		if seq%3 > 0 {
			if _, err := s.Commit(&b, Acknowledged); err != nil {
				t.Fatal(err)
			}
		} else if w, err := s.Prepare(&b); err != nil {
			t.Fatal(err)
		} else if err := s.Complete(w, w.Execute()); err != nil {
			t.Fatal(err)
		}
		select {
		case n := <-got:
			if n != seq {
				t.Fatalf("record %d came, want %d", n, seq)
			}
		case err := <-done:
			t.Fatalf("the follower ended in front of record %d: %v", seq, err)
		}
	}
	v := s.View()
	short, stop := context.WithCancel(ctx)
	stop()
	if err := v.Wait(short, sid(2), 0); !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled: %v", err)
	}
	if r, err := OpenReadOnly("/db", opt); err != nil {
		t.Fatal(err)
	} else if err := r.View().Wait(ctx, sid(1), records); !errors.Is(err, ErrInvalid) {
		t.Fatalf("in a reader: %v", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; !errors.Is(err, ErrClosed) {
		t.Fatalf("after Close: %v", err)
	}
}

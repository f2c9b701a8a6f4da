package lst

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A commit that waits for the disk ends with its context. Committing the batch again reveals the
// outcome.
func TestCommitEndsWhileTheDiskHangs(t *testing.T) {
	held, s := heldStore(t)
	defer s.Close()
	ctx, cancel := context.WithCancel(context.Background())
	release := make(chan struct{})
	held.hold(nil, func() { cancel(); <-release })
	var b Batch
	b.Append(sid(1), 1, []byte("slow"))
	if _, err := s.CommitContext(ctx, &b, Forced); !errors.Is(err, context.Canceled) {
		t.Fatalf("a commit on a disk that hangs: %v", err)
	}
	close(release)
	if _, err := s.CommitContext(context.Background(), &b, Forced); !errors.Is(err, ErrExists) {
		t.Fatalf("the same batch again: %v", err)
	}
	b.Append(sid(1), 2, []byte("next"))
	if _, err := s.CommitContext(ctx, &b, Forced); !errors.Is(err, context.Canceled) || s.View().Has(sid(1), 2) {
		t.Fatalf("a commit whose context had ended: %v", err)
	}
}

// A commit that is given up while it waits for its turn is never written: it cannot undo what is
// committed later.
func TestCommitGivenUpIsNotWritten(t *testing.T) {
	held, s := heldStore(t)
	defer s.Close()
	entered, release := make(chan struct{}), make(chan struct{})
	var once sync.Once
	held.hold(func() error { once.Do(func() { close(entered); <-release }); return nil }, nil)
	var size atomic.Int64 // of the batches that are to be written
	put := func(ctx context.Context, val string) error {
		var b Batch
		b.Put([]byte("key"), []byte(val))
		_, err := s.CommitContext(ctx, &b, Acknowledged)
		if err == nil {
			size.Add(int64(b.Bytes()))
		}
		return err
	}
	queued := func(n int) {
		for deadline := time.Now().Add(2 * time.Minute); ; runtime.Gosched() {
			s.queueMu.Lock()
			now := len(s.queue)
			s.queueMu.Unlock()
			if now == n {
				return
			}
			if time.Now().After(deadline) {
				t.Errorf("waited two minutes for %d commits in the queue, there are %d", n, now)
				return
			}
		}
	}
	errs := make(chan error, 2)
	go func() { errs <- put(context.Background(), "first") }()
	<-entered
	ctx, cancel := context.WithCancel(context.Background())
	go func() { queued(1); cancel() }()
	if err := put(ctx, "given up"); !errors.Is(err, context.Canceled) {
		t.Fatalf("a commit that waits for its turn: %v", err)
	}
	go func() { errs <- put(context.Background(), "last") }()
	queued(2)
	before := s.Stats().WrittenBytes
	close(release)
	for range 2 {
		if err := <-errs; err != nil {
			t.Fatal(err)
		}
	}
	if got, err := s.View().GetKV([]byte("key"), nil); err != nil || string(got) != "last" {
		t.Errorf("the key is %q %v", got, err)
	}
	if n := s.Stats().WrittenBytes - before; n != size.Load() {
		t.Errorf("%d bytes were written, two batches have %d", n, size.Load())
	}
}

func TestCommitContextDoesNotAllocate(t *testing.T) {
	_, opt := memStore(12, Buffered)
	opt.Inline, opt.SegmentBytes, opt.TailCacheBytes, opt.SnapshotInterval = false, 64<<20, -1, time.Hour
	opt.SnapshotRecords, opt.SnapshotBytes = 1<<30, 1<<40
	s := mustOpen(t, "/db", opt)
	defer s.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var b Batch
	seq, msg := uint64(0), make([]byte, 100)
	one := func() {
		b.Reset()
		b.Append(sid(1), seq, msg)
		if _, err := s.CommitContext(ctx, &b, Acknowledged); err != nil {
			t.Fatal(err)
		}
		seq++
	}
	for range 2000 {
		one()
	}
	limit := 0.5 // the disk in memory allocates as its file grows
	if underRace {
		limit = 8 // its instruments allocate, and it makes pools forget
	}
	if n := testing.AllocsPerRun(20_000, one); n > limit {
		t.Fatalf("%.2f allocations per commit", n)
	}
}

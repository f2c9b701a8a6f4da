//go:build unix

package localdir

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

func awaitAbandoned(t *testing.T, s *Store) {
	t.Helper()
	wait.For(t, "the abandoned requests to end", func() bool { return s.abandoned.Load() == 0 })
}

// Opening a FIFO blocks in the kernel, as opening a file on a hung disk does.
func TestHungDiskEndsEachRequest(t *testing.T) {
	s, err := Open(t.TempDir(), Options{StallTimeout: time.Millisecond, LockTimeout: time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mkfifo(s.path("k"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	_, head := s.Head(ctx, "k")
	_, _, get := s.Get(ctx, "k", objstore.Whole)
	_, put := s.Put(ctx, "k", nil, nil, objstore.IfAbsent())
	if !objstore.Retryable(head) || !objstore.Retryable(get) || !errors.Is(put, objstore.ErrUnknown) {
		t.Errorf("want two unavailable reads and an unknown write; got:\n%v", errors.Join(head, get, put))
	}
	disk, err := os.OpenFile(s.path("k"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	awaitAbandoned(t, s)
	if err := errors.Join(disk.Close(), s.Close()); err != nil {
		t.Fatal(err)
	}
}

// The caller may reuse its buffer as soon as Put has returned.
func TestAbandonedPutIsNotApplied(t *testing.T) {
	s, err := Open(t.TempDir(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	resume := make(chan struct{})
	s.step = func(step string) {
		if step == "temp-header" {
			cancel()
			<-resume
		}
	}
	if _, err := s.Put(ctx, "k", []byte("body"), nil, objstore.Always()); !errors.Is(err, objstore.ErrUnknown) {
		t.Errorf("a write that is stuck: %v, want an unknown outcome", err)
	}
	close(resume)
	awaitAbandoned(t, s)
	if _, err := s.Head(t.Context(), "k"); !errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("after the disk has recovered: %v, want no object", err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

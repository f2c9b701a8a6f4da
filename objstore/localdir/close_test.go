package localdir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/btrlog/btrlog/objstore"
)

// pausedPut starts a large Put, and returns once that has written its temporary file. It holds no
// lock there. It goes on when resume is closed.
func pausedPut(ctx context.Context, t *testing.T) (s *Store, resume chan struct{}, result chan error) {
	s, err := Open(t.TempDir(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	resume = make(chan struct{})
	s.step = func(step string) {
		if step == "temp-synced" {
			<-resume
		}
	}
	result = make(chan error, 1)
	go func() {
		_, err := s.Put(ctx, "folder/k", make([]byte, smallBytes+1), nil, objstore.Always())
		result <- err
	}()
	synctest.Wait()
	return s, resume, result
}

// The handlers of an HTTP/2 server outlive it. Whoever then closes the store may go on to copy or
// remove its directory.
func TestCloseWaitsForWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, resume, put := pausedPut(t.Context(), t)
		var returned atomic.Bool
		closed := make(chan error)
		go func() {
			err := s.Close()
			returned.Store(true)
			closed <- err
		}()
		synctest.Wait()
		if returned.Load() {
			t.Error("Close has returned during a write")
		}

		close(resume)
		if err := errors.Join(<-put, <-closed); err != nil {
			t.Fatal(err)
		}
	})
}

func TestAbandonedPutCreatesNothingAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		s, resume, put := pausedPut(ctx, t)
		cancel()
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		if err := <-put; !errors.Is(err, objstore.ErrUnknown) {
			t.Errorf("a write that is stuck: %v, want an unknown outcome", err)
		}

		close(resume)
		synctest.Wait()
		if _, err := os.Stat(filepath.Dir(s.path("folder/k"))); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the object's directory: %v, want none", err)
		}
		if locks, err := os.ReadDir(filepath.Join(s.dir, lockDir)); err != nil || len(locks) > 0 {
			t.Errorf("lock files: %v, %v; want none", locks, err)
		}
	})
}

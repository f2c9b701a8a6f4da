package lst

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

// A commit that needs the next segment waits if another goroutine is creating it or has just used
// it. It must not report a full disk.
func TestNextSegmentIsMadeByAnother(t *testing.T) {
	s := mustOpen(t, "/db", Options{FS: vfs.NewMem(vfs.MemOptions{Seed: 1}), SegmentBytes: 32 << 10})
	stop := make(chan struct{})
	var others sync.WaitGroup
	for range 4 {
		others.Add(1)
		go func() {
			defer others.Done()
			for {
				select {
				case <-stop:
					return
				default:
					s.ensureSpare()
					runtime.Gosched()
				}
			}
		}()
	}
	for i := range 20 {
		s.mu.Lock()
		s.spare = nil // somebody rolled
		for begin := time.Now(); time.Since(begin) < 2*time.Millisecond; {
			runtime.Gosched() // a mutex that others wait for this long goes to them, not back to us
		}
		err := s.waitSpare(roomFree)
		s.mu.Unlock()
		if err != nil {
			t.Errorf("round %d: %v", i, err)
			break
		}
	}
	close(stop)
	others.Wait()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}

package lst

import (
	"sync"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// hookedLock is a lock that lets something happen just after it is released.
type hookedLock struct {
	sync.Locker
	then func()
}

func (o hookedLock) Unlock() {
	o.Locker.Unlock()
	o.then()
}

// A lookup finds its stream or key not loaded yet. Before it reads the snapshot, a reclaim loads
// everything, and drops that snapshot's segment.
func TestAReclaimMayOvertakeALookup(t *testing.T) {
	for name, finds := range map[string]func(*coldState) (bool, error){
		"stream": func(c *coldState) (bool, error) {
			st, err := c.stream(sid(1))
			return st != nil, err
		},
		"key": func(c *coldState) (bool, error) {
			e, err := c.kv([]byte("key"))
			return e != nil, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			opt := Options{FS: vfs.NewMem(vfs.MemOptions{}), SegmentBytes: 64 << 10, Inline: true, lazyInline: true}
			s := mustOpen(t, "/db", opt)
			replace := func(seq uint64) {
				var b Batch
				b.Put([]byte("key"), []byte("value"))
				b.Trim(sid(1), seq)
				b.Append(sid(1), seq, make([]byte, 10<<10))
				if _, err := s.Commit(&b, Forced); err != nil {
					t.Fatal(err)
				}
			}
			replace(0)
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}

			s = mustOpen(t, "/db", opt)
			s.index.lock = hookedLock{Locker: &s.mu, then: func() {
				s.index.lock = &s.mu
				for seq := range uint64(10) {
					replace(seq + 1)
				}
				if dropped, err := s.Reclaim(); dropped == 0 || err != nil {
					t.Fatalf("Reclaim has dropped %d segments, error %v", dropped, err)
				}
			}}
			found, err := finds(s.index.cold.Load())
			if !found || err != nil || s.Err() != nil {
				t.Errorf("found: %v, error %v; the store's error is %v", found, err, s.Err())
			}
		})
	}
}

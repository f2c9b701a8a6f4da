package lst

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// fullStore is a store whose first segment holds a record of each of some streams, and whose disk,
// or budget, is full of the records of stream 0.
type fullStore struct {
	*Store
	t    *testing.T
	opt  Options
	next uint64 // of stream 0
	b    Batch
}

const (
	pins = 4   // streams 1 to 4
	keys = 150 // 90 KB, which each base snapshot carries forward
)

// eachFullStore runs a test with stores that are full in different ways.
func eachFullStore(t *testing.T, test func(t *testing.T, s *fullStore)) {
	for _, mode := range []Mode{Buffered, Direct} {
		for _, least := range []int64{64 << 10, 2 << 20} {
			for _, budget := range []int64{0, 8 << 20} {
				for _, inline := range []bool{false, true} {
					if underRace && (inline || budget > 0 || least > 64<<10) {
						continue
					}
					t.Run(fmt.Sprintf("mode%d/least%dK/budget%dM/inline%v", mode, least>>10, budget>>20, inline),
						func(t *testing.T) {
							d := vfs.NewMem(vfs.MemOptions{Seed: 1})
							if budget == 0 {
								d.SetCapacity(8 << 20)
							}
							s := &fullStore{t: t, opt: Options{FS: d, Mode: mode, SegmentBytes: 2 << 20,
								MinSegmentBytes: least,
								DiskBudgetBytes: budget, Inline: inline, TailCacheBytes: -1}}
							s.Store = mustOpen(t, "/db", s.opt)
							for n := range pins {
								appendOne(t, s.Store, sid(1+n), 0, []byte("pin"), Forced)
							}
							for i := range keys {
								if err := s.commit(func(b *Batch) {
									b.Put(fmt.Appendf(nil, "key %d", i),
										payload(0, i, 600))
								}); err != nil {
									t.Fatal(err)
								}
							}
							if s.fill() < 1000 {
								t.Fatal("hardly any record fits")
							}
							test(t, s)
							if err := s.Close(); err != nil {
								t.Fatal(err)
							}
						})
				}
			}
		}
	}
}

// fill appends records until there is no space, and returns how many there were.
func (s *fullStore) fill() (n int) {
	for ; ; n++ {
		err := s.commit(func(b *Batch) { b.Append(sid(0), s.next, payload(0, int(s.next), 500)) })
		if errors.Is(err, ErrNoSpace) {
			return n
		}
		if err != nil {
			s.t.Fatal(err)
		}
		s.next++
	}
}

func (s *fullStore) commit(ops func(b *Batch)) error {
	s.b.Reset()
	ops(&s.b)
	_, err := s.Commit(&s.b, Forced)
	return err
}

// trimUntilRefused trims stream 0 record by record, which frees no segment.
func (s *fullStore) trimUntilRefused() {
	st, _ := s.View().Stat(sid(0))
	for seq := st.First + 1; seq < s.next; seq++ {
		if err := s.commit(func(b *Batch) { b.Trim(sid(0), seq) }); errors.Is(err, ErrNoSpace) {
			return
		} else if err != nil {
			s.t.Fatal(err)
		}
	}
}

// mustGoOn checks that the trimmed space becomes usable again.
func (s *fullStore) mustGoOn() {
	s.t.Helper()
	if _, err := s.Reclaim(); err != nil {
		s.t.Fatalf("reclaim: %v: %+v", err, s.Retention())
	}
	if n := s.fill(); n < 1000 {
		s.t.Fatalf("only %d records fit behind the trims: %+v", n, s.Retention())
	}
}

// Any number of trims that free nothing leave space for the one that frees the store.
func TestFullStoreKeepsRoomForTheLastTrim(t *testing.T) {
	eachFullStore(t, func(t *testing.T, s *fullStore) {
		for range 3 {
			s.trimUntilRefused()
			err := s.commit(func(b *Batch) {
				for n := range pins {
					b.Trim(sid(1+n), 1)
				}
				b.Trim(sid(0), s.next-1)
			})
			if err != nil {
				t.Fatalf("the trim that frees everything: %v", err)
			}
			s.mustGoOn()
		}
	})
}

// Consumers that do not know of each other free a full store together, each with a trim of its own.
func TestFullStoreIsFreedByManyConsumers(t *testing.T) {
	eachFullStore(t, func(t *testing.T, s *fullStore) {
		s.trimUntilRefused()
		for n := range pins {
			if err := s.commit(func(b *Batch) { b.Trim(sid(1+n), 1) }); err != nil {
				t.Fatalf("consumer %d: %v", n, err)
			}
		}
		if err := s.commit(func(b *Batch) { b.Trim(sid(0), s.next) }); err != nil {
			t.Fatalf("the last consumer: %v", err)
		}
		s.mustGoOn()
	})
}

// Whatever is tried on a full store, and however often it is restarted, it can be freed afterwards.
func TestFullStoreCanAlwaysBeFreed(t *testing.T) {
	eachFullStore(t, func(t *testing.T, s *fullStore) {
		r := rand.New(rand.NewPCG(1, 2))
		trim := uint64(0)
		for i := range 300 {
			var err error
			switch r.IntN(8) {
			case 0:
				err = s.Snapshot()
			case 1:
				_, err = s.Reclaim()
			case 2:
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
				s.Store = mustOpen(t, "/db", s.opt)
			case 3:
				err = s.commit(func(b *Batch) { b.Put(fmt.Appendf(nil, "key %d", i%20), payload(0, i, 300)) })
			case 4:
				err = s.commit(func(b *Batch) { b.Delete(fmt.Appendf(nil, "key %d", i%20)) })
			default:
				err = s.commit(func(b *Batch) { b.Trim(sid(0), trim+1) })
				if err == nil {
					trim++
				}
			}
			if err != nil && !errors.Is(err, ErrNoSpace) {
				t.Fatal(err)
			}
		}
		err := s.commit(func(b *Batch) {
			for n := range pins {
				b.DeleteStream(sid(1 + n))
			}
			b.Truncate(sid(0), 0)
		})
		if err != nil {
			t.Fatalf("the trim that frees everything: %v", err)
		}
		s.next = trim
		s.mustGoOn()
	})
}

// A full store can be freed in the smallest steps, too: one segment at a time, and full again after
// each.
func TestFullStoreIsFreedSegmentBySegment(t *testing.T) {
	eachFullStore(t, func(t *testing.T, s *fullStore) {
		s.trimUntilRefused()
		for n := range pins {
			if err := s.commit(func(b *Batch) { b.Trim(sid(1+n), 1) }); err != nil {
				t.Fatal(err)
			}
		}
		first := s.next
		for step := 0; s.next < 3*first; step++ {
			st, _ := s.View().Stat(sid(0))
			lowest, err := s.View().Locate(sid(0), st.First)
			if err != nil {
				t.Fatal(err)
			}
			end := st.First
			for at := lowest; err == nil && at.Segment == lowest.Segment; end++ {
				at, err = s.View().Locate(sid(0), end+1)
			}
			if err := s.commit(func(b *Batch) { b.Trim(sid(0), end) }); err != nil {
				t.Fatalf("step %d, %d of %d records: %v: %+v", step, s.next, first, err, s.Retention())
			}
			if _, err := s.Reclaim(); err != nil {
				t.Fatalf("step %d, %d of %d records: %v: %+v", step, s.next, first, err, s.Retention())
			}
			s.fill()
		}
	})
}

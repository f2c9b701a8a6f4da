package lst_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

func isBefore(a, b lst.Location) bool {
	return a.Segment < b.Segment || a.Segment == b.Segment && a.Offset < b.Offset
}

// A false alarm here would make a node doubt all its logs after a plain power failure.
func TestOnlyAnOlderCopyEndsBeforeWhatWasDurable(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			disk := vfs.NewMem(vfs.MemOptions{Seed: seed, BlockBytes: 512 << (3 * (seed % 2))})
			open := func(on *vfs.Mem) (*lst.Store, lst.Location) {
				s, report, err := lst.Open("store", lst.Options{FS: on, Mode: lst.Mode(random.IntN(2)),
					SegmentBytes: 256 << 10, Salvage: true, Inline: seed%3 == 0})
				if err != nil {
					t.Fatal(err)
				}
				return s, report.End
			}
			commit := func(s *lst.Store, durability lst.Durability) {
				stream := lst.StreamID{byte(random.IntN(3))}
				state, _ := s.View().Stat(stream)
				var b lst.Batch
				b.Append(stream, state.EOF, make([]byte, 1<<random.IntN(16)+random.IntN(100)))
				if _, err := s.Commit(&b, durability); err != nil {
					t.Fatal(err)
				}
			}

			var durable lst.Location
			for life := range 20 {
				s, end := open(disk)
				if life == 0 {
					commit(s, lst.Forced)
				}
				if isBefore(end, durable) {
					t.Fatalf("life %d begins at %v, but %v was durable", life, end, durable)
				}
				if random.IntN(3) == 0 {
					older := disk.Clone()
					commit(s, lst.Forced)
					copied, end := open(older)
					if !isBefore(end, s.Durable()) {
						t.Fatalf("a copy that lacks a commit ends at %v, and the store at %v", end, s.Durable())
					}
					_ = copied.Close()
				}
				for range random.IntN(12) {
					commit(s, []lst.Durability{lst.Acknowledged, lst.Forced}[random.IntN(2)])
				}

				ending := random.IntN(3)
				if ending == 0 {
					_ = s.Close()
				}
				durable = s.Durable()
				if ending == 1 {
					disk = disk.Clone()
				} else {
					disk = disk.Crash()
				}
				_ = s.Close() // it fails after a crash
			}
		})
	}
}

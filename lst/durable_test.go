package lst_test

import (
	"bytes"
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

// A false alarm here would make a node doubt all its logs because of one damaged record.
func TestASalvagedStoreDoesNotEndBeforeWhatWasDurable(t *testing.T) {
	t.Parallel()
	for _, damaged := range []string{"first", "last"} {
		for _, mode := range []lst.Mode{lst.Direct, lst.Buffered} {
			disk := vfs.NewMem(vfs.MemOptions{BlockBytes: 512})
			options := lst.Options{FS: disk, Mode: mode, SegmentBytes: 256 << 10, Salvage: true, Inline: true}
			s, _, err := lst.Open("store", options)
			if err != nil {
				t.Fatal(err)
			}
			for seq, text := range []string{"first", "second", "last"} {
				var b lst.Batch
				b.Append(lst.StreamID{1}, uint64(seq), bytes.Repeat([]byte(text), 20))
				if _, err := s.Commit(&b, lst.Forced); err != nil {
					t.Fatal(err)
				}
			}
			durable := s.Durable()
			disk = disk.Clone()
			_ = s.Close()

			const name = "store/00000001.lst"
			file, err := disk.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			file[bytes.Index(file, []byte(damaged+damaged))] ^= 1
			disk.WriteFile(name, file)
			options.FS = disk
			s, report, err := lst.Open("store", options)
			if err != nil {
				t.Fatal(err)
			}
			if len(report.Losses) == 0 || isBefore(report.End, durable) {
				t.Errorf("in mode %v with the %s record damaged, the store ends at %v with the losses %v, "+
					"but %v was durable", mode, damaged, report.End, report.Losses, durable)
			}
			_ = s.Close()
		}
	}
}

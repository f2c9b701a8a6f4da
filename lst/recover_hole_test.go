package lst

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

// runningCopy is a whole copy of a store whose writer has paused.
type runningCopy struct {
	mode    Mode
	files   map[string][]byte
	active  uint32
	batches []Location // all that were committed, in their order
}

// copyInSecondFile commits until the second file has a dozen batches. The third is then a spare.
func copyInSecondFile(t *testing.T, mode Mode, fill func(b *Batch, n uint64)) runningCopy {
	t.Helper()
	return copyWithSalts(t, mode, 0, fill)
}

// copyWithSalts draws the salts of the files, and so all checksums, from a seed.
func copyWithSalts(t *testing.T, mode Mode, seed byte, fill func(b *Batch, n uint64)) runningCopy {
	t.Helper()
	c := runningCopy{mode: mode, active: 2}
	disk := vfs.NewMem(vfs.MemOptions{Seed: 1})
	options := c.options(disk)
	random := rand.NewChaCha8([32]byte{seed})
	options.Random = func(p []byte) { _, _ = random.Read(p) }
	s := mustOpen(t, "/db", options)
	for inActive := 0; inActive < 12; {
		var b Batch
		fill(&b, uint64(len(c.batches)))
		at, err := s.Commit(&b, Forced)
		succeed(t, err)
		c.batches = append(c.batches, at)
		if at.Segment == c.active {
			inActive++
		}
	}
	var err error
	c.files, err = copyNewestFirst(disk, "/db", 1<<20, func() {})
	succeed(t, errors.Join(err, s.Close()))
	if c.files[segmentName(c.active+1)] == nil {
		t.Fatal("the copy has no spare")
	}
	return c
}

func (c runningCopy) options(disk vfs.FS) Options {
	return Options{FS: disk, Mode: c.mode, SegmentBytes: 256 << 10, BlockBytes: 4096, Inline: true}
}

// firstInActive returns the number of the batch that follows the link.
func (c runningCopy) firstInActive() int {
	return slices.IndexFunc(c.batches, func(at Location) bool { return at.Segment == c.active })
}

// with returns a disk on which one file of the copy is changed.
func (c runningCopy) with(number uint32, change func(data []byte)) *vfs.Mem {
	files := maps.Clone(c.files)
	name := segmentName(number)
	files[name] = bytes.Clone(files[name])
	change(files[name])
	return diskWith(files)
}

// wantEnd expects a copy that reports a gap, and has exactly the batches before it.
func (c runningCopy) wantEnd(t *testing.T, disk vfs.FS, batches int, what string) {
	t.Helper()
	r, err := OpenReadOnly("/db", c.options(disk))
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	stat, _ := r.View().Stat(sid(1))
	if reason := r.Report().CutReason; stat.EOF != uint64(batches) || reason != overtaken {
		t.Fatalf("%s: want a gap after %d batches, got %d batches and %q", what, batches, stat.EOF, reason)
	}
	succeed(t, r.Close())
}

// wantNoCut expects a report of damage. If a snapshot follows the damage, only a read of that
// record would notice it, so the copy may also open whole.
func (c runningCopy) wantNoCut(t *testing.T, disk vfs.FS, what string) {
	t.Helper()
	r, err := OpenReadOnly("/db", c.options(disk))
	var damage *Corruption
	if errors.As(err, &damage) {
		return
	}
	succeed(t, err)
	if stat, _ := r.View().Stat(sid(1)); stat.EOF != uint64(len(c.batches)) {
		t.Fatalf("%s: the copy has %d of %d batches: %s", what, stat.EOF, len(c.batches), r.Report().CutReason)
	}
	succeed(t, r.Close())
}

func inBothModes(t *testing.T, test func(*testing.T, Mode)) {
	t.Run("buffered", func(t *testing.T) { test(t, Buffered) })
	t.Run("direct", func(t *testing.T) { test(t, Direct) })
}

// A read that meets a write lacks a few bytes, or all from some byte to the end of the page.
func TestACopyEndsAtAHoleAnywhereInAFrame(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode Mode) {
		for size, step := range map[int]int64{300: holeBytes, 5000: 13 * holeBytes} {
			c := copyInSecondFile(t, mode, func(b *Batch, n uint64) {
				b.Append(sid(1), n, bytes.Repeat([]byte{0xee}, size))
				b.Append(sid(2), n, bytes.Repeat([]byte{0xdd}, 20))
			})
			for _, n := range []int{c.firstInActive(), c.firstInActive() + 5} {
				frame := c.batches[n]
				for from := alignUp(frame.Offset+1, holeBytes); from < frame.Offset+int64(frame.Length); from += step {
					for _, to := range []int64{from + holeBytes, alignUp(from+1, holePage)} {
						disk := c.with(c.active, func(data []byte) { clear(data[from:to]) })
						c.wantEnd(t, disk, n, fmt.Sprintf("zeros from %d to %d in %+v", from, to, frame))
					}
				}
			}
		}
	})
}

func TestACopyEndsAtAFrameThatLacksItsLastPage(t *testing.T) {
	c := copyInSecondFile(t, Direct, func(b *Batch, n uint64) { b.Append(sid(1), n, payload(1, 1, 9000)) })
	n := c.firstInActive() + 1
	end := alignUp(c.batches[n].Offset+int64(c.batches[n].Length), holePage)

	disk := c.with(c.active, func(data []byte) { clear(data[end-holePage : end]) })
	c.wantEnd(t, disk, n, "no last page")
}

// The spare can appear while the write with the link of the active file is still in flight.
func TestACopyEndsAtAMissingLinkBeforeASpare(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode Mode) {
		c := copyInSecondFile(t, mode, fillNumber)
		link := c.batches[c.firstInActive()].Offset - frameHeadBytes - 16
		hole := func(data []byte) { clear(data[link:alignUp(link+1, holePage)]) }

		checkHotCopy(t, "/db", c.options(c.with(c.active, hole)), uint64(c.firstInActive()))
		c.wantEnd(t, c.with(c.active, hole), c.firstInActive(), "no link")
	})
}

func TestACopyEndsAtAHoleInItsNewestHeader(t *testing.T) {
	c := copyInSecondFile(t, Direct, fillNumber)
	halfAHeader := func(data []byte) { clear(data[32:headerBytes]) }

	// The spare has no frames, so the gap is in the file before it.
	n := c.firstInActive() + 2
	frame := c.batches[n].Offset
	clear(c.files[segmentName(c.active)][frame : frame+holePage])
	c.wantEnd(t, c.with(c.active+1, halfAHeader), n, "a hole in the spare")

	// The writer began to use the file while the tool read it.
	delete(c.files, segmentName(c.active+1))
	c.wantEnd(t, c.with(c.active, halfAHeader), c.firstInActive(), "a hole in the newest file")
}

func fillBetweenZeros(b *Batch, n uint64) {
	b.Append(sid(2), n, make([]byte, 8192))
	b.Append(sid(3), n, bytes.Repeat([]byte{0xee}, 100))
	b.Append(sid(1), n, make([]byte, 100))
}

// Pages of a database are full of zeros, which must not pass for a hole.
func TestAFlippedBitAmongZerosIsNoHole(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode Mode) {
		c := copyInSecondFile(t, mode, fillBetweenZeros)
		frame := c.batches[c.firstInActive()+1]
		end := frame.Offset + int64(frame.Length)
		var flips []int64
		for off := range int64(frameHeadBytes) {
			flips = append(flips, frame.Offset+off)
		}
		for off := end - 240; off < end; off += 7 {
			flips = append(flips, off)
		}
		if mode == Direct {
			flips = append(flips, end, end+frameHeadBytes, alignUp(end, tearBytes)-1) // in the padding
		}

		for _, off := range flips {
			disk := c.with(c.active, func(data []byte) { data[off] ^= 2 })
			c.wantNoCut(t, disk, fmt.Sprintf("a flipped bit at %d in %+v", off, frame))
		}
	})
}

// One checksum in 256 ends in a zero, which the zeros of its payload continue.
func TestNoiseBetweenRecordsOfZerosIsNoHole(t *testing.T) {
	met := 0
	for seed := range byte(100) {
		c := copyWithSalts(t, Direct, seed, fillBetweenZeros)
		for _, frame := range c.batches[c.firstInActive() : len(c.batches)-1] {
			end := frame.Offset + int64(frame.Length)
			if lastOfChecksum := c.files[segmentName(c.active)][end-101]; lastOfChecksum != 0 {
				continue
			}
			met++
			disk := c.with(c.active, func(data []byte) { copy(data[end-180:], "some other program's bytes") })
			c.wantNoCut(t, disk, fmt.Sprintf("noise in %+v", frame))
		}
	}
	if met == 0 {
		t.Fatal("no checksum ends in a zero")
	}
}

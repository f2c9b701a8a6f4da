package mount

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
)

const (
	// blockSize is the unit in which the mount tracks the records that a file's content depends on.
	blockSize = 4 << 10
	// extentSize is the unit in which a file takes space in the cache.
	extentSize      = 64 << 10
	blocksPerExtent = extentSize / blockSize
	// growExtents is the least that the cache grows by, if the disk allows it.
	growExtents = 256
	// wholeBlockSlack is how many extra bytes a write may append in order to send a whole block,
	// which then depends on no older record.
	wholeBlockSlack = 64
)

// extent maps a part of a file to the cache.
type extent struct {
	Slot uint32
	// Vacant means that the extent has no slot. Absent has a bit for each block that only Frame
	// holds.
	Vacant bool
	Absent uint16
	// Room, if not zero, means that the extent has only so many blocks of its slot, from the block
	// First on; see small.go.
	Room, First uint8
	counted     uint8 // the blocks that it adds to cache.placed
	Frame       frameRef
	// Changed is the LSN of the last change.
	Changed uint64
	// Needs holds, for each block, the LSN of the oldest record that its content depends on. Zero
	// means that the block is all zeros, whatever the slot holds.
	Needs [blocksPerExtent]uint64
}

// missing returns the blocks that must be fetched.
func (e *extent) missing() uint16 {
	if e.Frame.Chunk == 0 {
		return 0
	}
	return e.Absent
}

// cache holds the contents of files in one local file. Unless it is partial, space is reserved for
// the whole size of each file, so only a change of size can run out of space.
type cache struct {
	Slots uint32   // the size of the file, in extents
	Free  []uint32 // unused slots; the last one is taken first
	// Partial means that the log has checkpoints. Only then do the next fields count; see evict.go.
	Partial bool
	owners  []owner
	roomy   [blocksPerExtent][]uint32 // by the size of their places, the shared slots that may have a free one
	extents int                       // of all files
	bytes   int64                     // their sizes, each rounded up to a block
	placed  int64                     // the part of bytes whose extents have a place
	pinned  int
	hand    int  // where the search for a victim has stopped
	limit   int  // on Slots; 0 for none
	tight   bool // the disk has no space to spare
	spare   int  // the percentage of the disk that stays free, if that is more than usual
	usage   usage

	file  *os.File
	block [blockSize]byte
}

// unnamedFile creates a file in dir that disappears with the process.
func unnamedFile(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, "btrlog-mount-")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func extentsFor(size uint64) int { return int((size + extentSize - 1) / extentSize) }

// used returns the bytes that files occupy.
func (c *cache) used() int64 {
	if c.Partial {
		return c.bytes
	}
	return c.held()
}

// occupied returns what a file of some size adds to used.
func (c *cache) occupied(size uint64) int64 {
	if c.Partial {
		return int64((size + blockSize - 1) / blockSize * blockSize)
	}
	return int64(extentsFor(size)) * extentSize
}

// held returns the size of the slots that are in use.
func (c *cache) held() int64 { return (int64(c.Slots) - int64(len(c.Free))) * extentSize }

// reserve makes sure that n slots are free and have space on the disk.
func (c *cache) reserve(n int) error {
	if c.Partial && n > 0 && c.extents+n > LargestSize/extentSize {
		return syscall.EFBIG
	}
	missing := n - len(c.Free)
	if missing <= 0 || c.Partial {
		return nil
	}
	if missing < growExtents && c.grow(growExtents) == nil {
		return nil
	}
	return c.grow(missing)
}

func (c *cache) grow(n int) error {
	end := int64(c.Slots) * extentSize
	// Check the free space first. A failing fallocate would fill the disk for a moment, and make
	// the writes of other programs fail.
	var disk syscall.Statfs_t
	err := syscall.Fstatfs(int(c.file.Fd()), &disk)
	if err == nil && disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < uint64(n)*extentSize {
		err = syscall.ENOSPC
	}
	for again := err == nil; again; again = err == syscall.EINTR {
		err = syscall.Fallocate(int(c.file.Fd()), 0, end, int64(n)*extentSize)
	}
	if err == syscall.EOPNOTSUPP {
		err = c.file.Truncate(end + int64(n)*extentSize)
	}
	if err != nil {
		_ = c.file.Truncate(end) // This only returns the space of a partial allocation.
		return fmt.Errorf("growing the cache beyond %d bytes: %w", end, err)
	}
	for i := range uint32(n) {
		c.Free = append(c.Free, c.Slots+uint32(n)-1-i)
	}
	if c.Slots += uint32(n); c.Partial {
		c.owners = append(c.owners, make([]owner, n)...)
	}
	return nil
}

// resize sets the size of f. The caller has reserved the slots.
func (c *cache) resize(f *inode, size, lsn uint64) error {
	count := extentsFor(size)
	lastKept := min(count, len(f.Extents)) - 1
	if len(f.Extents) > 0 { // a snapshot gives a file its size first
		c.bytes -= c.occupied(f.Size)
	}
	c.bytes += c.occupied(size)
	if size < f.Size {
		// The bytes beyond the end must be zeros, because the file may grow again.
		if err := c.zero(f, size, uint64(count)*extentSize-size, lsn); err != nil {
			return err
		}
		c.release(f.Extents[count:])
		f.Extents = slices.Clone(f.Extents[:count])
	}
	for f.Extents = slices.Grow(f.Extents, count-len(f.Extents)); len(f.Extents) < count; c.extents++ {
		e := extent{Vacant: c.Partial, Changed: lsn}
		if last := len(c.Free) - 1; !c.Partial {
			e.Slot, c.Free = c.Free[last], c.Free[:last]
		}
		f.Extents = append(f.Extents, e)
	}
	f.Size = size
	if c.Partial && lastKept >= 0 && !f.Extents[lastKept].Vacant {
		c.count(f, lastKept)
	}
	return nil
}

// locate returns the Needs entry of the block at offset, and the offset's position in the cache.
func (f *inode) locate(offset uint64) (needs *uint64, position int64) {
	e := &f.Extents[offset/extentSize]
	return &e.Needs[offset%extentSize/blockSize], e.position() + int64(offset%extentSize)
}

// cached reports whether the cache has bytes for the block at offset.
func (f *inode) cached(offset uint64) bool {
	e, block := &f.Extents[offset/extentSize], offset%extentSize/blockSize
	return e.Needs[block] != 0 && e.Absent>>block&1 == 0
}

// change returns the Needs entry of a block that the record at lsn changes. An absent block counts
// as zeros: if it were not, the log would have held it whole before a partial change.
func (f *inode) change(offset, lsn uint64) (needs *uint64) {
	e, block := &f.Extents[offset/extentSize], offset%extentSize/blockSize
	if e.Changed = lsn; e.Absent>>block&1 != 0 {
		e.Needs[block], e.Absent = 0, e.Absent&^(1<<block)
	}
	return &e.Needs[block]
}

// inBlock returns how many of n bytes at offset lie in the first block.
func inBlock(offset uint64, n int) int { return min(n, blockSize-int(offset%blockSize)) }

// read fills dst with the content at offset. Absent blocks and bytes beyond the end are zeros.
func (c *cache) read(f *inode, offset uint64, dst []byte) error {
	for len(dst) > 0 && offset < f.Size {
		_, position := f.locate(offset)
		n, cached := inBlock(offset, len(dst)), f.cached(offset)
		for ; n < len(dst) && (offset+uint64(n))%extentSize != 0; n = min(n+blockSize, len(dst)) {
			if f.cached(offset+uint64(n)) != cached {
				break
			}
		}
		if !cached {
			clear(dst[:n])
		} else if _, err := c.file.ReadAt(dst[:n], position); err != nil {
			return fmt.Errorf("reading the cache: %w", err)
		} else if c.Partial {
			c.owners[position/extentSize].used = true
			c.usage.touch(uint32(position / extentSize))
		}
		offset, dst = offset+uint64(n), dst[n:]
	}
	clear(dst)
	return nil
}

// write stores a piece of the record at lsn. The block's new Needs entry is computed only from the
// records. It never depends on the cached bytes, because those are incomplete early in a replay.
func (c *cache) write(f *inode, offset uint64, data []byte, lsn uint64) error {
	for len(data) > 0 {
		needs, start := f.change(offset, lsn), offset
		n := inBlock(offset, len(data))
		out := data[:n]
		switch empty := usedLength(out) == 0; {
		case empty && (n == blockSize || *needs == 0):
			*needs, out = 0, nil
		case n == blockSize:
			*needs = lsn
			for n+blockSize <= len(data) && (offset+uint64(n))%extentSize != 0 &&
				usedLength(data[n:n+blockSize]) > 0 {
				needs = f.change(offset+uint64(n), lsn)
				*needs, n = lsn, n+blockSize
			}
			out = data[:n]
		case *needs == 0:
			clear(c.block[:])
			copy(c.block[offset%blockSize:], out)
			*needs, out, start = lsn, c.block[:], offset-offset%blockSize
		}
		if out != nil {
			if err := c.claim(f, int(offset/extentSize), offset%extentSize+uint64(n)); err != nil {
				return err
			}
		}
		_, position := f.locate(start)
		if _, err := c.file.WriteAt(out, position); err != nil {
			return fmt.Errorf("writing the cache: %w", err)
		}
		offset, data = offset+uint64(n), data[n:]
	}
	return nil
}

// zero clears a range within the extents of f.
func (c *cache) zero(f *inode, offset, length, lsn uint64) error {
	for end := offset + length; offset < end; {
		n := inBlock(offset, int(min(end-offset, blockSize)))
		if n == blockSize {
			*f.change(offset, lsn) = 0
		} else if err := c.write(f, offset, zeros[:n], lsn); err != nil {
			return err
		}
		offset += uint64(n)
	}
	return nil
}

// needsAt returns the oldest LSN that the block at offset needs, or 0.
func (f *inode) needsAt(offset uint64) uint64 {
	if offset >= f.Size {
		return 0
	}
	needs, _ := f.locate(offset)
	return *needs
}

// needs returns the oldest LSN that any block of f needs, or 0.
func (f *inode) needs() (oldest uint64) {
	for i := range f.Extents {
		for _, lsn := range &f.Extents[i].Needs {
			if lsn != 0 && (oldest == 0 || lsn < oldest) {
				oldest = lsn
			}
		}
	}
	return oldest
}

// appendDifference appends the pieces that turn old into data. Databases rewrite their last page
// with every commit, so most of a write is usually known already.
//
// If the write covers a block, the whole block is sent in two cases: when that costs little more
// than the difference, and when the block needs a record with an LSN below stale. The block then
// needs no older record, and will not have to be carried forward.
func (f *inode) appendDifference(dst []byte, offset uint64, old, data []byte, stale uint64) []byte {
	start, end := 0, 0 // the pending piece
	for at := 0; at < len(data); {
		n := inBlock(offset+uint64(at), len(data)-at)
		block, before := data[at:at+n], old[at:at+n]
		to := changedLength(block, before)
		from := commonPrefix(block[:to], before)
		if needs := f.needsAt(offset + uint64(at)); n == blockSize && needs != 0 &&
			(needs < stale || usedLength(block) <= usedLength(block[from:to])+wholeBlockSlack) {
			from, to = 0, n
		}
		if from < to {
			if at+from > end+minZeroRun || start == end {
				if start < end {
					dst = appendPiece(dst, offset+uint64(start), data[start:end])
				}
				start = at + from
			}
			end = at + to
		}
		at += n
	}
	if start < end {
		dst = appendPiece(dst, offset+uint64(start), data[start:end])
	}
	return dst
}

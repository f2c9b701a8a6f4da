package mount

import (
	"fmt"
	"slices"
)

// In a partial cache, small files share slots. A shared slot is divided into equal places, each
// for one file. It is pinned while any of its files is, and is evicted as a whole.

// placeSizes are the sizes of places, in blocks. A larger file gets a whole slot.
var placeSizes = [...]uint8{1, 2, 4}

// sharedSlot says what the places of a slot hold. Each is known by its first block.
type sharedSlot struct {
	room   uint8 // the blocks of each place
	files  [blocksPerExtent]*inode
	pinned uint16 // a bit for each place
	count  int    // of the places in use
}

func (s *sharedSlot) isFull() bool { return s.count == blocksPerExtent/int(s.room) }

// roomFor returns the size of the place for a file, or 0 if it needs a whole slot.
func roomFor(size uint64) uint8 {
	for _, room := range placeSizes {
		if size <= uint64(room)*blockSize {
			return room
		}
	}
	return 0
}

// position returns where an extent's content begins in the cache.
func (e *extent) position() int64 { return int64(e.Slot)*extentSize + int64(e.First)*blockSize }

// holds reports whether an extent's place reaches to an offset within the extent.
func (e *extent) holds(end uint64) bool { return e.Room == 0 || end <= uint64(e.Room)*blockSize }

// sharedWithRoom returns a shared slot that has a free place of the given size.
func (c *cache) sharedWithRoom(room uint8) (slot uint32, found bool) {
	// An entry is not removed when its slot fills or is freed, so it is checked here.
	for list := &c.roomy[room]; len(*list) > 0; *list = (*list)[:len(*list)-1] {
		slot = (*list)[len(*list)-1]
		if slot >= c.Slots {
			continue
		}
		if s := c.owners[slot].shared; s != nil && s.room == room && !s.isFull() {
			return slot, true
		}
	}
	return 0, false
}

// settle puts a file's first extent into the place that the extent names.
func (c *cache) settle(f *inode) {
	e := &f.Extents[0]
	o := &c.owners[e.Slot]
	if o.shared == nil {
		o.shared = &sharedSlot{room: e.Room}
		c.noteRoom(e.Slot)
	}
	o.shared.files[e.First] = f
	o.shared.count++
}

func (c *cache) noteRoom(slot uint32) {
	list := &c.roomy[c.owners[slot].shared.room]
	if len(*list) > 2*len(c.owners) { // most entries are outdated
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	*list = append(*list, slot)
}

// freePlace returns the first block of a place that is not in use. The slot must have one.
func (o *owner) freePlace(room uint8) (first uint8) {
	for o.shared != nil && o.shared.files[first] != nil {
		first += room
	}
	return first
}

// leave takes an extent out of its shared slot, and frees the slot behind the last one.
func (c *cache) leave(e *extent) {
	s := c.owners[e.Slot].shared
	c.pinExtent(e, false)
	if s.isFull() {
		c.noteRoom(e.Slot)
	}
	s.files[e.First] = nil
	s.count--
	if s.count == 0 {
		c.free(e.Slot)
	}
}

// pinExtent pins or unpins the content of one extent that has a slot.
func (c *cache) pinExtent(e *extent, pinned bool) {
	if s := c.owners[e.Slot].shared; s != nil {
		s.pinned &^= 1 << e.First
		if pinned {
			s.pinned |= 1 << e.First
		}
		pinned = s.pinned != 0
	}
	c.pin(e.Slot, pinned)
}

// enlarge moves a small file to a place for the given size, and pins it there.
func (c *cache) enlarge(f *inode, size uint64) error {
	e := &f.Extents[0]
	c.pinExtent(e, true) // or the search for room could evict it
	old := *e
	e.Vacant = true
	if err := c.mustPlace(f, 0, size); err != nil {
		*e = old
		return err
	}
	c.pinExtent(e, true)
	defer c.leave(&old)
	var block [blockSize]byte
	for offset := int64(0); offset < int64(old.Room)*blockSize; offset += blockSize {
		if _, err := c.file.ReadAt(block[:], old.position()+offset); err != nil {
			return fmt.Errorf("reading the cache: %w", err)
		}
		if _, err := c.file.WriteAt(block[:], e.position()+offset); err != nil {
			return fmt.Errorf("writing the cache: %w", err)
		}
	}
	return nil
}

package mount

import (
	"fmt"
	"math"
	"slices"
	"syscall"
)

// With checkpoints, the cache is partial: an extent gets a slot when it is written or fetched. A
// slot is pinned from a write until a checkpoint covers that write. Any other slot can be reused.
// The cache belongs to its tree, so the lock of the tree's files guards everything here.

// owner says what a slot holds.
type owner struct {
	file   *inode // nil if the slot is free or shared
	index  int
	shared *sharedSlot
	pinned bool
	used   bool // since the search for a victim last came by
}

// findOwners derives the state of all slots from the tree, and makes the cache partial.
func (t *tree) findOwners() {
	c := &t.Cache
	c.Partial = true
	c.owners = make([]owner, c.Slots)
	c.extents = 0
	c.bytes = 0
	c.placed = 0
	c.pinned = 0
	for _, f := range t.Inodes {
		c.extents += len(f.Extents)
		if len(f.Extents) > 0 { // a file under .history has none
			c.bytes += c.occupied(f.Size)
		}
		for i := range f.Extents {
			if e := &f.Extents[i]; !e.Vacant {
				e.counted = 0
				c.occupy(f, i)
				c.pinExtent(e, e.Changed > t.Base)
			}
		}
	}
}

// occupy makes an extent the owner of the place that it names.
func (c *cache) occupy(f *inode, index int) {
	if e := &f.Extents[index]; e.Room == 0 {
		c.owners[e.Slot] = owner{file: f, index: index}
	} else {
		c.settle(f)
	}
	c.count(f, index)
}

// count brings c.placed up to date for an extent that has a place.
func (c *cache) count(f *inode, index int) {
	fromHere := c.occupied(f.Size) - int64(index)*extentSize
	c.recount(&f.Extents[index], min(fromHere, extentSize))
}

func (c *cache) recount(e *extent, bytes int64) {
	c.placed += bytes - int64(e.counted)*blockSize
	e.counted = uint8(bytes / blockSize)
}

// pin pins or unpins a slot, and keeps their count. A repeat changes nothing.
func (c *cache) pin(slot uint32, pinned bool) {
	o := &c.owners[slot]
	if pinned && !o.pinned {
		o.pinned = true
		c.pinned++
	} else if !pinned && o.pinned {
		o.pinned = false
		c.pinned--
	}
}

// release frees the slots of extents that their file gives up.
func (c *cache) release(extents []extent) {
	c.extents -= len(extents)
	for i := len(extents) - 1; i >= 0; i-- {
		if !extents[i].Vacant {
			c.displace(&extents[i])
		}
	}
}

// forget releases all of a file that is gone.
func (c *cache) forget(f *inode) {
	if len(f.Extents) > 0 {
		c.bytes -= c.occupied(f.Size)
	}
	c.release(f.Extents)
}

// displace frees the place of an extent.
func (c *cache) displace(e *extent) {
	c.recount(e, 0)
	if e.Room == 0 {
		c.free(e.Slot)
	} else {
		c.leave(e)
	}
}

func (c *cache) free(slot uint32) {
	c.Free = append(c.Free, slot)
	if c.Partial {
		c.pin(slot, false)
		c.owners[slot] = owner{}
	}
}

// capacity returns how many slots the cache can expect to have.
func (c *cache) capacity() int {
	switch {
	case c.tight:
		return int(c.Slots)
	case c.limit == 0:
		return math.MaxInt32
	}
	return max(c.limit, int(c.Slots))
}

// growIfSpare adds slots if the limit allows it, and if a tenth of the disk or 1 GiB stays free, or
// what Config.KeepFree asks for.
func (c *cache) growIfSpare() bool {
	n := growExtents
	if c.limit != 0 {
		n = min(n, c.limit-int(c.Slots))
	}
	if n <= 0 {
		return false
	}
	spare := c.spareSlots()
	if spare < min(n, leastSlots) {
		c.tight = true
		return false
	}
	c.tight = c.grow(min(n, spare)) != nil
	return !c.tight
}

// spareSlots returns how many more slots would leave the disk its spare room. That may be negative.
// It needs no lock.
func (c *cache) spareSlots() int {
	var disk syscall.Statfs_t
	if syscall.Fstatfs(int(c.file.Fd()), &disk) != nil || disk.Blocks == 0 {
		return math.MaxInt32
	}
	size := int64(disk.Blocks) * int64(disk.Bsize)
	spare := max(min(size/10, 1<<30), size/100*int64(c.spare))
	return int((int64(disk.Bavail)*int64(disk.Bsize) - spare) / extentSize)
}

// noteLack is called when a program's request finds no free slot, and the cache cannot grow.
func (c *cache) noteLack() {
	if c.tight && (c.limit == 0 || int(c.Slots) < c.limit) {
		c.usage.lackedAt = c.usage.turn
	}
}

// admit reports whether n more slots can be pinned without a failure.
func (c *cache) admit(n int) bool {
	missing := func() int { return c.pinned + n - int(c.Slots) }
	if missing() <= 0 {
		return true
	}
	if c.growIfSpare() && missing() <= 0 {
		return true
	}
	c.noteLack()
	// Unlike a fetch, a write may take the disk's spare room, except for Config.KeepFree.
	if c.tight && c.spare > 0 {
		return false
	}
	withinLimit := c.limit == 0 || c.pinned+n <= c.limit
	return withinLimit && c.grow(missing()) == nil
}

// ensureCache gives the cache room for the largest write.
func (s *files) ensureCache() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &s.tree.Cache
	if missing := MinCacheSize/extentSize - int(c.Slots); missing > 0 {
		if err := c.grow(missing); err != nil {
			return fmt.Errorf("%w; choose a larger disk with --cache", err)
		}
	}
	return nil
}

// place gives an extent a place for a file of the given size, unless all slots are pinned.
func (c *cache) place(f *inode, index int, size uint64) bool {
	e := &f.Extents[index]
	if !e.Vacant {
		return true
	}
	room := roomFor(size)
	slot, found := c.sharedWithRoom(room)
	if !found {
		if len(c.Free) == 0 && !c.growIfSpare() && !c.evict() {
			return false
		}
		last := len(c.Free) - 1
		slot = c.Free[last]
		c.Free = c.Free[:last]
	}
	e.Slot = slot
	e.Room = room
	e.First = c.owners[slot].freePlace(room)
	e.Vacant = false
	c.occupy(f, index)
	c.usage.touch(slot)
	return true
}

// mustPlace exceeds the limit if it has to. Only a replay needs that, because it cannot wait for a
// checkpoint.
func (c *cache) mustPlace(f *inode, index int, size uint64) error {
	for !c.place(f, index, size) {
		if err := c.grow(1); err != nil {
			return err
		}
	}
	return nil
}

// claim pins a place for a write that ends at an offset within its extent.
func (c *cache) claim(f *inode, index int, end uint64) error {
	if !c.Partial {
		return nil
	}
	e := &f.Extents[index]
	size := max(f.Size, uint64(index)*extentSize+end)
	if !e.Vacant && !e.holds(end) {
		return c.enlarge(f, size)
	}
	if err := c.mustPlace(f, index, size); err != nil {
		return err
	}
	c.pinExtent(e, true)
	c.usage.touch(e.Slot)
	return nil
}

// evict frees a slot that was not read lately. It goes round the slots, and spares a used one once.
// It fails if all are pinned. No slot may be free.
func (c *cache) evict() bool {
	c.noteLack()
	for c.pinned < len(c.owners) {
		c.hand = (c.hand + 1) % len(c.owners)
		o := &c.owners[c.hand]
		if o.pinned || o.used {
			o.used = false
			continue
		}
		c.vacate(uint32(c.hand))
		return true
	}
	return false
}

// vacate takes a slot from its extents. The slot must not be pinned, so that their frames have all
// their blocks.
func (c *cache) vacate(slot uint32) {
	switch o := c.owners[slot]; {
	case o.file != nil:
		c.vacateExtent(&o.file.Extents[o.index])
	case o.shared != nil:
		for _, f := range o.shared.files {
			if f != nil {
				c.vacateExtent(&f.Extents[0])
			}
		}
	}
}

func (c *cache) vacateExtent(e *extent) {
	for block, needs := range &e.Needs {
		if needs != 0 {
			e.Absent |= 1 << block
		}
	}
	c.displace(e)
	e.Vacant = true
	e.Room = 0
	e.First = 0
}

// install copies the absent blocks of an extent from its stored content, if there is room.
func (c *cache) install(f *inode, index int, content *[extentSize]byte) error {
	e := &f.Extents[index]
	if e.Absent == 0 || !c.place(f, index, f.Size) {
		return nil
	}
	// Each run of absent blocks is one write. The other blocks may be newer than the stored
	// content.
	for from := 0; from < blocksPerExtent; from++ {
		to := from
		for to < blocksPerExtent && e.Absent>>to&1 != 0 {
			to++
		}
		position := e.position() + int64(from)*blockSize
		if _, err := c.file.WriteAt(content[from*blockSize:to*blockSize], position); err != nil {
			return fmt.Errorf("writing the cache: %w", err)
		}
		from = to
	}
	e.Absent = 0
	return nil
}

// shrink gives up the slots beyond the limit. A replay or an earlier setting may have made them.
func (c *cache) shrink() {
	if c.limit != 0 {
		c.shrinkTo(c.limit)
	}
}

// shrinkTo gives up slots from the end, as far as the last pinned one.
func (c *cache) shrinkTo(slots int) {
	before := c.Slots
	for ; int(c.Slots) > slots && !c.owners[c.Slots-1].pinned; c.Slots-- {
		c.vacate(c.Slots - 1)
	}
	if c.Slots < before {
		c.owners = c.owners[:c.Slots]
		c.Free = slices.DeleteFunc(c.Free, func(slot uint32) bool { return slot >= c.Slots })
		_ = c.file.Truncate(int64(c.Slots) * extentSize) // A failure only wastes space.
	}
}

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
	file   *inode // nil if the slot is free
	index  int
	pinned bool
	used   bool // since the search for a victim last came by
}

// findOwners derives the state of all slots from the tree, and makes the cache partial.
func (t *tree) findOwners() {
	c := &t.Cache
	c.Partial = true
	c.owners = make([]owner, c.Slots)
	c.extents = 0
	c.pinned = 0
	for _, f := range t.Inodes {
		c.extents += len(f.Extents)
		for i := range f.Extents {
			if e := &f.Extents[i]; !e.Vacant {
				c.owners[e.Slot] = owner{file: f, index: i}
				c.pin(e.Slot, e.Changed > t.Base)
			}
		}
	}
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
			c.free(extents[i].Slot)
		}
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

// growIfSpare adds slots if the limit allows it, and if a tenth of the disk or 1 GiB stays free.
func (c *cache) growIfSpare() bool {
	n := growExtents
	if c.limit != 0 {
		n = min(n, c.limit-int(c.Slots))
	}
	if n <= 0 {
		return false
	}
	var disk syscall.Statfs_t
	known := syscall.Fstatfs(int(c.file.Fd()), &disk) == nil && disk.Blocks > 0
	spare := min(disk.Blocks*uint64(disk.Bsize)/10, 1<<30)
	if known && disk.Bavail*uint64(disk.Bsize) < spare+uint64(n)*extentSize {
		c.tight = true
		return false
	}
	c.tight = c.grow(n) != nil
	return !c.tight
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
	// Unlike a fetch, a write may take the disk's spare room.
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

// place gives an extent a slot, unless all are pinned.
func (c *cache) place(f *inode, index int) bool {
	e := &f.Extents[index]
	if !e.Vacant {
		return true
	}
	if len(c.Free) == 0 && !c.growIfSpare() && !c.evict() {
		return false
	}
	last := len(c.Free) - 1
	e.Slot = c.Free[last]
	e.Vacant = false
	c.Free = c.Free[:last]
	c.owners[e.Slot] = owner{file: f, index: index}
	return true
}

// claim pins a slot for a write. Only a replay, which cannot wait for a checkpoint, makes it
// exceed the limit.
func (c *cache) claim(f *inode, index int) error {
	if !c.Partial {
		return nil
	}
	for !c.place(f, index) {
		if err := c.grow(1); err != nil {
			return err
		}
	}
	c.pin(f.Extents[index].Slot, true)
	return nil
}

// evict frees a slot that was not read lately. It goes round the slots, and spares a used one once.
// It fails if all are pinned. No slot may be free.
func (c *cache) evict() bool {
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

// vacate takes a slot from its extent. The slot must not be pinned, so that the extent's frame has
// all its blocks.
func (c *cache) vacate(slot uint32) {
	o := c.owners[slot]
	e := &o.file.Extents[o.index]
	for block, needs := range &e.Needs {
		if needs != 0 {
			e.Absent |= 1 << block
		}
	}
	e.Vacant = true
	c.free(e.Slot)
}

// install copies the absent blocks of an extent from its stored content, if there is room.
func (c *cache) install(f *inode, index int, content *[extentSize]byte) error {
	e := &f.Extents[index]
	if e.Absent == 0 || !c.place(f, index) {
		return nil
	}
	// Each run of absent blocks is one write. The other blocks may be newer than the stored
	// content.
	for from := 0; from < blocksPerExtent; from++ {
		to := from
		for to < blocksPerExtent && e.Absent>>to&1 != 0 {
			to++
		}
		position := int64(e.Slot)*extentSize + int64(from)*blockSize
		if _, err := c.file.WriteAt(content[from*blockSize:to*blockSize], position); err != nil {
			return fmt.Errorf("writing the cache: %w", err)
		}
		from = to
	}
	e.Absent = 0
	return nil
}

// shrink gives up the slots beyond the limit, from the end to the last pinned one. A replay or an
// earlier setting may have made them.
func (c *cache) shrink() {
	before := c.Slots
	for ; c.limit != 0 && int(c.Slots) > c.limit && !c.owners[c.Slots-1].pinned; c.Slots-- {
		if c.owners[c.Slots-1].file != nil {
			c.vacate(c.Slots - 1)
		}
	}
	if c.Slots < before {
		c.owners = c.owners[:c.Slots]
		c.Free = slices.DeleteFunc(c.Free, func(slot uint32) bool { return slot >= c.Slots })
		_ = c.file.Truncate(int64(c.Slots) * extentSize) // A failure only wastes space.
	}
}

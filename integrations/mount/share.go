package mount

import (
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// With Config.ShareCache, the caches in one directory share their disk. Each belongs to a process
// of its own, and nobody is in charge:
//
//   - A cache that must evict or wait because the disk is full is needy. It says so by a lock on
//     the directory, at the offset that is its size. That lock ends with its process.
//   - While another cache is needy, each gives back what it has not used lately. One that is more
//     than twice as large as the needy one gives back more.
//   - Each also gives back what it has not used lately if other files have taken the disk's spare
//     room, and in any case what has been empty for a while.

const (
	shareEvery = 200 * time.Millisecond
	// lately is how many such turns a use counts for.
	lately = 50
	// needyTurns is how long a cache stays needy after it has lacked room.
	needyTurns = 5
	leastSlots = MinCacheSize / extentSize
	// crampedSlots is the size below which a cache that has been needy for a while reports that.
	crampedSlots = 64 << 20 / extentSize
)

// usage is what a shared cache knows of its recent work. It counts time in turns.
type usage struct {
	turn       int
	usedAt     []int // for each slot, the turn of its last read or write
	lackedAt   int   // when the disk last had no room for a read or a write, or 0
	needySince int   // or 0
}

// touch notes that a program has used a slot.
func (u *usage) touch(slot uint32) {
	if int(slot) < len(u.usedAt) {
		u.usedAt[slot] = u.turn
	}
}

// beginTurn counts the slots that are new since the last turn as used.
func (c *cache) beginTurn() {
	u := &c.usage
	u.usedAt = u.usedAt[:min(len(u.usedAt), int(c.Slots))]
	for len(u.usedAt) < int(c.Slots) {
		u.usedAt = append(u.usedAt, u.turn)
	}
	u.turn++

	switch {
	case u.lackedAt == 0 || u.turn-u.lackedAt > needyTurns:
		u.needySince = 0
	case u.needySince == 0:
		u.needySince = u.turn
	}
}

func (c *cache) isCramped() bool {
	since := c.usage.needySince
	return since != 0 && c.usage.turn-since > lately && c.Slots < crampedSlots
}

func (u *usage) wasUsed(slot int) bool { return u.turn-u.usedAt[slot] <= lately }

func (u *usage) countUsed() (slots int) {
	for slot := range u.usedAt {
		if u.wasUsed(slot) {
			slots++
		}
	}
	return slots
}

// withoutEmptyEnd returns the size that would keep all of the cache's content.
func (c *cache) withoutEmptyEnd() int {
	size := len(c.usage.usedAt)
	for size > 0 && c.owners[size-1] == (owner{}) && !c.usage.wasUsed(size-1) {
		size--
	}
	return size
}

// pressure is what a cache sees of the others, and of its disk.
type pressure struct {
	anyNeedy  bool // or the disk lacks its spare room
	tooUneven bool // a needy cache has less than half of this one's size
}

// fairSize returns how many slots the cache should keep in this turn.
func (c *cache) fairSize(p pressure) int {
	size := c.withoutEmptyEnd()
	if p.anyNeedy {
		// The end of the file goes, whatever it holds, so it goes in steps while there is need.
		size = min(size, max(c.usage.countUsed(), int(c.Slots)/2))
	}
	if p.tooUneven {
		size = min(size, int(c.Slots)*7/8)
	}
	return max(size, leastSlots)
}

// neighbours is a cache's view of the others in its directory.
type neighbours struct{ dir *os.File }

// announce says that this cache is needy at the given size, or with zero that it is not. If the
// file system has no such locks, each cache only keeps what it has.
func (n neighbours) announce(slots int) {
	_ = unix.FcntlFlock(n.dir.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_UNLCK})
	if slots > 0 {
		lock := unix.Flock_t{Type: unix.F_RDLCK, Start: int64(slots), Len: 1}
		_ = unix.FcntlFlock(n.dir.Fd(), unix.F_OFD_SETLK, &lock)
	}
}

// isAnyNeedy looks for another needy cache below a size. Zero means any size.
func (n neighbours) isAnyNeedy(below int) bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Len: int64(below)}
	return unix.FcntlFlock(n.dir.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// keepSharing takes turns until the volume ends.
func (v *volume) keepSharing() {
	dir, err := os.Open(v.cacheDir)
	if err != nil {
		v.warn("the cache cannot share its disk", err)
		return
	}
	defer func() { _ = dir.Close() }() // nothing was written
	others := neighbours{dir: dir}
	for retry.Sleep(v.ctx, shareEvery) == nil {
		if !v.share(others) {
			continue
		}
		// A cache that waits for the object store must not call on the others meanwhile.
		others.announce(0)
		_ = v.checkpointNow(noCaller) // keepCheckpointed reports a failure
	}
}

// share takes one turn. It reports whether changes that no checkpoint has are in the way.
func (v *volume) share(others neighbours) (isPinned bool) {
	v.mu.Lock()
	c := &v.tree.Cache
	slots := int(c.Slots)
	v.mu.Unlock()
	p := pressure{anyNeedy: others.isAnyNeedy(0) || c.spareSlots() < 0, tooUneven: others.isAnyNeedy(slots / 2)}

	v.mu.Lock()
	c.beginTurn()
	size := c.fairSize(p)
	c.shrinkTo(size)
	slots = int(c.Slots)
	isNeedy := c.usage.needySince != 0
	v.mu.Unlock()

	if isNeedy {
		others.announce(slots)
	} else {
		others.announce(0)
	}
	// A checkpoint costs requests, so it must free more than a little.
	return slots > size+leastSlots && v.trouble.describe() == ""
}

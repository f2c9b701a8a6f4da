package lst

import (
	"sync/atomic"
	"unsafe"
)

const (
	cacheShift = 18
	cacheChunk = 1 << cacheShift
)

// tailCache caches the most recently written bytes. Readers need no lock: a chunk is published
// before any slot that points into it, and its bytes do not change while they may be read. An
// evicted chunk is reused unless it is being read, so appends create no garbage.
//
// A reader increments the chunk's reader count and then checks that the chunk is still in its slot.
// The writer removes the chunk from its slot and then checks the count. So either the reader
// notices that the chunk was removed, or the writer notices the reader.
type tailCache struct {
	perSeg uint64
	mask   uint64 // len(slots)-1 if that length is a power of two, otherwise 0
	slots  []atomic.Pointer[cacheSlot]
	cur    *cacheSlot // the chunk written last

	// chunks is a ring of the chunks in use, oldest first. Only the writer uses it.
	chunks               []*cacheSlot
	oldest, count, limit int

	// begins holds the slot of each segment's first chunk. That chunk follows the last used chunk
	// of the previous segment. The field is nil if all segments have the same size.
	begins *[cacheBegins]atomic.Uint32
}

const cacheBegins = 256

// roll records a switch of segments. The argument used is the number of bytes written to the old
// segment.
func (c *tailCache) roll(from, to uint32, used int64) {
	if c != nil && c.begins != nil {
		begin := c.begins[from%cacheBegins].Load() + uint32((used+cacheChunk-1)>>cacheShift)
		c.begins[to%cacheBegins].Store(begin)
	}
}

type cacheSlot struct {
	key     uint64
	from    int // earlier bytes were written by a previous process and are not cached
	buf     []byte
	slot    *atomic.Pointer[cacheSlot]
	readers [8]cacheReaders
}

// cacheReaders is one shard of a chunk's reader count. Sharding keeps the readers from contending
// for one cache line.
type cacheReaders struct {
	n atomic.Int32
	_ [60]byte
}

func (e *cacheSlot) unread() bool {
	for i := range e.readers {
		if e.readers[i].n.Load() != 0 {
			return false
		}
	}
	return true
}

// newTailCache returns a cache of the given size, which resize may raise up to most.
func newTailCache(bytes, most int, segmentBytes int64) *tailCache {
	c := &tailCache{perSeg: uint64((segmentBytes + cacheChunk - 1) / cacheChunk)}
	if bytes > 0 {
		n := max(2, bytes/cacheChunk, most/cacheChunk)
		c.slots, c.chunks = make([]atomic.Pointer[cacheSlot], n), make([]*cacheSlot, n)
		if n&(n-1) == 0 {
			c.mask = uint64(n - 1)
		}
		c.resize(bytes)
	}
	return c
}

// ResizeTailCache sets the size of the tail cache, between Options.TailCacheBytes and
// Options.MaxTailCacheBytes. The cache grows as data is written, and shrinks at once.
func (s *Store) ResizeTailCache(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index.cache.resize(max(bytes, s.options.TailCacheBytes))
}

func (c *tailCache) resize(bytes int) {
	c.limit = min(max(2, bytes/cacheChunk), len(c.slots))
	for c.count > c.limit {
		c.evict()
	}
}

// evict removes the oldest chunk and returns it.
func (c *tailCache) evict() *cacheSlot {
	e := c.chunks[c.oldest]
	c.chunks[c.oldest] = nil
	c.oldest, c.count = (c.oldest+1)%len(c.chunks), c.count-1
	e.slot.CompareAndSwap(e, nil) // a newer chunk may have taken the slot
	return e
}

// add publishes a chunk for the given key, whose cached bytes begin at offset from.
func (c *tailCache) add(key uint64, from int) *cacheSlot {
	var e *cacheSlot
	if c.count == c.limit {
		e = c.evict()
	}
	if e == nil || !e.unread() {
		e = &cacheSlot{buf: make([]byte, cacheChunk)}
	}
	e.key, e.from, e.slot = key, from, c.slot(key)
	c.chunks[(c.oldest+c.count)%len(c.chunks)] = e
	c.count++
	e.slot.Store(e)
	return e
}

// place returns the chunk that contains a position, and the offset within that chunk.
func (c *tailCache) place(at pos) (key uint64, off int) {
	return uint64(at >> cacheShift), int(at & (cacheChunk - 1))
}

// slot returns the slot for a chunk. Consecutive segments use consecutive slots. A segment created
// with a different size can overlap the next one, so only the key identifies a chunk.
func (c *tailCache) slot(key uint64) *atomic.Pointer[cacheSlot] {
	seg, i := key>>(32-cacheShift), key&(1<<(32-cacheShift)-1)
	if c.begins != nil {
		i += uint64(c.begins[seg%cacheBegins].Load())
	} else {
		i += seg * c.perSeg
	}
	if c.mask != 0 {
		return &c.slots[i&c.mask]
	}
	return &c.slots[i%uint64(len(c.slots))]
}

func (c *tailCache) write(p []byte, at pos) {
	if len(c.slots) == 0 {
		return
	}
	for len(p) > 0 {
		key, off := c.place(at)
		e := c.cur
		if e == nil || e.key != key {
			e = c.add(key, off)
			c.cur = e
		}
		n := copy(e.buf[off:], p)
		p, at = p[n:], at+pos(n)
	}
}

// prefetch prefetches the memory that a write of n bytes at the given position will fill.
func (c *tailCache) prefetch(n int, at pos) {
	e := c.cur
	if key, off := c.place(at); e != nil && e.key == key {
		for end := min(off+n, len(e.buf), off+maxPrefetch); off < end; off += cacheLine {
			prefetch(unsafe.Pointer(&e.buf[off]))
		}
	}
}

const (
	cacheLine   = 64
	maxPrefetch = 4096
)

// copy copies cached bytes at the given position into p and returns the number of bytes copied. It
// returns 0 on a miss or if p is empty.
func (c *tailCache) copy(p []byte, at pos) (n int) {
	key, off := c.place(at)
	s := c.slot(key)
	e := s.Load()
	if e == nil || len(p) == 0 {
		return 0
	}
	// Concurrent readers have different buffers, so the buffer's address selects the shard.
	r := &e.readers[uintptr(unsafe.Pointer(&p[0]))>>7%uintptr(len(e.readers))]
	r.n.Add(1)
	if s.Load() == e && e.key == key && off >= e.from {
		n = copy(p, e.buf[off:])
	}
	r.n.Add(-1)
	return n
}

func (c *tailCache) read(p []byte, at pos) bool {
	if c == nil || len(c.slots) == 0 {
		return false
	}
	for len(p) > 0 {
		n := c.copy(p, at)
		if n == 0 {
			return false
		}
		p, at = p[n:], at+pos(n)
	}
	return true
}

// has reports whether the byte at the given position is cached.
func (c *tailCache) has(at pos) bool { return c.address(at) != nil }

// address returns where the byte at the given position is cached, or nil. It does not load the
// byte, which would be a cache miss. The chunk may be reused at any time, so the result serves only
// for a prefetch.
func (c *tailCache) address(at pos) (p *byte) {
	if c == nil || len(c.slots) == 0 {
		return nil
	}
	key, off := c.place(at)
	s := c.slot(key)
	e := s.Load()
	if e == nil {
		return nil
	}
	r := &e.readers[off>>7%len(e.readers)]
	r.n.Add(1)
	if s.Load() == e && e.key == key && off >= e.from {
		p = &e.buf[off]
	}
	r.n.Add(-1)
	return p
}

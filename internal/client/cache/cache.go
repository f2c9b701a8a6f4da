// Package cache keeps the records that a client's readers have fetched, within one budget of bytes.
// It stores them as the log does, so those of an encrypted log stay encrypted.
package cache

import (
	"container/list"
	"maps"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// Budget bounds the bytes of all caches of a client.
	Budget = 64 << 20
	// Idle is how long a run that nobody reads stays at least. It goes within twice that time.
	Idle = 15 * time.Second

	// A run lies within one block, so that a map finds it.
	blockRecords = 64
	// runBytes ends a run early, because a run is evicted as a whole.
	runBytes = 256 << 10
	// runOverhead and entryBytes count the bookkeeping, so that tiny records fill the budget too.
	runOverhead = 256
	entryBytes  = 16
)

// Pool is the memory of one client's caches. Its zero value is ready for use.
type Pool struct {
	mu      sync.Mutex
	bytes   int
	runs    list.List   // of *run, beginning with the one that was used last
	sweeper *time.Timer // nil while there are no runs
	closed  bool

	// changes counts the calls of Void for each name, for as long as a cache of that name exists.
	changes map[string]weak.Pointer[counter]
	pruneAt int // the size at which changes is searched for counters that have gone
}

// counter is too large to share a block of the allocator, which would keep it alive.
type counter struct {
	atomic.Uint32
	_ [12]byte
}

// Cache holds the records of one reader. It is safe for concurrent use, and need not be closed.
type Cache struct {
	pool    *Pool
	changes *counter
	emptied atomic.Uint32
	blocks  map[protocol.LSN]*run // guarded by the pool's mu
}

// Stamp says when a fetch began.
type Stamp struct {
	version uint32
	at      protocol.Time
}

// run is a series of consecutive records, which never change.
type run struct {
	stamp   Stamp
	first   protocol.LSN
	entries []entry
	data    []byte

	// The pool's mu guards these.
	cache   *Cache
	older   *run // the next one of the block
	element *list.Element
	used    bool // since the last sweep
}

type entry struct {
	position protocol.Position
	end      int
}

func (r *run) last() protocol.LSN { return r.first + protocol.LSN(len(r.entries)) - 1 }

func (r *run) bytes() int { return runOverhead + cap(r.entries)*entryBytes + cap(r.data) }

// Cache returns an empty cache for a reader of the named log.
func (p *Pool) Cache(log string) *Cache { return &Cache{pool: p, changes: p.changesOf(log)} }

// Void empties every cache of the named log.
func (p *Pool) Void(log string) { p.changesOf(log).Add(1) }

func (p *Pool) changesOf(log string) *counter {
	p.mu.Lock()
	defer p.mu.Unlock()
	if known := p.changes[log].Value(); known != nil {
		return known
	}
	if p.changes == nil {
		p.changes = make(map[string]weak.Pointer[counter])
	}
	if len(p.changes) >= p.pruneAt {
		maps.DeleteFunc(p.changes, func(_ string, c weak.Pointer[counter]) bool { return c.Value() == nil })
		p.pruneAt = 2 * len(p.changes)
	}
	created := new(counter)
	p.changes[log] = weak.Make(created)
	return created
}

// Bytes returns how much of the budget is in use.
func (p *Pool) Bytes() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytes
}

// Close frees all records, and makes the pool keep no more.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for p.runs.Len() > 0 {
		p.remove(p.coldest())
	}
	if p.sweeper != nil {
		p.sweeper.Stop()
	}
}

func (p *Pool) coldest() *run { return p.runs.Back().Value.(*run) }

// sweep gives memory back when the readers have stopped, since nothing tells when one is dropped.
func (p *Pool) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.runs.Len() > 0 && !p.coldest().used {
		p.remove(p.coldest())
	}
	for e := p.runs.Front(); e != nil; e = e.Next() {
		e.Value.(*run).used = false
	}
	if p.runs.Len() == 0 {
		p.sweeper = nil
		return
	}
	p.sweeper.Reset(Idle)
}

// add takes the place of the runs that r makes needless, and then of the coldest ones.
func (p *Pool) add(r *run) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, block := r.cache, r.first/blockRecords
	if p.closed || r.stamp.version != c.version() {
		return
	}
	for old := c.blocks[block]; old != nil; old = old.older {
		if old.stamp.version != r.stamp.version || r.first <= old.first && old.last() <= r.last() {
			p.remove(old)
		}
	}
	if c.blocks == nil {
		c.blocks = make(map[protocol.LSN]*run)
	}
	r.older = c.blocks[block]
	c.blocks[block] = r
	r.element = p.runs.PushFront(r)
	r.used = true
	p.bytes += r.bytes()

	for p.bytes > Budget {
		p.remove(p.coldest())
	}
	if p.sweeper == nil {
		p.sweeper = time.AfterFunc(Idle, p.sweep)
	}
}

func (p *Pool) remove(r *run) {
	p.runs.Remove(r.element)
	p.bytes -= r.bytes()

	c, block := r.cache, r.first/blockRecords
	switch newer := c.blocks[block]; {
	case newer != r:
		for newer.older != r {
			newer = newer.older
		}
		newer.older = r.older
	case r.older != nil:
		c.blocks[block] = r.older
	case len(c.blocks) > 1:
		delete(c.blocks, block)
	default:
		c.blocks = nil // a map does not shrink
	}
}

func (c *Cache) version() uint32 { return c.changes.Load() + c.emptied.Load() }

// Voided counts the calls of Void that have emptied the cache.
func (c *Cache) Voided() uint32 { return c.changes.Load() }

// Empty forgets all records, and also those whose fetch is under way.
func (c *Cache) Empty() { c.emptied.Add(1) }

// Stamp precedes a fetch whose records are to be kept.
func (c *Cache) Stamp(now protocol.Time) Stamp { return Stamp{version: c.version(), at: now} }

// Hit is a record in a cache. Its Data must not be modified.
type Hit struct {
	Position protocol.Position
	Data     []byte
	// Fetched is when the request for it was sent.
	Fetched protocol.Time
	// The cache also has the records from First to Last.
	First, Last protocol.LSN
}

// Get returns record x.
func (c *Cache) Get(x protocol.LSN) (Hit, bool) {
	r := c.find(x)
	if r == nil {
		return Hit{}, false
	}
	i, begin := x-r.first, 0
	if i > 0 {
		begin = r.entries[i-1].end
	}
	e := r.entries[i]
	return Hit{
		Position: e.position, Data: r.data[begin:e.end:e.end], Fetched: r.stamp.at, First: r.first, Last: r.last(),
	}, true
}

func (c *Cache) find(x protocol.LSN) *run {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	for r := c.blocks[x/blockRecords]; r != nil; r = r.older {
		if r.first <= x && x <= r.last() && r.stamp.version == c.version() {
			c.pool.runs.MoveToFront(r.element)
			r.used = true
			return r
		}
	}
	return nil
}

// Put keeps a copy of n consecutive records, which begin at first. The function gives the ith one.
func (c *Cache) Put(s Stamp, first protocol.LSN, n int, record func(i int) (protocol.Position, []byte)) {
	for done := 0; done < n; {
		r := &run{stamp: s, first: first + protocol.LSN(done), cache: c}
		room := min(n-done, int(blockRecords-r.first%blockRecords))
		count, size := 0, 0
		for ; count < room && size < runBytes; count++ {
			_, data := record(done + count)
			size += len(data)
		}

		r.entries, r.data = make([]entry, count), make([]byte, 0, size)
		for i := range count {
			position, data := record(done + i)
			r.data = append(r.data, data...)
			r.entries[i] = entry{position: position, end: len(r.data)}
		}
		c.pool.add(r)
		done += count
	}
}

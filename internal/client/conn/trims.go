package conn

import (
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

// trims caches the known trim points, so that all readers of a client see its trims immediately.
type trims struct {
	mu     sync.Mutex
	before map[protocol.LogID]protocol.LSN
	count  atomic.Uint32
}

// NoteTrim remembers a trim point, unless a higher one is known.
func (c *Conn) NoteTrim(id protocol.LogID, before protocol.LSN) {
	c.trims.mu.Lock()
	defer c.trims.mu.Unlock()
	if c.trims.before == nil {
		c.trims.before = make(map[protocol.LogID]protocol.LSN)
	}
	if before > c.trims.before[id] && before > 1 {
		c.trims.before[id] = before
		c.trims.count.Add(1)
	}
}

// TrimmedBefore returns the highest trim point that the client has seen, or zero.
func (c *Conn) TrimmedBefore(id protocol.LogID) protocol.LSN {
	c.trims.mu.Lock()
	defer c.trims.mu.Unlock()
	return c.trims.before[id]
}

// Trims counts how often the trim point of any log has risen. It takes no lock.
func (c *Conn) Trims() uint32 { return c.trims.count.Load() }

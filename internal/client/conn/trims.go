package conn

import (
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// trims caches the known trim points, so that all readers of a client see its trims immediately.
type trims struct {
	mu     sync.Mutex
	before map[protocol.LogID]protocol.LSN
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
	}
}

// TrimmedBefore returns the highest trim point that the client has seen, or zero.
func (c *Conn) TrimmedBefore(id protocol.LogID) protocol.LSN {
	c.trims.mu.Lock()
	defer c.trims.mu.Unlock()
	return c.trims.before[id]
}

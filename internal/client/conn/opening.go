package conn

import (
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// openingLasts is how long the metadata that an open has written may stand in for a read. It is
// half of the second within which a reader must notice what another client does.
const openingLasts = protocol.Time(time.Second / 2)

// Opening is the metadata that a writer's open has just written. A program that restarts reads its
// log next, and need not fetch that again.
type Opening struct {
	Metadata meta.LogRecord
	At       protocol.Time
	swaps    int64 // of the catalog; a further one may have changed the metadata
}

// Opener is the transport's handler of a writer.
type Opener interface {
	// IsUnused reports whether the writer is open, and has appended nothing since the epoch began.
	IsUnused(since protocol.HistoryEntry) bool
}

// NoteOpening remembers the client's latest open, in place of any earlier one.
func (c *Conn) NoteOpening(rec meta.LogRecord) {
	c.opening.Store(&Opening{Metadata: rec, At: c.Now(), swaps: c.Catalog.Requests().Swaps})
}

// TakeOpening returns the latest open if it is of the named log and current, and otherwise nil.
// Only one caller gets it.
func (c *Conn) TakeOpening(name string) *Opening {
	o := c.opening.Load()
	if o == nil || o.Metadata.Name != name || !c.opening.CompareAndSwap(o, nil) || !c.IsCurrent(o) {
		return nil
	}
	return o
}

// IsCurrent reports whether an open is recent, and this client has since changed neither any
// metadata nor the log.
func (c *Conn) IsCurrent(o *Opening) bool {
	if c.Now()-o.At > openingLasts || c.Catalog.Requests().Swaps != o.swaps {
		return false
	}
	for _, e := range c.Transport.EndpointsOf(o.Metadata.ID) {
		if w, ok := e.Handler().(Opener); ok && w.IsUnused(o.Metadata.History.Last()) {
			return true
		}
	}
	return false
}

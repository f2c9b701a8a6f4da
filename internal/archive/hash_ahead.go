package archive

import (
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// HashAhead computes the hash that the object of a plan must have, and keeps it for the next Flush
// of the same range. That Flush then need not read the records to check another node's object.
// HashAhead sends no request to the store. It returns the same errors as Build.
func (a *Archive) HashAhead(plan protocol.Segment, source RecordSource) error {
	own, err := a.expected(plan, source)
	if err == nil {
		a.hashed.put(plan, own)
	}
	return err
}

// expected returns the key and size of the uncompressed object that a plan's records make.
func (a *Archive) expected(plan protocol.Segment, source RecordSource) (listed, error) {
	buf := a.bodies.get()
	defer a.bodies.put(buf)
	body, key, err := Build(*buf, plan, source)
	if err != nil {
		return listed{}, err
	}
	*buf = body[:0]
	return listed{key, int64(len(body))}, nil
}

// hashedRanges holds the results of HashAhead. An entry cannot become wrong, because one label
// never has two different records at the same LSN.
type hashedRanges struct {
	mu      sync.Mutex
	byRange map[hashedRange]listed
}

type hashedRange struct {
	log                   protocol.LogID
	label                 protocol.Epoch
	segStart, first, last protocol.LSN
}

func rangeOf(p protocol.Segment) hashedRange {
	return hashedRange{p.Log, p.Label, p.SegStart, p.First, p.Last}
}

// maxHashedRanges bounds the entries that no Flush has used, such as those of deleted logs.
const maxHashedRanges = 1024

func (h *hashedRanges) put(plan protocol.Segment, own listed) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byRange == nil || len(h.byRange) >= maxHashedRanges {
		h.byRange = map[hashedRange]listed{}
	}
	h.byRange[rangeOf(plan)] = own
}

// take removes and returns a plan's entry. Its size is 0 if there is none.
func (h *hashedRanges) take(plan protocol.Segment) listed {
	h.mu.Lock()
	defer h.mu.Unlock()
	own := h.byRange[rangeOf(plan)]
	delete(h.byRange, rangeOf(plan))
	return own
}

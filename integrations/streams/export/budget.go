package export

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/btrlog/btrlog"
)

// The rules of a budget:
//
//  1. An exporter asks for a claim only while it has none, and a claim never grows. So no two
//     exporters can wait for each other.
//  2. An exporter has a claim only while it reads or its sink works, never while it waits for
//     records. So idle logs cannot keep a busy one out.
//  3. Claims are granted in order. If small ones could pass, a large one might wait for ever.
//  4. Batches that wait to be filled have a part of their own, and nobody waits for that part.
//
// Giving each log an equal share would be simpler. But a scan's read-ahead cannot be divided, and
// hundreds of logs would all get tiny files.

// DefaultBudgetBytes lets two logs be read at once, if their batches have the default size.
const DefaultBudgetBytes = 512 << 20

const (
	// readAheadBytes is what [btrlog.Reader.Scan] may hold, from the archive and from the nodes.
	readAheadBytes = 72 << 20
	// encoderBytes is what a sink is assumed to need even for the smallest batch.
	encoderBytes = 4 << 20
)

// sinkBytes is what a sink is assumed to need for a batch. JSON Lines are larger than their
// records, and a filter makes a copy.
func sinkBytes(batchBytes int) int64 { return encoderBytes + 2*int64(batchBytes) }

// turnBytes is what an exporter needs while it reads: one batch fills, and the sink has another.
func turnBytes(batchBytes int) int64 {
	return readAheadBytes + 2*int64(batchBytes) + sinkBytes(batchBytes)
}

// Budget limits the memory of all calls of [Run] that have it in [Options.Budget]. It covers the
// readers' read-ahead, the batches, and twice a batch for each sink that is at work. The logs take
// turns, so their batches are as large as without a budget. It is safe for concurrent use.
//
// A sink must not wait for another export of its budget, which may be waiting for the sink's turn
// to end. A sink that keeps buffers should be a [Releaser].
type Budget struct {
	workBytes int64 // for claims
	parkBytes int64 // for batches that wait to be filled

	mu      sync.Mutex
	claimed int64
	parked  int64
	queue   []*claim
}

// NewBudget returns a budget of that many bytes, or of [DefaultBudgetBytes] for zero. If it is too
// small even for one log, the logs go one at a time. A negative size is [btrlog.ErrInvalid].
func NewBudget(bytes int64) (*Budget, error) {
	if bytes < 0 {
		return nil, fmt.Errorf("%w: a budget of memory must not be negative", btrlog.ErrInvalid)
	}
	bytes = cmp.Or(bytes, DefaultBudgetBytes)
	return &Budget{workBytes: bytes - bytes/4, parkBytes: bytes / 4}, nil
}

// purpose decides where a claim joins the queue.
type purpose int

const (
	toExport purpose = iota
	// toResume goes first, because an exporter cannot renew its hold before it has resumed. That
	// starves nobody: a log resumes once, and then only after a pause.
	toResume
)

// claim is a part of a budget, or a place in the queue for one.
type claim struct {
	budget  *Budget
	purpose purpose
	bytes   int64
	granted chan struct{} // closed when the bytes may be used
}

// ask returns at once. The caller must end the claim, whether or not it was granted.
func (b *Budget) ask(bytes int64, p purpose) *claim {
	c := &claim{budget: b, purpose: p, bytes: min(bytes, b.workBytes), granted: make(chan struct{})}
	b.mu.Lock()
	defer b.mu.Unlock()
	place := len(b.queue)
	for place > 0 && b.queue[place-1].purpose < p {
		place--
	}
	b.queue = slices.Insert(b.queue, place, c)
	b.grant()
	return c
}

// grant serves the head of the queue for as long as there is room. The caller holds mu.
func (b *Budget) grant() {
	for len(b.queue) > 0 && b.queue[0].bytes <= b.workBytes-b.claimed {
		b.claimed += b.queue[0].bytes
		close(b.queue[0].granted)
		b.queue = b.queue[1:]
	}
}

// Waiting returns how many exports wait for their turn. An idle one does not.
func (b *Budget) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue)
}

// park takes room for a batch that waits to be filled, and reports whether there was any.
func (b *Budget) park(bytes int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if bytes > b.parkBytes-b.parked {
		return false
	}
	b.parked += bytes
	return true
}

// unpark returns what park has taken.
func (b *Budget) unpark(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.parked -= bytes
}

// shrink returns what a granted claim has beyond that many bytes.
func (c *claim) shrink(bytes int64) {
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	bytes = min(bytes, c.bytes)
	b.claimed -= c.bytes - bytes
	c.bytes = bytes
	b.grant()
}

// end returns the claim's bytes, or gives up its place in the queue.
func (c *claim) end() {
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.queue, c); i >= 0 {
		b.queue = slices.Delete(b.queue, i, i+1)
	} else {
		b.claimed -= c.bytes
	}
	c.bytes = 0
	b.grant()
}

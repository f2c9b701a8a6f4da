package partition

import "sync"

const (
	aheadBudget = 128 << 20
	// mostLoadBytes is how much is read at once for one consumer. It keeps the object store busy.
	mostLoadBytes = 32 << 20
	// mostPieceBytes is the size of the largest fetch that reads ahead.
	mostPieceBytes = 8 << 20
)

// AheadMemory bounds what the partitions of one gateway read ahead, and shares that evenly among
// the consumers that lag. The zero value is ready.
type AheadMemory struct {
	mu        sync.Mutex
	used      int64
	consumers int64
}

func (m *AheadMemory) join() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.consumers++
}

func (m *AheadMemory) leave() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.consumers--
}

func (m *AheadMemory) add(bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used += bytes
}

// reserve returns the room for the next load of a consumer that has some bytes waiting. That is
// zero, or else at least one piece. A consumer's share has room for two loads, so that it can use
// one while the other is under way.
func (m *AheadMemory) reserve(waiting, pieceBytes, most int64) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	load := max(min(aheadBudget/m.consumers/2, most), pieceBytes)
	room := min(load, aheadBudget-m.used)
	if waiting > load || room < pieceBytes {
		return 0
	}
	m.used += room
	return room
}

package balance

import (
	"maps"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Owners knows the shard of every log (ND2). Any goroutine may call Of, which takes no lock.
type Owners struct {
	active    int
	elsewhere atomic.Pointer[map[protocol.LogID]int] // logs that are not at Home; never modified
}

// Home returns the shard for a new log.
func Home(log protocol.LogID, shards int) int {
	h := uint64(log) * 0x9e3779b97f4a7c15
	h ^= h >> 32
	return int(h % uint64(shards))
}

// Init takes the number of shards that accept new logs, and the shards of the stored logs.
func (o *Owners) Init(active int, stored map[protocol.LogID]int) {
	elsewhere := make(map[protocol.LogID]int)
	for log, i := range stored {
		if Home(log, active) != i {
			elsewhere[log] = i
		}
	}
	o.active = active
	o.elsewhere.Store(&elsewhere)
}

// Of returns the shard that stores a log, or that will store it if the log is new.
func (o *Owners) Of(log protocol.LogID) int {
	if i, ok := (*o.elsewhere.Load())[log]; ok {
		return i
	}
	return Home(log, o.active)
}

// prepare returns a function that changes a log's shard. It copies the table now, so that the log
// does not wait for that.
func (o *Owners) prepare(log protocol.LogID, to int) (publish func()) {
	next := maps.Clone(*o.elsewhere.Load())
	next[log] = to
	if Home(log, o.active) == to {
		delete(next, log)
	}
	return func() { o.elsewhere.Store(&next) }
}

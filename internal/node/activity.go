package node

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
)

// journalLength is how many entries a reader may fall behind.
const journalLength = 1 << 16

// journal lists the logs that were used, so that a mirror need not ask about each idle one. A log
// gets one entry between two reads, however many appends it has. Until the first read, it gets
// none. The journal is kept in memory, and the protocol never reads it.
type journal struct {
	node  protocol.NodeID
	reads atomic.Uint64

	mu      sync.Mutex
	nonce   uint64 // tells the cursors of this process from those of another
	ring    []journalEntry
	entries uint64
}

type journalEntry struct {
	log    string
	opened bool // it is the first entry of an epoch
}

// note makes an entry unless the log has one since the last read. It must follow the step
// of m. A reader that finds the earlier entry asks the shard afterwards, so it sees m too.
func (j *journal) note(core *shard.Core, h *heard, m protocol.Request) {
	reads := j.reads.Load()
	if h.noted == reads || m.MessageKind() == protocol.KindWatermark { // a heartbeat changes nothing
		return
	}
	name, _ := core.Machine().Name(m.LogID())
	if name == "" {
		return
	}
	entry := journalEntry{log: name, opened: h.noted == 0}
	h.noted = reads
	j.mu.Lock()
	j.ring[j.entries%journalLength] = entry
	j.entries++
	j.mu.Unlock()
}

// read returns the entries after a cursor.
func (j *journal) read(cursor string) wire.Activity {
	var nonce, from uint64
	_, err := fmt.Sscanf(cursor, "%x-%d", &nonce, &from)

	j.mu.Lock()
	defer j.mu.Unlock()
	if j.ring == nil {
		j.ring = make([]journalEntry, journalLength)
		j.nonce = rand.Uint64()
	}
	j.reads.Add(1)
	a := wire.Activity{Cursor: fmt.Sprintf("%x-%d", j.nonce, j.entries)}
	a.Complete = err == nil && nonce == j.nonce && from <= j.entries && j.entries-from <= journalLength
	for i := from; a.Complete && i < j.entries; i++ {
		entry := j.ring[i%journalLength]
		a.Logs = append(a.Logs, entry.log)
		if entry.opened {
			a.Opened = append(a.Opened, entry.log)
		}
	}
	return a
}

func (j *journal) serve(w http.ResponseWriter, r *http.Request) {
	a := j.read(r.URL.Query().Get("after"))
	a.Node = j.node
	a.Logs = visibleTo(callerOf(r), a.Logs)
	a.Opened = visibleTo(callerOf(r), a.Opened)
	respond.JSON(w, a)
}

// visibleTo returns the names that a caller may see, each once.
func visibleTo(by *caller, names []string) []string {
	names = slices.DeleteFunc(names, func(name string) bool { return by != nil && !by.identity.Covers(name) })
	slices.Sort(names)
	return slices.Compact(names)
}

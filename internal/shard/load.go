package shard

import (
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// Weight is a log's part of a shard's load.
type Weight struct {
	Log   protocol.LogID
	Load  uint64 // see protocol.Shard.Loads
	Bytes int64  // what a handover would copy
}

// Load describes a shard's work since the last call of Core.Load.
type Load struct {
	Total uint64
	Logs  []Weight // the heavy logs that could be handed over now
	Room  int64    // bytes that the shard could take without becoming short of space
}

// lightShare keeps a log out of Load.Logs if it causes less than this part of the shard's load.
const lightShare = 256

// Load returns the shard's load, and starts a new period.
func (c *Core) Load() (l Load) {
	var all []Weight
	c.machine.Loads(func(log protocol.LogID, load uint64) {
		l.Total += load
		all = append(all, Weight{Log: log, Load: load})
	})
	v := c.store.View()
	for _, w := range all {
		if w.Load < l.Total/lightShare || !c.machine.Exportable(w.Log) {
			continue
		}
		id := streamID(w.Log, 0)
		v.Streams(id[:8], func(id lst.StreamID) bool {
			st, _ := v.Stat(id)
			w.Bytes += int64(st.Bytes + st.Count*recordOverhead)
			return true
		})
		l.Logs = append(l.Logs, w)
	}
	if c.space == protocol.SpaceFree {
		l.Room = c.store.Room().FreeBytes - c.shortBelow()
	}
	return l
}

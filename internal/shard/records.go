package shard

import (
	"github.com/btrlog/btrlog/internal/protocol"
)

// addRun adds records that are new to the state machine to the batch.
func (c *Core) addRun(run *protocol.Run) {
	id := streamID(run.Log, run.Label)
	c.values.Set(run)
	heads, data := c.values.Heads, c.values.Data

	for done := 0; done < run.Count; {
		lsn := run.First + protocol.LSN(done)
		end := done + 1
		switch c.place(id, lsn) {
		case placeTrimmed:
			done = end
			continue
		case placeTaken:
			c.batch.Replace(id, uint64(lsn), heads[done], data[done])
		case placeHole: // its successor may be present already
			c.batch.Append(id, uint64(lsn), heads[done], data[done])
		case placeEnd:
			end = run.Count
			c.batch.AppendRun(id, uint64(lsn), heads[done:], data[done:])
		}

		c.copies.add(recordKey{run.Log, run.Label, lsn}, end-done)
		c.stats.Records += uint64(end - done)
		for ; done < end; done++ {
			c.stats.RecordBytes += uint64(len(data[done]))
		}
	}
	c.values.Release()
}

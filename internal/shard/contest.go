package shard

import (
	"iter"

	"github.com/btrlog/btrlog/internal/protocol"
)

// SaveFunc saves contested records. It is called before the commit that may drop them, and must not
// keep a record's data.
type SaveFunc func(protocol.Contest, iter.Seq[protocol.Record])

// OnContested sets the function that saves the shard's contested records.
func (c *Core) OnContested(save SaveFunc) { c.saveContested = save }

// Contest saves the records that an installed epoch contests (see protocol.Shard.Contest).
func (c *Core) Contest(installed *protocol.Activate) {
	if c.err != nil {
		return
	}
	c.begin()
	c.machine.Contest(installed, &c.out)
	c.drain()
}

// Concede stops serving records that the log has replaced (see protocol.Shard.Concede).
func (c *Core) Concede(r *protocol.Recorded) {
	if c.err != nil {
		return
	}
	c.begin()
	c.machine.Concede(r, &c.out)
	c.drain()
}

func (c *Core) drainContests() {
	for _, contest := range c.out.Contests {
		if c.saveContested != nil && !c.wasRewritten(contest) {
			c.saveContested(contest, c.recordsOf(contest, contest.Highest))
		}
	}
	c.out.Contests = c.out.Contests[:0]
}

// wasRewritten reports whether this shard has the same bytes from the later epoch. So a node that
// takes part in a takeover saves nothing.
func (c *Core) wasRewritten(contest protocol.Contest) bool {
	for r := range c.recordsOf(contest, contest.To) {
		if c.copies.Compare(contest.Log, contest.By, r.LSN, r.Data) != protocol.StatusOK {
			return false
		}
	}
	return true
}

// recordsOf leaves out what the node has missed or cannot read.
func (c *Core) recordsOf(contest protocol.Contest, through protocol.LSN) iter.Seq[protocol.Record] {
	return func(yield func(protocol.Record) bool) {
		view := c.store.View()
		id := streamID(contest.Log, contest.Label)
		var buffer []byte
		for lsn := contest.From; lsn <= through; lsn++ {
			value, err := view.Get(id, uint64(lsn), buffer[:0])
			if err != nil {
				continue
			}
			buffer = value

			stored, err := protocol.DecodeStored(lsn, contest.Label, value)
			if err == nil && !yield(stored.Record) {
				return
			}
		}
	}
}

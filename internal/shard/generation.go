package shard

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

// generation ranks the copies of a log in the shards of a node.
//
// Two stores cannot commit together, so a crash during a handover leaves a log in two shards. So
// does a disk that loses the commit in which the source dropped the log. Each copy therefore has a
// generation, and a node that starts keeps the copy with the highest (SH5):
//
//	a copy that was never handed over     0; it has no key
//	the whole copy of a handover's target the source's generation + 2
//	what the target has until then        the source's generation − 1, so always odd
//
// A shard that finds a generation but no state value restores the log in doubt. Usually the source
// still has the log, and Settle drops the doubtful part. But the disk may also have lost the commit
// that completed the copy, and the node must then not report the log's records as absent (P3).
type generation int64

func (g generation) partial() generation { return g - 1 }
func (g generation) next() generation    { return g + 2 }
func (g generation) whole() bool         { return g&1 == 0 }

const generationPrefix = 'g'

func generationKey(log protocol.LogID) []byte {
	return binary.BigEndian.AppendUint64([]byte{generationPrefix}, uint64(log))
}

// generationOf returns the generation of the committed copy of a log.
func (c *Core) generationOf(log protocol.LogID) generation {
	value, err := c.store.View().GetKV(generationKey(log), nil)
	if err != nil || len(value) != 8 {
		return 0
	}
	return generation(binary.BigEndian.Uint64(value))
}

func (c *Core) putGeneration(log protocol.LogID, g generation) {
	c.batch.Put(generationKey(log), binary.BigEndian.AppendUint64(nil, uint64(g)))
	c.out.NeedForce = true
}

func (c *Core) dropGeneration(log protocol.LogID) {
	if c.generationOf(log) != 0 {
		c.batch.Delete(generationKey(log))
	}
}

// restoreStrays puts the logs in doubt that have a generation but no state value.
func (c *Core) restoreStrays(v lst.View, m *protocol.Shard) {
	v.KVs([]byte{generationPrefix}, func(key, _ []byte) bool {
		if len(key) == 9 {
			log := protocol.LogID(binary.BigEndian.Uint64(key[1:]))
			if _, known := m.Name(log); !known && log != c.arriving {
				m.RestoreLostState(log)
			}
		}
		return true
	})
}

// Twice is the error of Settle for a log whose two copies no handover or loss explains.
type Twice struct {
	Log    protocol.LogID
	Shards [2]int
}

func (e *Twice) Error() string {
	return fmt.Sprintf("log %v is in shards %d and %d", e.Log, e.Shards[0], e.Shards[1])
}

// Settlement is a copy of a log that Settle has dropped.
type Settlement struct {
	Log           protocol.LogID
	Kept, Dropped int  // shards
	Doubtful      bool // the kept copy is in doubt
}

// Settle leaves each log of a node in exactly one shard, durably (SH5), and returns those shards.
// The node calls it after opening the cores, before any of them serves a request.
func Settle(cores []*Core, now protocol.Time) (owners map[protocol.LogID]int, dropped []Settlement, err error) {
	owners = make(map[protocol.LogID]int)
	var logs []protocol.LogID
	for i, c := range cores {
		logs = slices.AppendSeq(logs[:0], c.machine.LogIDs())
		slices.Sort(logs)
		for _, log := range logs {
			keep := i
			if j, twice := owners[log]; twice {
				var lose int
				if keep, lose, err = choose(cores, log, j, i); err != nil {
					return nil, nil, err
				}
				dropped = append(dropped, Settlement{Log: log, Dropped: lose})
			}
			owners[log] = keep
		}
	}
	for i := range dropped {
		d := &dropped[i]
		d.Kept = owners[d.Log]
		kept, _ := cores[d.Kept].Log(d.Log)
		d.Doubtful = kept.Unsure
		c := cores[d.Dropped]
		if err := c.commitAlone(now, func() { c.cede(d.Log) }); err != nil {
			return nil, nil, err
		}
	}
	for _, c := range cores {
		if err := c.claimParts(now); err != nil {
			return nil, nil, err
		}
	}
	return owners, dropped, nil
}

// choose decides between the copies of a log in shards a and b. Equal generations are explained if
// one copy is in doubt: its shard has lost data, and perhaps the generation.
//
// A copy that is in doubt and holds no record knows nothing that the metadata cannot tell. It gives
// way to an older store that an operator has put back, which may have the last copies.
func choose(cores []*Core, log protocol.LogID, a, b int) (keep, lose int, err error) {
	ga := cores[a].generationOf(log)
	gb := cores[b].generationOf(log)
	if protocol.Mutated(cores[a].rules.KeepEarlierCopy) {
		ga, gb = gb, ga
	}
	sa, _ := cores[a].Log(log)
	sb, _ := cores[b].Log(log)
	holds := func(i int) bool {
		held, _ := cores[i].machine.Held(log)
		return len(held) > 0
	}
	switch {
	case sa.Unsure && holds(a) && (sb.Unsure || sb.Doubt != 0) && !holds(b):
		return a, b, nil
	case sb.Unsure && holds(b) && (sa.Unsure || sa.Doubt != 0) && !holds(a):
		return b, a, nil
	case ga > gb, ga == gb && sb.Unsure:
		return a, b, nil
	case ga < gb, sa.Unsure:
		return b, a, nil
	}
	return 0, 0, &Twice{log, [2]int{a, b}}
}

// claimParts gives each partial copy that Settle has kept the generation that its handover would
// have reached. It is the only copy, and from now on it outranks the source's.
func (c *Core) claimParts(now protocol.Time) error {
	var parts []protocol.LogID
	c.store.View().KVs([]byte{generationPrefix}, func(key, value []byte) bool {
		if len(key) == 9 && len(value) == 8 && !generation(binary.BigEndian.Uint64(value)).whole() {
			parts = append(parts, protocol.LogID(binary.BigEndian.Uint64(key[1:])))
		}
		return true
	})
	if len(parts) == 0 {
		return nil
	}
	return c.commitAlone(now, func() {
		for _, log := range parts {
			c.putGeneration(log, (c.generationOf(log) + 1).next())
		}
	})
}

// commitAlone commits what change adds to a batch of its own.
func (c *Core) commitAlone(now protocol.Time, change func()) error {
	rebuilds := c.stats.Rebuilds
	c.begin()
	change()
	if _, err := c.Commit(now); err != nil || c.stats.Rebuilds == rebuilds {
		return err
	}
	return fmt.Errorf("shard %s: cannot finish an interrupted handover: %w; free some space on its disk", c.dir,
		lst.ErrNoSpace)
}

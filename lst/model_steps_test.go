package lst

import (
	"maps"
	"slices"
	"syscall"

	"github.com/btrlog/btrlog/lab/rig/realdata"
	"github.com/btrlog/btrlog/lst/vfs"
)

// realValue returns bytes of a kind that users store.
func (m *modelRun) realValue(n int) string {
	b := make([]byte, n)
	realdata.Fill(b, realdata.Kind(m.r.IntN(int(realdata.Kinds))), m.r.Uint64())
	return string(b)
}

func (m *modelRun) commit(ops []mop) {
	if len(ops) == 0 {
		return
	}
	fill(&m.b, ops)
	d := Durability(m.r.IntN(2))
	loc, err := m.s.Commit(&m.b, d)
	m.outcome(ops, loc, err, d == Forced)
}

// emptyLeaves returns a batch after which no older file has a live record. Where a stream has a
// hole, it trims into that hole and writes the few records after it again. The index then keeps
// leaves without records.
func (m *modelRun) emptyLeaves() (ops []mop) {
	for n := 1; n < 30; n++ {
		id := sid(n)
		ms := m.h.latest.streams[id]
		if ms == nil || len(ms.recs) == 0 {
			continue
		}
		seqs := slices.Sorted(maps.Keys(ms.recs))
		before := ms.eof
		for i := len(seqs) - 1; i > 0 && len(seqs)-i < 40; i-- {
			if seqs[i-1]>>leafShift != seqs[i]>>leafShift && seqs[i-1]+1 < seqs[i] {
				before = seqs[i-1] + 1
				break
			}
		}
		ops = append(ops, mop{code: opTrim, id: id, before: before})
		for _, seq := range seqs {
			if seq >= before {
				ops = append(ops, mop{code: opReplace, id: id, seq: seq, val: m.realValue(m.r.IntN(20))})
			}
		}
	}
	return ops
}

// stopSoon kills the process between any two of its next operations on the disk. The page cache
// survives, so a later power failure shows whether the restart relied on it.
func (m *modelRun) stopSoon() {
	m.disk.Inject(vfs.Fault{
		Ops:   vfs.OpWrite | vfs.OpSync | vfs.OpSyncDir | vfs.OpCreate | vfs.OpRemove | vfs.OpAllocate,
		After: m.r.IntN(25), Err: syscall.EIO,
	})
}

// moveToAnotherDisk kills the process, and copies its directory to a disk with other sectors.
func (m *modelRun) moveToAnotherDisk() {
	m.shape.Seed = m.r.Uint64()
	m.shape.NoDirect = m.r.IntN(4) == 0
	m.shape.BlockBytes = 512 << m.r.IntN(4)
	m.shape.PhysicalBytes = 512 << m.r.IntN(4)
	m.disk = copyToDisk(m.t, m.disk, "/db/store", m.shape)
	m.open()
}

package sim

import (
	"slices"
	"testing"

	"github.com/btrlog/btrlog/lst/vfs"
)

func TestAFlippedBitInALastWriteLosesNothing(t *testing.T) {
	runWorld(t, &focus{name: "flipped-last-writes", adjust: func(p *params) {
		p.direct = p.seed%4 != 0
		p.overlap = p.seed%4 == 2
		p.steady = false
		p.flushEvery = forever
		p.chaos = 20 * second
		p.faults = []weighted{{"flipLastWrite", 3}, {"power", 1}}
	}}, "LastWritesFlipped")
}

// The power fails while a node writes a record, and another node never returns. Whichever sectors
// of that write have reached the disk, the log opens.
func TestEverySubsetOfALastWriteOpensWithOneNodeDead(t *testing.T) {
	const sectors = 4
	for kept := range uint64(1 << sectors) {
		for _, stranded := range []bool{false, true} {
			opened := false
			plot := func(a *writerActor) {
				if n := a.tearLastWrite(kept, stranded); n != sectors {
					t.Errorf("the write has %d sectors", n)
				}
				a.world.nodes[1].kill()
				a.world.nodes[0].restartIn(millisecond)
				opened = a.openLog(openOptions{timeout: 5 * second}) == nil && a.commitOne()
				a.world.nodes[1].restartIn(millisecond)
			}
			o := runSeed(1+kept, Mutant{focus: &focus{name: "torn-writes", plot: plot, adjust: func(p *params) {
				p.direct, p.writers, p.readers, p.maxRecord = true, 0, 0, 2000
			}}}, false)
			if o.failure != nil || !opened {
				t.Errorf("sectors %04b, stranded %v: opened %v: %v", kept, stranded, opened, o.failure)
			}
		}
	}
}

// tearLastWrite appends a record, and stops the first node while it writes it. Only the sectors in
// the mask stay on its disk. It returns the number of sectors in the write.
func (a *writerActor) tearLastWrite(kept uint64, stranded bool) int {
	w, n := a.world, a.world.nodes[0]
	if !a.takeOver() || !a.commitOne() {
		return 0
	}
	if stranded {
		a.cutOff(w.nodes[1:]...)
	}
	from := n.core.Store().Stats()
	data := makePayload(a.rng.Uint64(), 0, 1, 1700)
	lsn, err := a.writer.Append(w.now, data)
	if err != nil {
		return 0
	}
	a.assigned(lsn, data)
	to := from
	for limit := w.now + second; to.ActiveOffset == from.ActiveOffset && w.now < limit; to = n.core.Store().Stats() {
		a.pump(w.now + 10*1000)
	}
	n.kill()
	a.pump(w.now + 5*millisecond)
	a.cutOff()

	file, _ := n.disk.ReadFile(segmentFile(from.Active))
	sectors := slices.Collect(slices.Chunk(file[from.ActiveOffset:to.ActiveOffset], vfs.SectorBytes))
	for i, sector := range sectors {
		if kept&(1<<i) == 0 {
			clear(sector)
		}
	}
	n.disk.WriteFile(segmentFile(from.Active), file)
	return len(sectors)
}

package engine

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/lst/vfs"
)

func TestAutoOverlapsOnlyWhereItPays(t *testing.T) {
	const disk, tmpfs = 500 * time.Microsecond, 3 * time.Microsecond
	for _, c := range []struct {
		name                    string
		appends, records, bytes int
		alone, beside           time.Duration
		want                    bool
	}{
		{"a few appends on a disk", 3, 3, 400, disk, disk, true},
		{"lone appends", 1, 1, 128, disk, disk, false},
		{"lone batches", 1, 5, 640, disk, disk, false},
		{"tmpfs", 3, 3, 400, tmpfs, tmpfs, false},
		{"many records", 4, 100, 12800, disk, disk, false},
		{"large records", 2, 2, 256 << 10, disk, disk, false},
		{"a device that takes one write at a time", 3, 3, 400, disk, 3 * disk, false},
	} {
		p := NewPolicy(Auto)
		overlapped := 0
		const batches = 10_000
		for i := range batches {
			p.Batch(c.appends, Load(c.records, c.bytes))
			switch {
			case i%100 == 99:
				p.Wrote(time.Second, 1, p.Overlaps()) // a stall must change nothing
			case p.Overlaps() && i%4 != 0:
				p.Wrote(c.beside, 1, true)
			default:
				p.Wrote(c.alone, 1, false)
			}
			if p.Overlaps() {
				overlapped++
			}
		}
		if c.want && overlapped < batches*98/100 || !c.want && overlapped > batches*2/100 {
			t.Errorf("%s: %d of %d batches overlap", c.name, overlapped, batches)
		}
	}
}

type noEventCounter struct{}

func (noEventCounter) Wake()       {}
func (noEventCounter) WakeFD() int { return -1 }

func TestEnginesFallBackToThreads(t *testing.T) {
	for _, k := range []Kind{Auto, Plain, URing, Threads} {
		q, why := k.Open(vfs.OS, noEventCounter{})
		if (q == nil) != (k == Plain) || (why != nil) != (k == Auto || k == URing) {
			t.Errorf("%s: queue %T, because %v", k, q, why)
		}
		if q != nil {
			_ = q.Close()
		}
	}
}

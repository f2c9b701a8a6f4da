package engine

import "time"

// Policy decides whether a shard's next batch goes through the queue. An append that arrives during
// a plain write waits for one and a half writes on average, and for one with the queue. But the
// queue costs a wake-up for each write, and splits what group commit would join. Auto therefore
// uses it only while all of this holds:
//
//   - Writes are slow enough for the wake-up not to matter, unlike on tmpfs.
//   - Appends arrive during writes. A lone append gains nothing.
//   - Only a few do. Under load, large batches save more time than overlap.
//   - The device takes several writes in little more time than one.
type Policy struct {
	kind    Kind
	alone   median // time of a write that began on an idle device
	beside  median // time of a write that began beside another
	company int    // batches until appends count as lone
	rest    int    // batches until overlap is tried again on a device that it has slowed
	load    int    // moving average of the load, times loadBatches
}

const (
	slowWrite      = 100 * time.Microsecond
	companyBatches = 32
	restBatches    = 1024
	// mostLoad bounds the load: the records that are on their way to the disk when a write begins.
	// loadBytes count as one more record.
	mostLoad    = 12
	loadBytes   = 8 << 10
	loadBatches = 16
)

// NewPolicy returns the policy of an engine.
func NewPolicy(k Kind) Policy { return Policy{kind: k} }

// Load returns what a batch adds to the load.
func Load(records, bytes int) int { return records + bytes/loadBytes }

// Batch notes a batch with appends. Its arguments count that batch and those in flight.
func (p *Policy) Batch(appends, load int) {
	p.load += min(load, 4*mostLoad) - p.load/loadBatches
	p.rest = max(p.rest-1, 0)
	p.company = max(p.company-1, 0)
	if appends > 1 {
		p.company = companyBatches
	}
}

// Overlaps reports whether the current batch should go through the queue.
func (p *Policy) Overlaps() bool {
	if p.kind != Auto {
		return p.kind != Plain
	}
	return p.company > 0 && p.rest == 0 && p.load <= mostLoad*loadBatches && time.Duration(p.alone) >= slowWrite
}

// Wrote notes the time of a forced write, and whether another was in flight when it began. It
// ignores a write whose size may explain its time.
func (p *Policy) Wrote(took time.Duration, load int, beside bool) {
	if load > mostLoad {
		return
	}
	if !beside {
		p.alone.add(took)
		return
	}
	if p.beside == 0 {
		p.beside = p.alone
	}
	p.beside.add(took)
	if p.beside > p.alone+p.alone/2 {
		p.rest = restBatches
		p.beside = 0
	}
}

// median follows the median of a series in small steps, so that a stall does not move it.
type median time.Duration

func (m *median) add(d time.Duration) {
	if *m == 0 {
		*m = median(d)
	}
	step := *m/32 + median(time.Microsecond)
	*m += max(-step, min(median(d)-*m, step))
}

// Package disk simulates a block device that loses its write cache in a power cut. A virtual
// machine accesses the device over NBD.
//
// The device has these invariants:
//   - A write is durable only if a later flush has completed, or if the write itself completed with
//     the FUA (force unit access) flag (PD1).
//   - All devices in a power cut lose power at the same instant. They then complete no requests
//     until Release, so no program sees a write succeed after the cut (PD2).
//   - A cut keeps all durable writes and a seeded random subset of the others. A write that is kept
//     this way may be torn at a sector boundary (PD3).
//   - Between Release and PowerOn, requests complete but have no effect. This lets the guest
//     unmount the file system (PD4).
//
// Each write and flush takes a short random time, so a cut usually finds data in the cache.
// Overlapping writes take effect in arrival order.
package disk

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// SectorBytes is the sector size. A power cut never leaves a sector partly written.
const SectorBytes = 512

type state uint8

const (
	running  state = iota
	frozen         // after a cut: requests block
	released       // after a cut: requests complete without effect
)

// write is a cached write, which a cut may lose.
type write struct {
	off      int64
	data     []byte
	fua      bool
	answered bool
}

// certain reports whether the write must survive a cut. Such a write stays in the cache only to
// preserve the order.
func (w *write) certain() bool { return w.fua && w.answered }

// Disk is one device. All methods may be called concurrently.
type Disk struct {
	name string
	size int64

	mu      sync.Mutex
	changed *sync.Cond // of state
	state   state
	lying   bool
	current image // what a read sees
	durable image
	pending []*write           // not durable, in the order of their arrival
	cuts    int                // number of cuts; a cut invalidates waiting requests
	rng     *rand.Rand         // draws request latencies
	dirty   map[int64]struct{} // chunks in which current may differ from durable
	stats   Stats
	// countdown is the number of writes and flushes until FreezeAfter triggers, or 0 if it is not
	// armed.
	countdown int
	atFlush   bool
	reached   chan struct{}
}

// Stats counts the requests that a device has received.
type Stats struct {
	Reads, Writes, Flushes, FUA uint64
}

// Loss describes the effect of a power cut on one device.
type Loss struct {
	Disk    string `json:"disk"`
	Pending int    `json:"pending"` // writes in the cache
	Kept    int    `json:"kept"`
	Torn    int    `json:"torn"` // kept in part
	Dropped int    `json:"dropped"`
}

// New returns a zero-filled device. The size must be a multiple of SectorBytes.
func New(name string, size int64) *Disk {
	d := &Disk{name: name, size: size, current: make(image), durable: make(image), dirty: make(map[int64]struct{}),
		rng: rand.New(rand.NewPCG(uint64(size), uint64(len(name))))}
	d.changed = sync.NewCond(&d.mu)
	return d
}

// Name returns the device's name, which is also its NBD export name.
func (d *Disk) Name() string { return d.name }

// Size returns the device's size in bytes.
func (d *Disk) Size() int64 { return d.size }

// Stats returns the counts so far.
func (d *Disk) Stats() Stats {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stats
}

// SetLying makes the device acknowledge flushes and FUA writes without making them durable. Control
// experiments use this to prove that data loss is detected.
func (d *Disk) SetLying(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lying = on
}

// Fill stores initial, durable content. Call it before the device is used.
func (d *Disk) Fill(p []byte, off int64) error {
	if err := d.check(int64(len(p)), off); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.current.write(p, off)
	d.durable.write(p, off)
	return nil
}

// FreezeAfter freezes the device just before the nth write or flush from now. If atFlush is set and
// the nth request is a write, the device instead freezes at the next flush. The returned channel is
// closed when the device freezes. The caller then completes the power cut with CutAll. If the
// device has not frozen yet, calling CutAll or FreezeAfter cancels the pending freeze.
func (d *Disk) FreezeAfter(n int, atFlush bool) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.countdown, d.atFlush, d.reached = n, atFlush, make(chan struct{})
	return d.reached
}

func (d *Disk) check(n, off int64) error {
	if off < 0 || n < 0 || off%SectorBytes != 0 || n%SectorBytes != 0 || off > d.size-n {
		return fmt.Errorf("disk %s: %d bytes at offset %d do not fit into %d bytes, or are no sectors",
			d.name, n, off, d.size)
	}
	return nil
}

// await waits until the device is not frozen, and returns with the lock held.
func (d *Disk) await() {
	d.mu.Lock()
	for d.state == frozen {
		d.changed.Wait()
	}
}

// readAt serves a read.
func (d *Disk) readAt(p []byte, off int64) error {
	if err := d.check(int64(len(p)), off); err != nil {
		return err
	}
	d.await()
	defer d.mu.Unlock()
	d.stats.Reads++
	d.current.read(p, off)
	return nil
}

// fire counts a write or flush, and freezes the device at that request if FreezeAfter asked for it.
// The lock is held.
func (d *Disk) fire(flush bool) {
	if d.countdown == 0 || d.state != running {
		return
	}
	if d.countdown > 1 || d.atFlush && !flush {
		d.countdown = max(d.countdown-1, 1)
		return
	}
	d.state = frozen
	close(d.reached)
	for d.state == frozen {
		d.changed.Wait()
	}
}

// took draws a request's latency, which is usually short. The caller holds the lock.
func (d *Disk) took(typical time.Duration) time.Duration {
	t := time.Duration(d.rng.Int64N(int64(typical)))
	if d.rng.IntN(16) == 0 {
		t *= 8
	}
	return t
}

const (
	writeTakes = 300 * time.Microsecond
	flushTakes = 2 * time.Millisecond
)

// writeAt adds a write to the cache and retains p. The returned function waits for completion.
func (d *Disk) writeAt(p []byte, off int64, fua bool) (answer func(), err error) {
	if err := d.check(int64(len(p)), off); err != nil {
		return nil, err
	}
	d.await()
	defer d.mu.Unlock()
	d.fire(false)
	d.stats.Writes++
	if fua {
		d.stats.FUA++
	}
	d.current.write(p, off)
	for k := off / chunkBytes; k*chunkBytes < off+int64(len(p)); k++ {
		d.dirty[k] = struct{}{}
	}
	w := &write{off: off, data: p, fua: fua && !d.lying}
	if d.state == running {
		d.pending = append(d.pending, w)
	}
	takes := d.took(writeTakes)
	return func() {
		time.Sleep(takes)
		d.await()
		w.answered = true // harmless after a cut, which has removed w from the cache
		d.mu.Unlock()
	}, nil
}

// flush starts a flush. The returned function waits for completion.
func (d *Disk) flush() (answer func()) {
	d.await()
	defer d.mu.Unlock()
	d.fire(true)
	d.stats.Flushes++
	covered := make(map[*write]bool)
	if d.state == running && !d.lying {
		for _, w := range d.pending {
			if w.answered {
				covered[w] = true
			}
		}
		d.coverOlder(covered)
	}
	takes, cuts := d.took(flushTakes), d.cuts
	return func() {
		time.Sleep(takes)
		d.await()
		defer d.mu.Unlock()
		if cuts == d.cuts {
			d.persist(covered)
		}
	}
}

// coverOlder extends the set of covered writes with all older writes that overlap one of them. If
// those older writes stayed in the cache, they could later overwrite newer data. The caller holds
// the lock.
func (d *Disk) coverOlder(covered map[*write]bool) {
	for i, w := range d.pending {
		for _, v := range d.pending[i+1:] {
			if !covered[w] && covered[v] && w.off < v.off+int64(len(v.data)) && v.off < w.off+int64(len(w.data)) {
				covered[w] = true
			}
		}
	}
}

// persist makes writes of the cache durable. The lock is held.
func (d *Disk) persist(covered map[*write]bool) {
	left := d.pending[:0]
	for _, w := range d.pending {
		if !covered[w] {
			left = append(left, w)
			continue
		}
		d.durable.write(w.data, w.off)
	}
	clear(d.pending[len(left):])
	if d.pending = left; len(left) == 0 && d.state == running {
		clear(d.dirty) // all that differed was pending
	}
}

// CutAll cuts the power of all disks at the same instant. It uses rng to choose the lost writes.
// Requests then block until Release is called.
func CutAll(rng *rand.Rand, disks ...*Disk) []Loss {
	for _, d := range disks {
		d.mu.Lock() // always in the caller's order; no other code holds two disks' locks
	}
	out := make([]Loss, len(disks))
	for i, d := range disks {
		out[i] = d.cut(rng)
		d.mu.Unlock()
	}
	return out
}

func (d *Disk) cut(rng *rand.Rand) Loss {
	d.state = frozen
	d.countdown = 0
	d.cuts++
	loss := Loss{Disk: d.name, Pending: len(d.pending)}
	keep := chooser(rng, len(d.pending))
	for i, w := range d.pending {
		from, to := 0, len(w.data)
		if !w.certain() {
			from, to = keep(i, len(w.data)/SectorBytes)
			from, to = from*SectorBytes, to*SectorBytes
		}
		switch {
		case from == to:
			loss.Dropped++
			continue
		case from > 0 || to < len(w.data):
			loss.Torn++
		default:
			loss.Kept++
		}
		d.durable.write(w.data[from:to], w.off+int64(from))
	}
	d.pending = nil
	return loss
}

// chooser picks a loss pattern for n cached writes. The returned function gives the surviving
// sectors of each write.
func chooser(rng *rand.Rand, n int) func(i, sectors int) (from, to int) {
	torn := func(sectors int) (from, to int) {
		if sectors < 2 {
			return 0, 0
		}
		cut := 1 + rng.IntN(sectors-1)
		if rng.IntN(3) == 0 {
			return cut, sectors // the end without the beginning
		}
		return 0, cut
	}
	switch rng.IntN(5) {
	case 0: // nothing but what was flushed
		return func(int, int) (int, int) { return 0, 0 }
	case 1: // all in order up to one, which is torn
		last := rng.IntN(n + 1)
		return func(i, sectors int) (int, int) {
			switch {
			case i < last:
				return 0, sectors
			case i == last:
				return torn(sectors)
			}
			return 0, 0
		}
	case 2: // all but one: a hole
		hole := rng.IntN(n + 1)
		return func(i, sectors int) (int, int) {
			if i == hole {
				return 0, 0
			}
			return 0, sectors
		}
	case 3: // a subset of whole writes
		return func(_, sectors int) (int, int) {
			if rng.IntN(2) == 0 {
				return 0, 0
			}
			return 0, sectors
		}
	default: // a subset, some of it torn
		return func(_, sectors int) (int, int) {
			switch rng.IntN(4) {
			case 0:
				return 0, sectors
			case 1, 2:
				return torn(sectors)
			}
			return 0, 0
		}
	}
}

// Release lets requests complete again after a cut, but they have no effect. Before you call
// Release, kill all programs that use the device.
func (d *Disk) Release() {
	d.set(released)
}

// PowerOn restarts the device with the data that survived the cut. No request may be in flight.
func (d *Disk) PowerOn() {
	d.mu.Lock()
	for k := range d.dirty {
		d.current.copyChunk(k, d.durable)
	}
	clear(d.dirty)
	d.mu.Unlock()
	d.set(running)
}

func (d *Disk) set(s state) {
	d.mu.Lock()
	d.state = s
	d.mu.Unlock()
	d.changed.Broadcast()
}

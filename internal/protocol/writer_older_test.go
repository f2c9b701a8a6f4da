package protocol

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// olderRig commits one record at a time, and rations the writer as its driver does.
type olderRig struct {
	*Writer
	t      *testing.T
	ration int
	sizeOf func(LSN) int
	sends  []Send
	ack    Ack
}

var olderNoise = func() []byte {
	b := make([]byte, 2*pageBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}()

func newOlderRig(t *testing.T, sizeOf func(LSN) int, change func(*WriterConfig)) *olderRig {
	w := testWriter(t, 1, 1, func(c *WriterConfig) {
		c.Settings = Settings{Window: 1024, SegmentBytes: MaxSegmentBytes}
		c.Settings.Positions = true
		change(c)
	})
	return &olderRig{Writer: w, t: t, ration: 16 << 20, sizeOf: sizeOf, ack: *okAck(1, 0, 0)}
}

func (r *olderRig) record(x LSN) []byte { return olderNoise[x%50_021:][:r.sizeOf(x)] }

func (r *olderRig) commit(records int) {
	for range records {
		x, _, err := r.AppendAt(1, Position(3*r.next), r.record(r.next), nil)
		if err != nil {
			r.t.Fatal(err)
		}
		r.sends = r.TakeSends(r.sends[:0])
		r.ack.First, r.ack.Last = x, x
		r.HandleAck(1, &r.ack)
		r.RationOlder(r.ration - r.Kept())
	}
}

// cached checks all records that the writer can read, and returns their number and size.
func (r *olderRig) cached() (records, size int) {
	for x := LSN(0); x <= r.next; x++ {
		data, ok := r.Cached(x)
		if !ok {
			continue
		}
		if !bytes.Equal(data, r.record(x)) || r.CachedPosition(x) != Position(3*x) {
			r.t.Fatalf("LSN %d is cached as %d other bytes, at position %d", x, len(data), r.CachedPosition(x))
		}
		records++
		size += PositionBytes + len(data)
	}
	if gotRecords, gotSize := r.Retained(); gotRecords != records || gotSize != size {
		r.t.Errorf("the writer counts %d records of %d bytes, and has %d of %d", gotRecords, gotSize, records, size)
	}
	return records, size
}

func smallSize(LSN) int { return 128 }

func mixedSize(x LSN) int {
	switch {
	case x%5000 == 0:
		return pageBytes - offsetBytes - PositionBytes + int(x/5000%2) // the largest that fits, or one more
	case x%20 == 0:
		return 8 << 10
	}
	return int(x % 199)
}

func TestTheCacheUsesItsBytes(t *testing.T) {
	for name, c := range map[string]struct {
		sizeOf      func(LSN) int
		change      func(*WriterConfig)
		least, most int
	}{
		"small records": {smallSize, func(*WriterConfig) {}, 7 << 20, 8 << 20},
		"mixed sizes":   {mixedSize, func(*WriterConfig) {}, 6 << 20, 8 << 20},
		"fewer bytes":   {smallSize, func(c *WriterConfig) { c.RetainBytes = 1 << 20 }, 1 << 19, 1 << 20},
		"more bytes":    {smallSize, func(c *WriterConfig) { c.RetainBytes = 32 << 20 }, 12 << 20, 32 << 20},
		"by records":    {smallSize, func(c *WriterConfig) { c.Retain = 1024 }, 1024 * 136, 2048 * 136},
	} {
		t.Run(name, func(t *testing.T) {
			r := newOlderRig(t, c.sizeOf, c.change)
			r.commit(100_000)
			if _, size := r.cached(); size < c.least || size > c.most {
				t.Errorf("the cache holds %d bytes, want %d to %d", size, c.least, c.most)
			}
		})
	}
}

func TestAFullCacheAllocatesNothing(t *testing.T) {
	for _, ration := range []int{16 << 20, 450 << 10, 1500 << 10} {
		r := newOlderRig(t, smallSize, func(*WriterConfig) {})
		r.ration = ration
		r.commit(70_000)
		if n := testing.AllocsPerRun(2, func() { r.commit(10_000) }); n != 0 {
			t.Errorf("with a ration of %d bytes, %v allocations for 10,000 appends", ration, n)
		}
	}
}

func TestTheCacheYieldsToOtherLogsAndRests(t *testing.T) {
	r := newOlderRig(t, smallSize, func(*WriterConfig) {})
	r.commit(20_000)
	r.ration = 0
	r.commit(1)
	if records, _ := r.cached(); records != len(r.ring) || r.Kept() != r.retainedBytes {
		t.Errorf("without a ration, the writer keeps %d records in %d bytes", records, r.Kept())
	}

	r.ration = 16 << 20
	r.commit(20_000)
	if records, _ := r.cached(); records < 20_000 {
		t.Errorf("with its ration back, the writer keeps %d records", records)
	}
	r.Tick(1 + idleAfter)
	if records, _ := r.cached(); records != idleRecords || r.Kept() > idleBytes {
		t.Errorf("at rest, the writer keeps %d records in %d bytes", records, r.Kept())
	}
}

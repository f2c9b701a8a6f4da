package work

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

var segment = protocol.Segment{Log: 7, Label: 2, SegStart: 100}

func mixedRecords(rng *rand.Rand, count int) (records []protocol.Record) {
	for i := range count {
		data := make([]byte, rng.IntN(1<<rng.IntN(15)))
		for at := range data {
			data[at] = byte(rng.Uint32())
		}
		records = append(records, protocol.Record{LSN: segment.SegStart + protocol.LSN(i), Label: segment.Label,
			SegStart: segment.SegStart, More: rng.IntN(4) == 0, Data: data})
	}
	return records
}

func sumsOf(records []protocol.Record) (sums archive.Checksums) {
	for _, r := range records {
		sums.Add(r.Data, r.More)
	}
	return sums
}

func tallyOf(records []protocol.Record) *Tally {
	tally := new(Tally)
	for _, r := range records {
		tally.Wrote(segment.Log, r)
		// The same LSN in another log, or under another label, is another record.
		r.Data = []byte("other")
		tally.Wrote(segment.Log+1, r)
		r.Label++
		tally.Wrote(segment.Log, r)
	}
	return tally
}

func TestTallyTakesRecordsInAnyOrder(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		records := mixedRecords(rng, 300)
		want := sumsOf(records)
		for part := range slices.Chunk(records, 1+rng.IntN(len(records))) {
			rng.Shuffle(len(part), func(i, j int) { part[i], part[j] = part[j], part[i] })
		}

		tally := tallyOf(records)
		if got := tally.Of(segment); got != want || len(tally.early) > 0 {
			t.Errorf("seed %d: %+v, and %d records wait; want %+v", seed, got, len(tally.early), want)
		}
	}
}

func TestTallyVouchesOnlyForWhatItHasSeen(t *testing.T) {
	all := mixedRecords(rand.New(rand.NewPCG(1, 0)), 100)
	for name, c := range map[string]struct{ written, counted []protocol.Record }{
		"a hole":            {written: slices.Concat(all[:40], all[41:]), counted: all[:40]},
		"a restart":         {written: all[40:]},
		"a replaced record": {written: slices.Concat(all, all[40:41])},
	} {
		if got := tallyOf(c.written).Of(segment); got != sumsOf(c.counted) {
			t.Errorf("after %s, it has counted %d records, want %d", name, got.Records(), len(c.counted))
		}
	}
}

func TestTallyLeavesSmallRecordsToTheWorkers(t *testing.T) {
	const records = 3000
	for size, wantWhole := range map[int]bool{128: false, 2 << 10: true} {
		var tally Tally
		r := protocol.Record{LSN: segment.SegStart, Label: segment.Label, SegStart: segment.SegStart,
			Data: make([]byte, size)}
		for range records {
			tally.Wrote(segment.Log, r)
			r.LSN++
			r.SegOff += uint64(protocol.EncodedSize(size))
		}
		if sums := tally.Of(segment); (sums.Records() == records) != wantWhole {
			t.Errorf("it has counted %d of %d records of %d bytes", sums.Records(), records, size)
		}
	}
}

func TestTallyStaysSmall(t *testing.T) {
	var tally Tally
	const last = 8 * maxEarly
	for first := protocol.LSN(1); first < last; first += 2 { // each segment lacks its first record
		tally.Wrote(1, protocol.Record{LSN: first + 1, Label: 1, SegStart: first})
	}
	if len(tally.early) > maxEarly || len(tally.logs[1]) > maxTallied {
		t.Errorf("it keeps %d records and %d segments", len(tally.early), len(tally.logs[1]))
	}

	tally.Dropped(1, last)
	if len(tally.logs) > 0 {
		t.Errorf("it keeps a log without records: %v", tally.logs)
	}
}

func TestTallyAllocatesNothingForARecord(t *testing.T) {
	var tally Tally
	r := protocol.Record{Label: 1, SegStart: 1, Data: make([]byte, 8<<10)}
	allocations := testing.AllocsPerRun(10, func() {
		for range 100 {
			r.LSN++
			tally.Wrote(1, r)
			r.SegOff += uint64(protocol.EncodedSize(len(r.Data)))
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations for 100 records", allocations)
	}
}

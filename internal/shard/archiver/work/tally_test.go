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

// runOf takes consecutive records.
func runOf(records []protocol.Record) protocol.Run {
	first := records[0]
	run := protocol.Run{Log: segment.Log, Label: first.Label, SegStart: first.SegStart, First: first.LSN}
	for _, r := range records {
		run.Block = protocol.AppendRecord(run.Block, r.Data, r.More)
		run.Count++
	}
	return run
}

func tallyOf(runs ...[]protocol.Record) *Tally {
	tally := new(Tally)
	for _, records := range runs {
		run := runOf(records)
		tally.Wrote(run)
		clear(run.Block)

		// The same LSN in another log, or under another label, is another record.
		run.Block = make([]byte, run.Count*protocol.RecordOverhead)
		run.Log++
		tally.Wrote(run)
		run.Log--
		run.Label++
		tally.Wrote(run)
	}
	return tally
}

// isSame leaves out the buffer in which the sums are made.
func isSame(a, b archive.Checksums) bool {
	end := make([]byte, 1<<20)
	for range 2 {
		a.Add(end, false)
		b.Add(end, false)
	}
	return a == b
}

func TestTallyTakesRunsInAnyOrder(t *testing.T) {
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		records := mixedRecords(rng, 900)
		for i := range records { // every other segment has only small records
			records[i].Data = records[i].Data[:len(records[i].Data)>>(seed%2*7)]
		}
		var runs [][]protocol.Record
		for rest := records; len(rest) > 0; {
			count := min(len(rest), 1+rng.IntN(1<<rng.IntN(9)))
			runs = append(runs, rest[:count])
			rest = rest[count:]
		}
		for part := range slices.Chunk(runs, 1+rng.IntN(len(runs))) {
			rng.Shuffle(len(part), func(i, j int) { part[i], part[j] = part[j], part[i] })
		}

		tally := tallyOf(runs...)
		if got, want := tally.Of(segment), sumsOf(records); !isSame(got, want) || len(tally.early.byFirst) > 0 {
			t.Errorf("seed %d: %+v, and %d runs wait; want %+v", seed, got, len(tally.early.byFirst), want)
		}
	}
}

func TestTallyVouchesOnlyForWhatItHasSeen(t *testing.T) {
	all := mixedRecords(rand.New(rand.NewPCG(1, 0)), 100)
	for name, c := range map[string]struct {
		tally   *Tally
		counted []protocol.Record
	}{
		"a hole":            {tally: tallyOf(all[:40], all[41:]), counted: all[:40]},
		"a restart":         {tally: tallyOf(all[40:])},
		"a replaced record": {tally: tallyOf(all, all[40:41])},
	} {
		if got := c.tally.Of(segment); !isSame(got, sumsOf(c.counted)) {
			t.Errorf("after %s, it has counted %d records, want %d", name, got.Records(), len(c.counted))
		}
	}
}

func TestTallyWaitsLongForAHoleAmongSmallRecords(t *testing.T) {
	records := make([]protocol.Record, 20*maxLead)
	for i := range records {
		records[i] = protocol.Record{LSN: segment.SegStart + protocol.LSN(i), Label: segment.Label,
			SegStart: segment.SegStart, Data: []byte{byte(i)}}
	}
	runs := slices.Collect(slices.Chunk(records, 200))
	if got := tallyOf(append(runs[1:], runs[0])...).Of(segment); !isSame(got, sumsOf(records)) {
		t.Errorf("it has counted %d of %d records", got.Records(), len(records))
	}
}

func TestTallyStaysSmall(t *testing.T) {
	var tally Tally
	const last = 8 * maxEarly
	for first := protocol.LSN(1); first < last; first += 2 { // each segment lacks its first record
		size := []int{0, smallBytes / 2, smallBytes}[3*first/last]
		block := protocol.AppendRecord(nil, make([]byte, size), false)
		tally.Wrote(protocol.Run{Log: 1, Label: 1, SegStart: first, First: first + 1, Count: 1, Block: block})
		runs, bytes := len(tally.early.byFirst), tally.early.bytes
		if runs > maxEarly || bytes > maxEarlyBytes+smallBytes || len(tally.logs[1]) > maxTallied {
			t.Fatalf("it keeps %d runs, %d bytes and %d segments", runs, bytes, len(tally.logs[1]))
		}
	}

	tally.Dropped(1, last)
	if len(tally.logs) > 0 {
		t.Errorf("it keeps a log without records: %v", tally.logs)
	}
}

func TestTallyAllocatesNothingForARun(t *testing.T) {
	var tally Tally
	run := protocol.Run{Label: 1, SegStart: 1, Count: 1}
	large := protocol.AppendRecord(nil, make([]byte, 8<<10), false)
	small := protocol.AppendRecord(nil, make([]byte, 128), false)
	write := func(lsn protocol.LSN, block []byte) {
		run.First = lsn
		run.Block = block
		tally.Wrote(run)
	}
	next := protocol.LSN(1)
	allocations := testing.AllocsPerRun(10, func() {
		for range 33 {
			write(next+2, small)
			write(next+1, large)
			write(next, small)
			next += 3
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations for 99 runs", allocations)
	}
}

package lst

import "github.com/btrlog/btrlog/lst/vfs"

const (
	// prefetchBytes bounds the reads that are started together, because a commit may queue behind
	// them.
	prefetchBytes = 1 << 20
	// prefetchGap is the distance up to which two records share a read. The kernel reads whole
	// pages anyway.
	prefetchGap = 4 << 10
)

// Prefetch tells the iterator that its records are probably on the device, scattered among those of
// other streams, and that all of them are wanted. It then has the kernel read the next records side
// by side, and not what lies between them. For records in the page cache, that only adds system
// calls. Prefetch does nothing for an iterator that runs backwards.
func (it *Iterator) Prefetch() { it.ahead.wanted = !it.back }

// prefetcher knows where the next records of an iterator are. That is only a hint: each record is
// still looked up and verified when its turn comes.
type prefetcher struct {
	wanted bool
	next   uint64 // the first sequence that is in no run
	runs   []byteRun
}

// byteRun is a part of one file.
type byteRun struct{ from, to pos }

// runAt returns how many bytes from the start of record seq on belong to the iterator's records.
func (it *Iterator) runAt(seq uint64, at pos) int {
	x := it.view.index
	if seq >= it.ahead.next && !x.cache.has(at) {
		it.findRuns(seq)
		for _, run := range it.ahead.runs {
			x.files.warm(run)
		}
	}

	for _, run := range it.ahead.runs {
		if run.from <= at && at < run.to {
			return int(run.to - at)
		}
	}
	return 0
}

// findRuns stays within the current leaf, and ends at the first record that is in the tail cache.
func (it *Iterator) findRuns(seq uint64) {
	x := it.view.index
	runs := it.ahead.runs[:0]
	for bytes := 0; seq < it.to && seq-it.leaf.base < leafSlots && bytes < prefetchBytes; seq++ {
		s, err := it.slot(seq)
		if err != nil {
			continue // it is a hole, or its own read will report the error
		}
		record := byteRun{from: s.at - recordCRCBytes, to: s.at + pos(s.n)}
		if x.cache.has(record.from) {
			break
		}

		bytes += int(s.n)
		last := len(runs) - 1
		if last >= 0 && record.from >= runs[last].to && record.from-runs[last].to <= prefetchGap {
			runs[last].to = record.to
		} else {
			runs = append(runs, record)
		}
	}
	it.ahead.runs = runs
	it.ahead.next = seq
}

// warm asks the kernel to read a run, and does not wait for it.
func (s *fileSet) warm(run byteRun) {
	f := s.get(run.from.seg())
	if f == nil {
		return
	}
	h, err := s.acquire(f)
	if err != nil {
		return // the file was dropped, or a reader will report the error
	}
	if w, ok := h.f.(vfs.Warmer); ok {
		w.Warm(run.from.off(), int64(run.to-run.from))
	}
	h.release()
}

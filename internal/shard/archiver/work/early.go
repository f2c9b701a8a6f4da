package work

import (
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// maxEarly and maxEarlyBytes bound the entries and the copies behind all holes together.
	maxEarly, maxEarlyBytes = 16 << 10, 4 << 20
	// smallBytes is the mean size of records below which a copy is cheaper than their summaries.
	smallBytes = 1 << 10
	// maxSpare bounds the buffers that wait for the next copy.
	maxSpare = 64
)

type recordID struct {
	log   protocol.LogID
	label protocol.Epoch
	lsn   protocol.LSN
}

// earlyRecords has those that wait for a hole to close. The zero value is ready.
type earlyRecords struct {
	byFirst map[recordID]early
	bytes   int // of all blocks, also the spare ones
	spare   [][]byte
}

// early is a run of small records, or one large record.
type early struct {
	block   []byte
	summary archive.Summary // if there is no block
}

func hasSmallRecords(r protocol.Run) bool { return len(r.Block) < r.Count*smallBytes }

// keep forgets all other records if there are too many. Their segments are then read instead.
func (e *earlyRecords) keep(r protocol.Run) {
	if e.byFirst == nil || len(e.byFirst)+r.Count > maxEarly || e.bytes > maxEarlyBytes {
		*e = earlyRecords{byFirst: map[recordID]early{}}
	}

	id := recordID{log: r.Log, label: r.Label, lsn: r.First}
	if hasSmallRecords(r) {
		e.byFirst[id] = early{block: e.copyOf(r.Block)}
		return
	}
	for rest := r.Block; len(rest) > 0; id.lsn++ {
		data, more, tail, _ := protocol.NextRecord(rest) // the shard has checked the block
		e.byFirst[id] = early{summary: archive.Summarize(data, more)}
		rest = tail
	}
}

func (e *earlyRecords) copyOf(block []byte) []byte {
	var buffer []byte
	if last := len(e.spare) - 1; last >= 0 {
		buffer = e.spare[last]
		e.spare = e.spare[:last]
	}
	e.bytes -= cap(buffer)
	buffer = append(buffer[:0], block...)
	e.bytes += cap(buffer)
	return buffer
}

// addTo moves the entry that begins with a record to the sums, and reports whether there was one.
func (e *earlyRecords) addTo(sums *archive.Checksums, first recordID) bool {
	found, ok := e.byFirst[first]
	if !ok {
		return false
	}
	delete(e.byFirst, first)
	if found.block == nil {
		sums.AddSummary(found.summary)
		return true
	}

	sums.AddBlock(found.block)
	if len(e.spare) < maxSpare && e.bytes < maxEarlyBytes/2 {
		e.spare = append(e.spare, found.block)
	} else {
		e.bytes -= cap(found.block)
	}
	return true
}

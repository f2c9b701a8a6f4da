package shard

import (
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

const (
	// smallValue is the size up to which reading records in runs saves more than their copy costs.
	smallValue = 1 << 10
	// shortestRun is the number of records from which an iterator pays.
	shortestRun = 8
)

// refReader loads the stored values of a reply's records, in order.
type refReader struct {
	view lst.View
	log  protocol.LogID
	refs []protocol.Ref // the records that next has not returned yet
	// maxBytes is the reply's limit, beyond which reading ahead would be wasted.
	maxBytes int
	// lends is set if a value is needed only until the next one. Otherwise values own their memory.
	lends bool

	lent     []byte        // backs a value that was read alone
	lastSize int           // of the last value, which the next ones probably resemble; 0 after an error
	it       *lst.Iterator // nil, or at the record that follows ahead
	ahead    [][]byte      // the values of the first refs
	run      [][]byte      // backs ahead
}

// next returns the value of the next record.
func (r *refReader) next() (value []byte, err error) {
	if len(r.ahead) == 0 {
		r.readAhead()
	}
	if len(r.ahead) > 0 {
		value, r.ahead = r.ahead[0], r.ahead[1:]
	} else {
		value, err = r.view.Get(streamID(r.log, r.refs[0].Label), uint64(r.refs[0].LSN), r.lent[:0])
		if r.lends {
			r.lent = value
		}
	}

	r.refs = r.refs[1:]
	r.lastSize = len(value)
	return value, err
}

// readAhead loads a run of records if that pays. It leaves a missing or unreadable record to next.
func (r *refReader) readAhead() {
	first := r.refs[0]
	if r.lastSize == 0 || r.lastSize > smallValue {
		r.it = nil
		return
	}
	if r.it == nil {
		count := consecutive(r.refs[:min(len(r.refs), 1+r.maxBytes/r.lastSize)])
		if count < shortestRun {
			return
		}
		r.it = r.view.Range(streamID(r.log, first.Label), uint64(first.LSN), uint64(first.LSN)+uint64(count))
	}

	r.run = r.it.NextRun(r.run[:0])
	if !beginsAt(r.it, r.run, first.LSN) {
		r.it = nil
		return
	}
	if !r.lends {
		ownMemory(r.run)
	}
	r.ahead = r.run
}

// beginsAt reports whether a run that the iterator has just returned begins with the given record.
func beginsAt(it *lst.Iterator, run [][]byte, lsn protocol.LSN) bool {
	return len(run) > 0 && it.Seq()+1 == uint64(lsn)+uint64(len(run))
}

// consecutive counts the first refs that follow each other under one label.
func consecutive(refs []protocol.Ref) int {
	for i, ref := range refs {
		if ref.Label != refs[0].Label || ref.LSN != refs[0].LSN+protocol.LSN(i) {
			return i
		}
	}
	return len(refs)
}

// ownMemory moves all values into one new allocation.
func ownMemory(values [][]byte) {
	size := 0
	for _, value := range values {
		size += len(value)
	}

	memory := make([]byte, 0, size)
	for i, value := range values {
		from := len(memory)
		memory = append(memory, value...)
		values[i] = memory[from:len(memory):len(memory)]
	}
}

// Package checker verifies that acknowledged data survives a power cut. It does no I/O. The caller
// reports the writes, the acknowledgements and the data that it read back.
package checker

import (
	"bytes"
	"fmt"

	"github.com/btrlog/btrlog/lab/drills/powercut/guest"
)

// Verdict is the result of checking one log or store after a power cut.
type Verdict struct {
	Name         string   `json:"name"`
	Acknowledged uint64   `json:"acknowledged"` // records, not trimmed, that must be there
	Lost         uint64   `json:"lost"`         // acknowledged but missing
	Unknown      uint64   `json:"unknown"`      // appended and never acknowledged
	Kept         uint64   `json:"kept"`         // unacknowledged but present
	Compared     uint64   `json:"compared"`     // records read back and compared byte for byte
	Problems     []string `json:"problems,omitempty"`

	// The Soft fields describe unforced records, which a power cut is allowed to lose.
	Soft     uint64 `json:"soft,omitempty"`
	SoftLost uint64 `json:"soft_lost,omitempty"`
	// how long before the cut the oldest lost one was acknowledged
	SoftOldestMS float64 `json:"soft_oldest_ms,omitempty"`
}

// OK reports whether the check passed.
func (v *Verdict) OK() bool { return v.Lost == 0 && len(v.Problems) == 0 }

// maxProblems limits the messages in a verdict. It does not limit the counts.
const maxProblems = 8

func (v *Verdict) problem(format string, args ...any) {
	if len(v.Problems) < maxProblems {
		v.Problems = append(v.Problems, fmt.Sprintf(format, args...))
	}
}

// Log tracks the expected contents of one log. It is not safe for concurrent use.
type Log struct {
	Name string
	tag  uint64
	id   uint64 // last assigned payload number

	entries []entry // of LSN 1 and up
	acked   uint64  // all LSNs up to it were acknowledged, or read after a takeover
}

type entry struct {
	id          uint64 // number of the payload
	first, last uint64 // LSNs of its batch
}

// NewLog returns a checker for an empty log. The tag distinguishes this log's payloads from those
// of other logs.
func NewLog(name string, tag uint64) *Log { return &Log{Name: name, tag: tag} }

// Next returns the n payloads of the next batch.
func (l *Log) Next(n int) [][]byte {
	out := make([][]byte, n)
	for i := range out {
		out[i] = guest.Payload(l.tag, l.id+1+uint64(i))
	}
	return out
}

// Appended notes which LSNs were assigned to the latest batch from Next.
func (l *Log) Appended(first, last uint64) error {
	if first != uint64(len(l.entries))+1 || last < first {
		return fmt.Errorf("log %s: an append got LSN %d to %d, the next one is %d",
			l.Name, first, last, len(l.entries)+1)
	}
	for range last - first + 1 {
		l.id++
		l.entries = append(l.entries, entry{l.id, first, last})
	}
	return nil
}

// Acknowledged notes that everything up to lsn was acknowledged.
func (l *Log) Acknowledged(lsn uint64) { l.acked = max(l.acked, lsn) }

// Acked returns the highest acknowledged LSN.
func (l *Log) Acked() uint64 { return l.acked }

// Recovered checks a log that was reopened with the given tail. The read function must deliver the
// records in the range [from, tail] in order. Afterwards, all records up to the tail count as
// acknowledged, because a reader has seen them. The checker forgets any records beyond the tail.
func (l *Log) Recovered(tail, from uint64, read func(func(lsn uint64, data []byte)) error) Verdict {
	v := Verdict{Name: l.Name, Acknowledged: l.acked, Unknown: uint64(len(l.entries)) - l.acked}
	if tail < l.acked {
		v.Lost = l.acked - tail
		v.problem("the tail is %d, acknowledged is up to %d", tail, l.acked)
	} else {
		v.Kept = tail - l.acked
	}
	if tail > uint64(len(l.entries)) {
		v.problem("the tail is %d, only %d were ever appended", tail, len(l.entries))
		tail = uint64(len(l.entries))
	}
	if tail > 0 && l.entries[tail-1].last > tail {
		e := l.entries[tail-1]
		v.problem("the tail is %d, in the middle of the batch %d to %d", tail, e.first, e.last)
	}
	next := from
	err := read(func(lsn uint64, data []byte) {
		if lsn != next {
			v.problem("LSN %d was read where %d comes", lsn, next)
		}
		next = lsn + 1
		v.Compared++
		if lsn == 0 || lsn > uint64(len(l.entries)) {
			v.problem("LSN %d was never appended", lsn)
			return
		}
		if want := guest.Payload(l.tag, l.entries[lsn-1].id); !bytes.Equal(want, data) {
			v.problem("LSN %d is %s; appended was number %d of %d",
				lsn, guest.Describe(data), l.entries[lsn-1].id, l.tag)
			if lsn <= l.acked {
				v.Lost++
			}
		}
	})
	if err != nil {
		v.problem("read: %v", err)
	}
	if next <= tail && from <= tail {
		v.problem("the records end at LSN %d, the tail is %d", next-1, tail)
		if next <= l.acked {
			v.Lost += min(tail, l.acked) - next + 1
		}
	}
	l.entries = l.entries[:tail]
	l.acked = tail
	return v
}

// Package ledger remembers which writes a program has acknowledged, and compares them with the rows
// that the program has after a disaster.
//
// A write is an ID and a value that follows from it. Rows are alternating IDs and values, separated
// by white space. A row that is damaged, is a duplicate or was never written is always a violation.
package ledger

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// lastID is shared by all ledgers, so that two regions never store the same ID.
var lastID atomic.Int64

// LastID returns the highest ID so far, for programs with one lane.
func LastID() int64 { return lastID.Load() }

// Ledger outlives the programs that it judges. The zero value is ready to use, and safe for
// concurrent use.
type Ledger struct {
	// Lanes is the number of logs that the program spreads its writes over, if it has several. The
	// remainder of an ID says which one has it. A disaster may cut each at another point.
	Lanes int64
	// LargeBytes, if not zero, is the size of one value in 32. The others have at most 200 bytes.
	LargeBytes int

	mu          sync.Mutex
	writes      []write
	acks        int
	longestWait time.Duration
}

type write struct {
	id    int64
	acked time.Time // zero if the outcome is unknown
}

func (l *Ledger) lanes() int64 { return max(l.Lanes, 1) }

// value returns the letters that are stored under an ID.
func (l *Ledger) value(id int64) string {
	random := rand.New(rand.NewPCG(uint64(id), 0))
	size := 1 + random.IntN(200)
	if l.LargeBytes > 0 && random.IntN(32) == 0 {
		size = l.LargeBytes
	}
	text := make([]byte, size)
	for i := range text {
		text[i] = 'a' + byte(random.IntN(26))
	}
	return string(text)
}

// Record makes the next write. It counts as acknowledged if put returns nil.
func (l *Ledger) Record(ctx context.Context, put Put) error {
	l.mu.Lock()
	index := len(l.writes)
	id := lastID.Add(1)*l.lanes() + int64(index)%l.lanes()
	l.writes = append(l.writes, write{id: id})
	l.mu.Unlock()

	began := time.Now()
	if err := put(ctx, id, l.value(id)); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes[index].acked = time.Now()
	l.acks++
	l.longestWait = max(l.longestWait, time.Since(began))
	return nil
}

// Acknowledged returns the number of acknowledged writes.
func (l *Ledger) Acknowledged() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acks
}

func (l *Ledger) snapshot() []write {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.writes)
}

// Lost returns how many acknowledged writes the rows lack. Stop the clients before reading those.
func (l *Ledger) Lost(rows string) (lost int, _ error) {
	writes := l.snapshot()
	present, err := l.parse(rows, writes)
	if err != nil {
		return 0, err
	}
	for _, w := range writes {
		if !w.acked.IsZero() && !present[w.id] {
			lost++
		}
	}
	return lost, nil
}

// CheckPrefix is for one client, and for a disaster that may cost its latest writes. The rows must
// be a prefix of each lane, and have all that was acknowledged before the given time.
//
// The result is a ledger of exactly those rows, so a write that comes back later is an error.
func (l *Ledger) CheckPrefix(rows string, completeUpTo time.Time) (*Ledger, error) {
	writes := l.snapshot()
	present, err := l.parse(rows, writes)
	if err != nil {
		return nil, err
	}

	left := &Ledger{Lanes: l.Lanes, LargeBytes: l.LargeBytes}
	firstLost := map[int64]int64{} // by lane
	now := time.Now()
	for _, w := range writes {
		lane := w.id % l.lanes()
		switch {
		case present[w.id] && firstLost[lane] != 0:
			return nil, violation.Errorf("write %d is there, but the earlier write %d is not", w.id, firstLost[lane])
		case present[w.id] && w.acked.IsZero():
			left.writes = append(left.writes, write{id: w.id, acked: now})
		case present[w.id]:
			left.writes = append(left.writes, w)
		case w.acked.IsZero(): // nothing was promised
		case w.acked.Before(completeUpTo):
			return nil, violation.Errorf("an acknowledged write is missing: %d, from %v before the limit",
				w.id, completeUpTo.Sub(w.acked))
		case firstLost[lane] == 0:
			firstLost[lane] = w.id
		}
	}
	left.acks = len(left.writes)
	return left, nil
}

// parse returns whether the rows have each of the writes.
func (l *Ledger) parse(rows string, writes []write) (map[int64]bool, error) {
	present := make(map[int64]bool, len(writes))
	for _, w := range writes {
		present[w.id] = false
	}
	for row := range slices.Chunk(strings.Fields(rows), 2) {
		id, err := strconv.ParseInt(row[0], 10, 64)
		seen, made := present[id]
		switch {
		case err != nil || len(row) != 2 || row[1] != l.value(id):
			return nil, violation.Errorf("the row %.40q is damaged", row[0])
		case !made:
			return nil, violation.Errorf("write %d was never made, or was lost and has come back", id)
		case seen:
			return nil, violation.Errorf("write %d is there twice", id)
		}
		present[id] = true
	}
	return present, nil
}

// LongestPause returns the longest time between two acknowledgements of one client, from a given
// time on.
func (l *Ledger) LongestPause(since time.Time) (longest time.Duration) {
	for _, w := range l.snapshot() {
		if w.acked.After(since) {
			longest = max(longest, w.acked.Sub(since))
			since = w.acked
		}
	}
	return longest
}

// TakeLongest returns the longest wait among the writes acknowledged since the previous call.
func (l *Ledger) TakeLongest() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest := l.longestWait
	l.longestWait = 0
	return longest
}

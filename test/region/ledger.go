package region

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// errMissing means that what a program has is a prefix of its writes, but too short a one.
var errMissing = errors.New("an acknowledged write is missing")

// lastID is shared by all ledgers, so that two regions never store the same ID.
var lastID atomic.Int64

// ledger remembers the writes of one client, which makes one at a time. It is safe for concurrent
// use.
type ledger struct {
	// lanes is the number of logs that the program spreads its writes over. The remainder of an ID
	// says which one has it. A disaster may cut each at another point.
	lanes int64

	mu     sync.Mutex
	writes []write
	acks   int
}

type write struct {
	id    int64
	acked time.Time // zero if the outcome is unknown
}

// valueOf returns the letters that are stored under an ID. Some values exceed a datagram.
func valueOf(id int64) string {
	random := rand.New(rand.NewPCG(uint64(id), 0))
	text := make([]byte, 1+random.IntN(200))
	if random.IntN(32) == 0 {
		text = make([]byte, 8<<10)
	}
	for i := range text {
		text[i] = 'a' + byte(random.IntN(26))
	}
	return string(text)
}

// record makes the next write, and notes its outcome.
func (l *ledger) record(put func(id int64, value string) error) error {
	l.mu.Lock()
	index := len(l.writes)
	id := lastID.Add(1)*l.lanes + int64(index)%l.lanes
	l.writes = append(l.writes, write{id: id})
	l.mu.Unlock()
	if err := put(id, valueOf(id)); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes[index].acked = time.Now()
	l.acks++
	return nil
}

func (l *ledger) acknowledged() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acks
}

func (l *ledger) snapshot() []write {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.writes)
}

// check compares a program's rows with the ledger. The rows are alternating IDs and values. They
// must be a prefix of each lane, and have all that was acknowledged before the given time.
//
// The result is a ledger of exactly those rows, so a write that comes back later is an error.
func (l *ledger) check(rows string, completeUpTo time.Time) (*ledger, error) {
	present, err := parseRows(rows)
	if err != nil {
		return nil, err
	}
	left := &ledger{lanes: l.lanes}
	firstLost := map[int64]int64{} // by lane
	now := time.Now()
	var missing error
	for _, w := range l.snapshot() {
		lane := w.id % l.lanes
		switch {
		case present[w.id] && firstLost[lane] != 0:
			return nil, violation.Errorf("write %d is there, but the earlier write %d is not", w.id, firstLost[lane])
		case present[w.id] && w.acked.IsZero():
			left.writes = append(left.writes, write{id: w.id, acked: now})
		case present[w.id]:
			left.writes = append(left.writes, w)
		case !w.acked.IsZero() && firstLost[lane] == 0:
			firstLost[lane] = w.id
			if w.acked.Before(completeUpTo) {
				missing = violation.Errorf("%w: %d, from %v before the limit",
					errMissing, w.id, completeUpTo.Sub(w.acked))
			}
		}
		delete(present, w.id)
	}
	for id := range present {
		return nil, violation.Errorf("write %d was never made, or was lost and has come back", id)
	}
	left.acks = len(left.writes)
	return left, missing
}

func parseRows(rows string) (map[int64]bool, error) {
	present := map[int64]bool{}
	for row := range slices.Chunk(strings.Fields(rows), 2) {
		id, err := strconv.ParseInt(row[0], 10, 64)
		if err != nil || len(row) != 2 || present[id] || row[1] != valueOf(id) {
			return nil, violation.Errorf("the row %.40q is damaged, or is a duplicate", row[0])
		}
		present[id] = true
	}
	return present, nil
}

// longestPause returns the longest time between two acknowledgements, from a given time on.
func (l *ledger) longestPause(since time.Time) (longest time.Duration) {
	for _, w := range l.snapshot() {
		if w.acked.After(since) {
			longest = max(longest, w.acked.Sub(since))
			since = w.acked
		}
	}
	return longest
}

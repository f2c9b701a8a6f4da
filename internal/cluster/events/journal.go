package events

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"sort"
	"sync"
	"time"
)

const (
	// PerKind is how many events of each kind a journal keeps. The bound is per kind, so that a
	// storm of refusals does not push out the drain that caused it.
	PerKind = 200
	// slackBytes is how much the file may grow before it is rewritten with only the kept events.
	slackBytes = 256 << 10
	// maxFileBytes bounds how much of a file Open reads.
	maxFileBytes = 16 << 20
)

// Journal keeps the latest events of one node in memory and in a file with one JSON object per
// line. It is safe for concurrent use.
type Journal struct {
	path, reporter string

	mu     sync.Mutex
	events []Event // in order of Seq
	counts map[Kind]int
	seq    uint64

	saving   sync.Mutex // held during file I/O; Add and After never take it
	saved    uint64     // Seq of the last event in the file
	appended int        // bytes since the last rewrite
}

// Open returns the journal that is stored at path, or an empty one. It skips damaged lines. If it
// cannot read the file, it returns the error together with a usable journal.
func Open(path, reporter string) (*Journal, error) {
	// The first Save rewrites the file, so that no event is appended to a torn line.
	j := &Journal{path: path, reporter: reporter, counts: make(map[Kind]int), appended: slackBytes}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return j, nil
	}
	if err != nil {
		return j, fmt.Errorf("events: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes))
	if err != nil {
		return j, fmt.Errorf("events: %w", err)
	}
	for line := range bytes.Lines(text) {
		var e Event
		if json.Unmarshal(line, &e) == nil && e.Seq > j.seq && e.Kind != "" {
			j.keep(e)
		}
	}
	j.saved = j.seq
	return j, nil
}

// Add keeps an event in memory, and returns it with the time, the reporter and its number. It does
// no I/O.
func (j *Journal) Add(e Event) Event {
	now := time.Now()
	if e.Time.IsZero() {
		e.Time = now
	}
	e.Time, e.Reporter = e.Time.UTC(), j.reporter
	e.Node, e.Log, e.Reason, e.Key = clean(e.Node), clean(e.Log), clean(e.Reason), clean(e.Key)
	j.mu.Lock()
	defer j.mu.Unlock()
	// The numbers follow the clock, so that they keep rising even if the file was lost. Otherwise a
	// follower would wait for numbers above the last one that it saw, and miss events.
	e.Seq = max(j.seq+1, uint64(max(now.UnixMicro(), 0)))
	j.keep(e)
	return e
}

func (j *Journal) keep(e Event) {
	if j.counts[e.Kind] == PerKind {
		i := slices.IndexFunc(j.events, func(o Event) bool { return o.Kind == e.Kind })
		j.events = slices.Delete(j.events, i, i+1)
	} else {
		j.counts[e.Kind]++
	}
	j.events, j.seq = append(j.events, e), e.Seq
}

// After returns a copy of the kept events whose Seq is above seq, oldest first.
func (j *Journal) After(seq uint64) []Event {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.events[sort.Search(len(j.events), func(i int) bool { return j.events[i].Seq > seq }):])
}

// Save writes the new events to the file. After an error, the next call tries them again.
func (j *Journal) Save() error {
	j.saving.Lock()
	defer j.saving.Unlock()
	list := j.After(j.saved)
	if len(list) == 0 {
		return nil
	}
	rewrite := j.appended >= slackBytes
	if rewrite {
		list = j.After(0)
	}
	var b bytes.Buffer
	for i := range list {
		_ = json.NewEncoder(&b).Encode(&list[i]) // fails only for a year above 9999
	}
	var err error
	if rewrite {
		if err = write(j.path+".tmp", os.O_TRUNC, b.Bytes()); err == nil {
			err = os.Rename(j.path+".tmp", j.path)
		}
		j.appended = 0
	} else {
		err = write(j.path, os.O_APPEND, b.Bytes())
		j.appended += b.Len()
	}
	if err != nil {
		j.appended = slackBytes // the file may end in a torn line
		return fmt.Errorf("events: %w", err)
	}
	j.saved = list[len(list)-1].Seq
	return nil
}

func write(path string, flag int, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|flag, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.Write(text); err == nil && flag == os.O_TRUNC {
		err = f.Sync() // before the rename, or a power cut could lose all events
	}
	return errors.Join(err, f.Close())
}

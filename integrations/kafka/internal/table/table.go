// Package table keeps a map in a log. A record is a JSON object of changed keys, in which null
// deletes. A snapshot writes all keys again and then trims, so a reader needs no other rule.
package table

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/btrlog/btrlog"
)

const (
	version     = 1 // the first byte of each record
	recordBytes = 1 << 20
	// slack is how much a log may exceed three times its table before a snapshot is due.
	slack = 256 << 10
)

// Changes maps keys to values that encoding/json accepts, or to nil.
type Changes map[string]any

// Table is the state after one LSN. It is not safe for concurrent use.
type Table struct {
	Values map[string]json.RawMessage
	LSN    btrlog.LSN
	// LostTo ends the last range that an operator has given up, or is 0. Each key has a whole
	// value, so the table lacks only the changes in such a range.
	LostTo btrlog.LSN

	bytes  int // of all keys and values
	logged int // bytes of the records applied since the load, or since Snapshot last returned one
}

// Foreign returns the error for a record of any of the gateway's logs that it cannot read.
func Foreign(lsn btrlog.LSN) error {
	return fmt.Errorf("LSN %d is not from this version of the gateway; if another program has appended it by "+
		"mistake, give it up with 'btrlog log discard --from %[1]d LOG'", lsn)
}

// Apply takes the next record, and returns the changes. A deleted key has the value nil.
func (t *Table) Apply(lsn btrlog.LSN, record []byte) (changes map[string]json.RawMessage, _ error) {
	if len(record) == 0 || record[0] != version || json.Unmarshal(record[1:], &changes) != nil {
		return nil, Foreign(lsn)
	}
	if t.Values == nil {
		t.Values = map[string]json.RawMessage{}
	}
	for key, value := range changes {
		if old, had := t.Values[key]; had {
			t.bytes -= len(key) + len(old)
		}
		if string(value) == "null" {
			delete(t.Values, key)
			changes[key] = nil
		} else {
			t.Values[key] = value
			t.bytes += len(key) + len(value)
		}
	}
	t.LSN = lsn
	t.logged += len(record)
	return changes, nil
}

// Load reads a log from its oldest record to its end. It crosses accepted losses.
func Load(ctx context.Context, r *btrlog.Reader) (t Table, _ error) {
	crossing := r.CrossingGaps(func(lost btrlog.LostRange) error {
		t.LostTo = lost.To
		t.LSN = lost.To
		return nil
	})
	for record, err := range crossing.Scan(ctx, 0, 0) {
		if err == nil {
			_, err = t.Apply(record.LSN, record.Data)
		}
		if err != nil {
			return t, fmt.Errorf("log %s: %w", r.Name(), err)
		}
	}
	return t, nil
}

// Encode returns the records for some changes. Up to a mebibyte of them are one record, and so
// atomic.
func Encode[V any](changes map[string]V) (records [][]byte) {
	for key, value := range changes {
		pair, err := json.Marshal(map[string]V{key: value})
		if err != nil {
			panic(err) // a type that JSON lacks
		}
		if last := len(records) - 1; last >= 0 && len(records[last])+len(pair) <= recordBytes {
			// Two objects become one: {a} and {b} give {a,b}.
			pair[0] = ','
			records[last] = append(records[last][:len(records[last])-1], pair...)
		} else {
			records = append(records, append([]byte{version}, pair...))
		}
	}
	return records
}

// EncodeOne returns one record, however many the changes are.
func EncodeOne(changes Changes) ([]byte, error) {
	object, err := json.Marshal(changes)
	return append([]byte{version}, object...), err
}

// Snapshot returns nil unless one is due. When its records are committed, pass them to a
// [Trimmer].
func (t *Table) Snapshot() [][]byte {
	if t.logged < 3*t.bytes+slack {
		return nil
	}
	t.logged = 0
	return append(Encode(t.Values), []byte{version, '{', '}'}) // an empty table needs a record too
}

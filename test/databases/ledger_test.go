//go:build linux

package main

import (
	"fmt"
	"testing"
)

func TestLost(t *testing.T) {
	l := &ledger{acknowledged: []int64{1, 3}}
	l.lastID.Store(4)
	row := func(id int64) string { return fmt.Sprintln(id, l.value(id)) }
	for _, c := range []struct {
		name, rows string
		lost       int
		invalid    bool
	}{
		{name: "all", rows: row(3) + row(1)},
		{name: "also unacknowledged", rows: row(1) + row(2) + row(3)},
		{name: "one missing", rows: row(1) + row(4), lost: 1},
		{name: "empty", lost: 2},
		{name: "duplicate", rows: row(1) + row(1) + row(3), invalid: true},
		{name: "never written", rows: row(1) + row(3) + row(5), invalid: true},
		{name: "damaged", rows: row(1) + "3 x" + l.value(3), invalid: true},
		{name: "no value", rows: row(1) + "3", invalid: true},
	} {
		if lost, err := l.lost(c.rows); lost != c.lost || (err != nil) != c.invalid {
			t.Errorf("%s: lost %d, error %v", c.name, lost, err)
		}
	}
}

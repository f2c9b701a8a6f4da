package region

import (
	"fmt"
	"testing"
	"time"
)

func TestALedgerAcceptsOnlyAPrefixOfEachLane(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	l := &ledger{lanes: 2, writes: []write{
		{id: 2, acked: at(1)}, {id: 3, acked: at(2)}, {id: 4, acked: at(3)}, {id: 5}, {id: 7, acked: at(4)},
	}}
	rows := func(ids ...int64) (text string) {
		for _, id := range ids {
			text += fmt.Sprintln(id, valueOf(id))
		}
		return text
	}
	for _, c := range []struct {
		name, rows string
		upTo       int64
		valid      bool
	}{
		{name: "all", rows: rows(2, 3, 4, 7), upTo: 9, valid: true},
		{name: "also the unknown one", rows: rows(2, 3, 4, 5, 7), upTo: 9, valid: true},
		{name: "lanes that end at different times", rows: rows(2, 3, 7), upTo: 3, valid: true},
		{name: "too short", rows: rows(2, 3, 7), upTo: 4},
		{name: "a hole", rows: rows(3, 4, 7)},
		{name: "a duplicate", rows: rows(2, 2)},
		{name: "never made", rows: rows(2, 6)},
		{name: "damaged", rows: "2 x" + valueOf(2)},
	} {
		if _, err := l.check(c.rows, at(c.upTo)); (err == nil) != c.valid {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

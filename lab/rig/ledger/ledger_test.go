package ledger

import (
	"fmt"
	"testing"
	"time"
)

func at(second int64) time.Time { return time.Unix(second, 0) }

// example has two lanes. The outcome of write 5 is unknown.
var example = &Ledger{Lanes: 2, writes: []write{
	{id: 2, acked: at(1)}, {id: 3, acked: at(2)}, {id: 4, acked: at(3)}, {id: 5}, {id: 7, acked: at(4)},
}}

func rows(ids ...int64) (text string) {
	for _, id := range ids {
		text += fmt.Sprintln(id, example.value(id))
	}
	return text
}

func TestOnlyAcknowledgedWritesCountAsLost(t *testing.T) {
	for text, want := range map[string]int{rows(7, 4, 3, 2): 0, rows(2, 3, 4, 5, 7): 0, rows(3, 4, 5, 7): 1, "": 4} {
		if lost, err := example.Lost(text); lost != want || err != nil {
			t.Errorf("lost %d, want %d, with the error %v for the rows\n%s", lost, want, err, text)
		}
	}
}

func TestALedgerAcceptsOnlyAPrefixOfEachLane(t *testing.T) {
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
	} {
		if _, err := example.CheckPrefix(c.rows, at(c.upTo)); (err == nil) != c.valid {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestAFalseRowIsAViolation(t *testing.T) {
	for name, text := range map[string]string{
		"a duplicate": rows(2, 2),
		"never made":  rows(2, 6),
		"damaged":     "2 x" + example.value(2),
		"no value":    rows(2) + "3",
	} {
		_, errLost := example.Lost(text)
		_, errPrefix := example.CheckPrefix(text, at(0))
		if errLost == nil || errPrefix == nil {
			t.Errorf("%s: Lost returns %v, and CheckPrefix %v", name, errLost, errPrefix)
		}
	}
}

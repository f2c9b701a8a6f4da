package dashboard

import (
	"encoding/json"
	"fmt"
)

// Offset is an LSN that may be unknown, as the zero Offset is. LSN 0 cannot stand for that, because
// it would read as the loss of all records.
type Offset struct{ lsn *uint64 }

// Format prints the LSN, or "unknown".
func (o Offset) Format(f fmt.State, _ rune) {
	if o.lsn == nil {
		_, _ = fmt.Fprint(f, "unknown") // f is a buffer
	} else {
		_, _ = fmt.Fprint(f, *o.lsn)
	}
}

// MarshalJSON returns a number, or null.
func (o Offset) MarshalJSON() ([]byte, error) { return json.Marshal(o.lsn) }

// UnmarshalJSON reads what MarshalJSON returns.
func (o *Offset) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, &o.lsn) }

// FindOffsets sets Archived, Committed and Tail to the highest that d.Copies report. Any node can
// vouch for the archive. The end of the log needs a read quorum, because fewer nodes may all have
// missed the latest commits.
func (d *Detail) FindOffsets() {
	var archived, committed, tail uint64
	witnesses := 0
	for _, c := range d.Copies {
		if c.Problem != "" || c.Activated == 0 {
			continue
		}
		witnesses++
		archived, committed = max(archived, c.Archived), max(committed, c.Committed)
		if len(d.Epochs) > 0 && c.Activated == d.Epochs[0].Epoch { // the tail of an older epoch may be void
			tail = max(tail, c.Highest)
		}
	}
	tail = max(tail, committed)
	unopened := len(d.Copies) == 0
	if unopened || witnesses > 0 {
		d.Archived = Offset{&archived}
	}
	if unopened || witnesses > len(d.Copies)-d.Quorum {
		d.Committed, d.Tail = Offset{&committed}, Offset{&tail}
	}
}

package stats

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// Row is one target and its result.
type Row struct {
	What    string  `json:"what"`
	Value   float64 `json:"value"`
	Must    string  `json:"must,omitempty"`
	Aim     string  `json:"aim,omitempty"`
	Verdict string  `json:"verdict"`
	Blocks  *Ratio  `json:"blocks,omitempty"` // of which the value is made
}

// The verdicts.
const (
	reached    = "reached"
	reachedAim = "aim reached"
	missed     = "missed"
	void       = "void"
	printed    = "printed"
)

func (x *Row) text() string {
	if x.Value >= 1000 {
		return strconv.FormatFloat(x.Value, 'f', 0, 64)
	}
	return strconv.FormatFloat(x.Value, 'g', 3, 64)
}

func (x *Row) spread() string {
	if x.Blocks == nil {
		return ""
	}
	return fmt.Sprintf("%.3g-%.3g", x.Blocks.Low, x.Blocks.High)
}

// Cell returns the value for a table in Markdown, with its spread. It is bold if it fails its
// target.
func (x *Row) Cell() string {
	text := fmt.Sprintf("%.2f", x.Value)
	if x.failed() {
		text = "**" + text + "**"
	}
	if x.Blocks != nil {
		text += fmt.Sprintf(" (%.2f–%.2f)", x.Blocks.Low, x.Blocks.High)
	}
	return text
}

func (x *Row) failed() bool { return x.Verdict == missed || x.Verdict == void }

// Rows holds the results of a benchmark that has targets.
type Rows []*Row

// AtMost adds a row with two upper bounds: "must" is required and "aim" is desired. Zero means no
// bound.
func (r *Rows) AtMost(what string, v Ratio, must, aim float64) {
	r.add(what, v, "≤", must, aim, func(bound float64) bool { return v.Ratio <= bound })
}

// AtLeast is like AtMost, but with lower bounds.
func (r *Rows) AtLeast(what string, v Ratio, must, aim float64) {
	r.add(what, v, "≥", must, aim, func(bound float64) bool { return v.Ratio >= bound })
}

// None adds a row with a count that must be zero.
func (r *Rows) None(what string, count int64) {
	x := &Row{What: what, Value: float64(count), Must: "0", Verdict: reached}
	if count != 0 {
		x.Verdict = missed
	}
	*r = append(*r, x)
}

// Printed adds a row without a target.
func (r *Rows) Printed(what string, value float64) { r.AtMost(what, Ratio{Ratio: value}, 0, 0) }

func (r *Rows) add(what string, v Ratio, sign string, must, aim float64, holds func(float64) bool) {
	x := &Row{What: what, Value: v.Ratio, Verdict: printed}
	if v.Blocks > 0 {
		x.Blocks = &v
	}
	if aim > 0 {
		x.Aim = fmt.Sprintf("%s %g", sign, aim)
	}
	if must > 0 {
		x.Must = fmt.Sprintf("%s %g", sign, must)
		switch {
		case !(v.Ratio > 0): // nothing was measured
			x.Verdict = void
		case !holds(must):
			x.Verdict = missed
		case aim > 0 && holds(aim):
			x.Verdict = reachedAim
		default:
			x.Verdict = reached
		}
	}
	*r = append(*r, x)
}

// Last returns the row that was added last.
func (r Rows) Last() *Row { return r[len(r)-1] }

// Table returns the rows with their bounds and verdicts.
func (r Rows) Table() *Table {
	t := NewTable("what\tvalue\tspread\tmust\taim\tverdict")
	for _, x := range r {
		t.Add("%s\t%s\t%s\t%s\t%s\t%s", x.What, x.text(), x.spread(), x.Must, x.Aim, x.Verdict)
	}
	return t
}

// Failed returns the rows whose target was missed or could not be measured.
func (r Rows) Failed() Rows {
	return slices.DeleteFunc(slices.Clone(r), func(x *Row) bool { return !x.failed() })
}

// Missed returns an error that lists the missed targets, or nil.
func (r Rows) Missed() error {
	var errs []error
	for _, x := range r.Failed() {
		errs = append(errs, fmt.Errorf("%s: %s: %s, must be %s", x.Verdict, x.What, x.text(), x.Must))
	}
	return errors.Join(errs...)
}

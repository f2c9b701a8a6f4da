package stats

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// Table is a head and rows of cells. Tabs separate the cells of a line, and a row may lack its last
// cells.
type Table struct{ lines []string }

// NewTable returns a table that has only its head.
func NewTable(head string) *Table { return &Table{[]string{head}} }

// Add appends a row.
func (t *Table) Add(format string, args ...any) {
	t.lines = append(t.lines, fmt.Sprintf(format, args...))
}

// missing returns the number of cells that a line lacks.
func (t *Table) missing(line string) int {
	return max(0, strings.Count(t.lines[0], "\t")-strings.Count(line, "\t"))
}

// String returns the table in aligned columns, for a terminal.
func (t *Table) String() string {
	var aligned, b strings.Builder
	w := tabwriter.NewWriter(&aligned, 0, 8, 2, ' ', 0)
	for _, line := range t.lines {
		_, _ = fmt.Fprintln(w, line+strings.Repeat("\t", t.missing(line))) // memory does not fail
	}
	_ = w.Flush()
	for line := range strings.Lines(aligned.String()) {
		b.WriteString(strings.TrimRight(line, " \n") + "\n")
	}
	return b.String()
}

// Markdown returns the table for a document.
func (t *Table) Markdown() string {
	var b strings.Builder
	cells := strings.NewReplacer("|", `\|`, "\t", " | ")
	for i, line := range t.lines {
		fmt.Fprintf(&b, "| %s |\n", cells.Replace(line+strings.Repeat("\t", t.missing(line))))
		if i == 0 {
			b.WriteString(strings.Repeat("|---", strings.Count(line, "\t")+1) + "|\n")
		}
	}
	return b.String()
}

package cli

import (
	"fmt"
	"io"
)

// StatusLine is a line of progress on a terminal. Anywhere else it shows nothing.
type StatusLine struct {
	w     io.Writer // nil unless it is a terminal
	drawn bool
}

// NewStatusLine returns a line that is not drawn yet.
func NewStatusLine(w io.Writer) *StatusLine {
	if !IsTerminal(w) {
		return &StatusLine{}
	}
	return &StatusLine{w: w}
}

// Show replaces the line. It leaves out the count if the total is zero.
func (s *StatusLine) Show(what string, done, total int) {
	if s.w == nil {
		return
	}
	if total > 0 {
		what = fmt.Sprintf("%s %d of %d", what, done, total)
	}
	s.drawn = true
	_, _ = fmt.Fprintf(s.w, "\r%s\x1b[K", what) // the work goes on without its progress
}

// Clear removes the line.
func (s *StatusLine) Clear() {
	if s.drawn {
		_, _ = fmt.Fprint(s.w, "\r\x1b[K")
		s.drawn = false
	}
}

package cli

import (
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"time"

	"golang.org/x/term"

	"github.com/btrlog/btrlog/internal/base/spool"
)

// Progress shows a count and a rate on a terminal. If the total is known, it also shows the
// remaining time. A nil *progress shows nothing.
type Progress struct {
	Out    io.Writer
	Total  int64 // bytes; 0: not known
	count  int64 // records; 0: not known
	Begin  time.Time
	Next   time.Time
	drawn  bool
	Clock  func() time.Time
	Prefix string
}

// ProgressEvery is the shortest interval between two updates of the progress line.
const ProgressEvery = 200 * time.Millisecond

// NewProgress returns nil unless w is a terminal.
func NewProgress(w io.Writer, prefix string, totalBytes int64) *Progress {
	if !IsTerminal(w) {
		return nil
	}
	now := time.Now()
	return &Progress{Out: w, Prefix: prefix, Total: totalBytes, Begin: now, Next: now.Add(ProgressEvery),
		Clock: time.Now}
}

// Expect sets the total number of records, for callers that do not know the total size.
func (p *Progress) Expect(records int64) {
	if p != nil {
		p.count = records
	}
}

// share returns the completed fraction, from 0 to 1. It returns 0 if the total is unknown.
func (p *Progress) share(records, bytes int64) float64 {
	switch {
	case p.Total > 0 && bytes <= p.Total:
		return float64(bytes) / float64(p.Total)
	case p.count > 0 && records <= p.count:
		return float64(records) / float64(p.count)
	}
	return 0
}

// Show is cheap enough to be called for every record.
func (p *Progress) Show(records, bytes int64) {
	if p == nil {
		return
	}
	now := p.Clock()
	if now.Before(p.Next) {
		return
	}
	p.Next = now.Add(ProgressEvery)
	p.drawn = true
	fmt.Fprintf(p.Out, "\r%s\x1b[K", progressLine(p.Prefix, records, bytes, p.share(records, bytes), now.Sub(p.Begin)))
}

// Done removes the line.
func (p *Progress) Done() {
	if p != nil && p.drawn {
		fmt.Fprint(p.Out, "\r\x1b[K")
	}
}

func progressLine(prefix string, records, bytes int64, share float64, spent time.Duration) string {
	s := spent.Seconds()
	if s <= 0 {
		s = 1e-9
	}
	line := fmt.Sprintf("%s %s, %s, %.0f records/s, %s/s",
		prefix, Plural(records, "record"), HumanBytes(bytes), float64(records)/s,
		HumanBytes(int64(float64(bytes)/s)))
	if share > 0 {
		left := time.Duration(float64(spent) * (1 - share) / share).Round(time.Second)
		line += fmt.Sprintf(", %.0f%%, %v left", math.Floor(100*share), left)
	}
	return line
}

// SlowNotice prints a notice on a terminal if an operation takes longer than a second. Call done
// when the operation finishes.
func SlowNotice(w io.Writer, what string) (done func()) {
	if !IsTerminal(w) {
		return func() {}
	}
	return NoticeAfter(w, what, time.Second)
}

// ArchiveNotice is like SlowNotice, for a command that may wait until records are archived.
func ArchiveNotice(w io.Writer, what string) (done func()) {
	return SlowNotice(w, "waiting until "+what+" is archived, which can take the log's flush age")
}

// NoticeAfter prints what, unless done is called within the limit.
func NoticeAfter(w io.Writer, what string, limit time.Duration) (done func()) {
	t := time.AfterFunc(limit, func() { fmt.Fprintf(w, "%s …\n", what) })
	return func() { t.Stop() } // a notice that is already being printed is harmless
}

// Stopped prints "stopped" on a terminal, so that the user can tell a clean shutdown from a crash.
func Stopped(w io.Writer) {
	if IsTerminal(w) {
		fmt.Fprintln(w, "stopped")
	}
}

// SizeOf returns the number of unread bytes if r is a regular file, and 0 otherwise.
func SizeOf(r io.Reader) int64 {
	f, ok := r.(*os.File)
	if !ok {
		return 0
	}
	st, err := f.Stat()
	if err != nil || st.Mode()&fs.ModeType != 0 {
		return 0
	}
	at, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0
	}
	return max(st.Size()-at, 0)
}

// IsTerminal reports whether w is a terminal.
func IsTerminal(w any) bool {
	if spooled, ok := w.(*spool.Writer); ok {
		w = spooled.Unwrap()
	}
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

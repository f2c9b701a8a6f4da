package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/protocol"
)

// PrintJSON prints v as one line. Nothing is escaped for HTML: the reader is a program.
func PrintJSON(w io.Writer, v any) error {
	e := json.NewEncoder(Escaping{w})
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// Escaping keeps text from other users and nodes from steering the terminal. Each write must hold
// whole characters.
type Escaping struct{ io.Writer }

// Write implements io.Writer.
func (e Escaping) Write(p []byte) (int, error) {
	if _, err := io.WriteString(e.Writer, input.Escape(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Table aligns rows whose columns are separated by tabs.
func Table(w io.Writer, rows func(w io.Writer)) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	rows(Escaping{t})
	return t.Flush()
}

// Listing streams a table. It buffers rows for up to listPause, so that most tables are fully
// aligned. Later rows may widen the columns. A table without rows prints nothing. Call flush at the
// end.
type Listing struct {
	Out  io.Writer
	head []string

	mu     sync.Mutex
	rows   [][]string
	widths []int
	timer  *time.Timer // prints the buffered rows, because the next row may take long
	err    error       // the first failed write
}

const (
	listPause = 200 * time.Millisecond
	listRows  = 1000
)

// NewListing returns a listing with the given column heads.
func NewListing(out io.Writer, head ...string) *Listing { return &Listing{Out: out, head: head} }

// Add adds a row with one cell per heading. Without cells, it only adds the headings.
func (l *Listing) Add(cells ...string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.widths == nil {
		l.widths = make([]int, len(l.head))
		l.row(l.head)
	}
	if len(cells) > 0 {
		l.row(cells)
	}
	if len(l.rows) >= listRows {
		l.print()
	} else if l.timer == nil {
		l.timer = time.AfterFunc(listPause, func() { l.Flush() }) // the next call returns the error
	}
	return l.err
}

func (l *Listing) row(cells []string) {
	for i, c := range cells {
		cells[i] = input.Escape(c)
		l.widths[i] = max(l.widths[i], len(cells[i]))
	}
	l.rows = append(l.rows, cells)
}

// Flush prints the buffered rows.
func (l *Listing) Flush() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.print()
	return l.err
}

func (l *Listing) print() {
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
	var b bytes.Buffer
	for _, cells := range l.rows {
		for i, c := range cells[:len(cells)-1] {
			fmt.Fprintf(&b, "%-*s  ", l.widths[i], c)
		}
		fmt.Fprintln(&b, cells[len(cells)-1])
	}
	if l.rows = l.rows[:0]; l.err == nil && b.Len() > 0 {
		_, l.err = l.Out.Write(b.Bytes())
	}
}

// Crowded returns a warning if a log's metadata lists very many takeovers, and "" otherwise.
func Crowded(takeovers int) string {
	if takeovers < protocol.LongHistory {
		return ""
	}
	return fmt.Sprintf("its metadata lists %d takeovers, because later records are not archived; at %d, no writer "+
		"can open it until archiving catches up",
		takeovers, protocol.RefuseHistory)
}

// OrDash returns "-" in place of an empty cell.
func OrDash(s string) string { return OrElse(s != "", s, "-") }

// OrElse returns s if ok is true, and otherwise its last argument.
func OrElse[T any](ok bool, s, otherwise T) T {
	if ok {
		return s
	}
	return otherwise
}

// Millis formats milliseconds as a duration.
func Millis(ms int64) string { return (time.Duration(ms) * time.Millisecond).String() }

// Stamp formats a time in UTC, to the second.
func Stamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05Z") }

// Plural returns a count with its noun, such as "2 logs".
func Plural(n int64, one string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %ss", n, one)
}

// LSNRange formats the inclusive range from first to last.
func LSNRange(first, last btrlog.LSN) string {
	if first == last {
		return fmt.Sprintf("LSN %d", first)
	}
	return fmt.Sprintf("LSN %d..%d", first, last)
}

var byteUnits = []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}

// HumanBytes writes a size with at most one decimal and a binary unit; an exact multiple has no
// decimal.
func HumanBytes(n int64) string {
	v, u := float64(n), 0
	for v >= 1024 && u < len(byteUnits)-1 {
		v, u = v/1024, u+1
	}
	if v == math.Trunc(v) {
		return fmt.Sprintf("%.0f %s", v, byteUnits[u])
	}
	return fmt.Sprintf("%.1f %s", v, byteUnits[u])
}

// CheckHostPort validates a host:port address given by the user.
func CheckHostPort(s string) error {
	if _, err := plainAddress(s); err != nil {
		return fmt.Errorf("%q: %w; commas separate addresses", s, err)
	}
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return fmt.Errorf("address %q is not host:port", s)
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return fmt.Errorf("address %q has no port number from 0 to 65535", s)
	}
	_ = host // an empty host means listening on all addresses
	return nil
}

// PrintRows writes rows as an aligned table.
func PrintRows(w io.Writer, rows [][]string) error {
	return Table(w, func(w io.Writer) {
		for _, r := range rows {
			fmt.Fprintln(w, strings.Join(r, "\t"))
		}
	})
}

// FromNow says roughly how far away t is, as in "in 3 days" or "5 minutes ago".
func FromNow(t time.Time) string {
	d := time.Until(t)
	unit, name := time.Second, "second"
	switch abs := d.Abs(); {
	case abs >= 2*Day:
		unit, name = Day, "day"
	case abs >= 2*time.Hour:
		unit, name = time.Hour, "hour"
	case abs >= 2*time.Minute:
		unit, name = time.Minute, "minute"
	}
	text := Plural(int64(d.Abs().Round(unit)/unit), name)
	return OrElse(d > 0, "in "+text, text+" ago")
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// ShellWord quotes a word for a POSIX shell, if necessary.
func ShellWord(s string) string {
	return OrElse(plainWord.MatchString(s), s, "'"+strings.ReplaceAll(s, "'", `'\''`)+"'")
}

// Printable quotes text that could control a terminal or break a table. Use it for text that a
// stranger may have written.
func Printable(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}

// LogID formats a log's ID as it appears in a node's status.
func LogID(info *btrlog.LogInfo) string { return protocol.LogID(info.ID).String() }

// Incarnation formats an incarnation as it appears in a node's status.
func Incarnation(i uint64) string { return fmt.Sprintf("%016x", i) }

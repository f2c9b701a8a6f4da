package main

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

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/protocol"
)

// printJSON prints v as one line. Nothing is escaped for HTML: the reader is a program.
func printJSON(w io.Writer, v any) error {
	e := json.NewEncoder(escaping{w})
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

// escaping keeps text from other users and nodes from steering the terminal. Each write must hold
// whole characters.
type escaping struct{ io.Writer }

func (e escaping) Write(p []byte) (int, error) {
	if _, err := io.WriteString(e.Writer, input.Escape(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// table aligns rows whose columns are separated by tabs.
func table(w io.Writer, rows func(w io.Writer)) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	rows(escaping{t})
	return t.Flush()
}

// listing streams a table. It buffers rows for up to listPause, so that most tables are fully
// aligned. Later rows may widen the columns. A table without rows prints nothing. Call flush at the
// end.
type listing struct {
	out  io.Writer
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

func newListing(out io.Writer, head ...string) *listing { return &listing{out: out, head: head} }

// add adds a row with one cell per heading. Without cells, it only adds the headings.
func (l *listing) add(cells ...string) error {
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
		l.timer = time.AfterFunc(listPause, func() { l.flush() }) // the next call returns the error
	}
	return l.err
}

func (l *listing) row(cells []string) {
	for i, c := range cells {
		cells[i] = input.Escape(c)
		l.widths[i] = max(l.widths[i], len(cells[i]))
	}
	l.rows = append(l.rows, cells)
}

// flush prints the buffered rows.
func (l *listing) flush() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.print()
	return l.err
}

func (l *listing) print() {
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
		_, l.err = l.out.Write(b.Bytes())
	}
}

// logRow returns the cells that 'log list' prints for a log.
func logRow(d description) []string {
	return []string{
		d.Name, d.ID, strconv.FormatUint(d.Epoch, 10), orDash(memberNames(d.Nodes, ",")),
		fmt.Sprintf("%d/%d", d.WriteQuorum, d.Replicas), string(d.Durability), stamp(d.Created),
	}
}

func printInfo(w io.Writer, d description) error {
	return table(w, func(w io.Writer) {
		row := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
		row("log", "%s", d.Name)
		row("id", "%s", d.ID)
		if d.Epoch == 0 {
			row("epoch", "0: never opened")
		} else {
			row("epoch", "%d, opened by %s", d.Epoch, orDash(d.Opener))
		}
		if d.Tail == nil {
			row("tail", "unknown")
		} else {
			row("tail", "%d", *d.Tail)
		}
		if d.TrimBefore > 1 {
			row("trimmed", "LSN 1..%d", d.TrimBefore-1)
		} else {
			row("trimmed", "nothing")
		}
		row("nodes", "%s", orDash(memberNames(d.Nodes, ", ")))
		printDisks(row, d)
		row("quorum", "%d of %d", d.WriteQuorum, d.Replicas)
		if d.Survive != "" {
			row("profile", "%s", d.Survive)
		}
		printProtection(row, d.Protection)
		row("durability", "%s", d.Durability)
		row("positions", "%s", orElse(d.Positions, "yes", "no"))
		row("encrypted", "%s", orElse(d.KeyRing != "", "with key ring "+d.KeyRing, "no"))
		row("segment", "%s", input.FormatSize(d.SegmentBytes))
		row("window", "%d records", d.Window)
		row("flush age", "%s", orElse(d.FlushAge > 0, millis(d.FlushAge), "never"))
		row("retain", "%s, %s", orElse(d.RetainAge > 0, millis(d.RetainAge), "any age"),
			orElse(d.RetainBytes > 0, input.FormatSize(d.RetainBytes), "any size"))
		printHistory(row, d.History)
		for i, l := range d.Lost {
			what := orElse(l.Skipped, "skipped, records may have been acknowledged there",
				"committed, but no copy was found")
			row(orElse(i == 0, "lost", ""), "%s: %s; accepted at epoch %d, %s",
				lsnRange(l.From, l.To), what, l.Epoch, stamp(l.At))
		}
		row("created", "%s", stamp(d.Created))
		row("updated", "%s", stamp(d.Updated))
	})
}

// shownEpochs is the number of history entries printed. --json prints all of them.
const shownEpochs = 20

// printHistory prints the newest epochs, and a warning if the history is very long.
func printHistory(row func(key, format string, args ...any), history []epochStart) {
	key, shown := "history", history[max(0, len(history)-shownEpochs):]
	if n := len(history) - len(shown); n > 0 {
		row(key, "%s before these", plural(int64(n), "takeover"))
		key = ""
	}
	for _, h := range shown {
		row(key, "epoch %d from LSN %d", h.Epoch, h.Start)
		key = ""
	}
	if w := crowded(len(history)); w != "" {
		row("warning", "%s", w)
	}
}

// crowded returns a warning if a log's metadata lists very many takeovers, and "" otherwise.
func crowded(takeovers int) string {
	if takeovers < protocol.LongHistory {
		return ""
	}
	return fmt.Sprintf("its metadata lists %d takeovers, because later records are not archived; at %d, no writer "+
		"can open it until archiving catches up",
		takeovers, protocol.RefuseHistory)
}

// printDisks reports whether each node still has the disk recorded in the log's metadata.
func printDisks(row func(key, format string, args ...any), d description) {
	key := "disks"
	for _, m := range d.Nodes {
		switch {
		case m.Current == nil:
			row(key, "unknown")
			return
		case *m.Current:
			continue
		case *m.Registered == "":
			row(key, "%s has no readable registration; 'btrlog log replace %s --node %s=OTHER' replaces it",
				m.Name, d.Name, m.Name)
		default:
			row(key, "%s is incarnation %s, the log knows %s; 'btrlog log replace %s --node %s=%s' adopts it",
				m.Name, *m.Registered, m.Incarnation,
				d.Name, m.Name, m.Name)
		}
		key = ""
	}
	if key != "" && len(d.Nodes) > 0 {
		row(key, "none replaced")
	}
}

func memberNames(ms []member, sep string) string {
	names := make([]string, len(ms))
	for i, m := range ms {
		names[i] = m.Name
		if m.Zone != "" {
			names[i] += "@" + m.Zone
		}
	}
	return strings.Join(names, sep)
}

func orDash(s string) string { return orElse(s != "", s, "-") }

func orElse[T any](ok bool, s, otherwise T) T {
	if ok {
		return s
	}
	return otherwise
}

func millis(ms int64) string   { return (time.Duration(ms) * time.Millisecond).String() }
func stamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05Z") }
func plural(n int64, one string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %ss", n, one)
}

// lsnRange formats the inclusive range from first to last.
func lsnRange(first, last btrlog.LSN) string {
	if first == last {
		return fmt.Sprintf("LSN %d", first)
	}
	return fmt.Sprintf("LSN %d..%d", first, last)
}

var byteUnits = []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}

// humanBytes writes a size with at most one decimal and a binary unit; an exact multiple has no
// decimal.
func humanBytes(n int64) string {
	v, u := float64(n), 0
	for v >= 1024 && u < len(byteUnits)-1 {
		v, u = v/1024, u+1
	}
	if v == math.Trunc(v) {
		return fmt.Sprintf("%.0f %s", v, byteUnits[u])
	}
	return fmt.Sprintf("%.1f %s", v, byteUnits[u])
}

// checkHostPort validates a host:port address given by the user.
func checkHostPort(s string) error {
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

func printRows(w io.Writer, rows [][]string) error {
	return table(w, func(w io.Writer) {
		for _, r := range rows {
			fmt.Fprintln(w, strings.Join(r, "\t"))
		}
	})
}

// fromNow says roughly how far away t is, as in "in 3 days" or "5 minutes ago".
func fromNow(t time.Time) string {
	d := time.Until(t)
	unit, name := time.Second, "second"
	switch abs := d.Abs(); {
	case abs >= 2*day:
		unit, name = day, "day"
	case abs >= 2*time.Hour:
		unit, name = time.Hour, "hour"
	case abs >= 2*time.Minute:
		unit, name = time.Minute, "minute"
	}
	text := plural(int64(d.Abs().Round(unit)/unit), name)
	return orElse(d > 0, "in "+text, text+" ago")
}

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// shellWord quotes a word for a POSIX shell, if necessary.
func shellWord(s string) string {
	return orElse(plainWord.MatchString(s), s, "'"+strings.ReplaceAll(s, "'", `'\''`)+"'")
}

package logcmd

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
)

// logRow returns the cells that 'log list' prints for a log.
func logRow(d description) []string {
	holds := make([]string, len(d.Holds))
	for i, h := range d.Holds {
		holds[i] = h.Name
	}
	return []string{
		d.Name, d.ID, strconv.FormatUint(d.Epoch, 10), cli.OrDash(memberNames(d.Nodes, ",")),
		fmt.Sprintf("%d/%d", d.WriteQuorum, d.Replicas), string(d.Durability), cli.Stamp(d.Created),
		cli.OrDash(d.Mark.Kind), cli.OrDash(strings.Join(holds, ",")), d.partsCell(), cli.OrDash(d.Mark.Label),
	}
}

func printInfo(w io.Writer, d description) error {
	return cli.Table(w, func(w io.Writer) {
		row := func(key, format string, args ...any) { _, _ = fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
		row("log", "%s", d.Name)
		row("id", "%s", d.ID)
		if d.Mark.Kind != "" {
			row("kind", "%v%s", d.Mark, cli.OrElse(d.Mark.Trimmable, "; anybody may trim it", ""))
		}
		d.printBelongings(row)
		if d.Role != "" {
			row("role", "%s, read-only%s", d.Role, cli.OrElse(d.Home != "", "; its home is "+d.Home, ""))
		}
		if d.Epoch == 0 {
			row("epoch", "0: never opened")
		} else {
			row("epoch", "%d, opened by %s", d.Epoch, cli.OrDash(d.Opener))
		}
		if d.Generation != 0 {
			row("generation", "%d", d.Generation)
		}
		if d.Tail == nil {
			row("tail", "unknown")
		} else {
			row("tail", "%d", *d.Tail)
		}
		switch {
		case d.Archived == nil:
			row("archived", "unknown")
		case *d.Archived == 0:
			row("archived", "nothing")
		default:
			row("archived", "up to LSN %d", *d.Archived)
		}
		if d.TrimBefore > 1 {
			row("trimmed", "LSN 1..%d", d.TrimBefore-1)
		} else {
			row("trimmed", "nothing")
		}
		if d.Size == nil {
			row("size", "unknown: %s", d.SizeUnknown)
		} else {
			row("size", "%s", cli.HumanBytes(*d.Size))
		}
		for _, h := range d.Holds {
			row("hold", "%s", h.words(d.Tail))
		}
		row("nodes", "%s", cli.OrDash(memberNames(d.Nodes, ", ")))
		printDisks(row, d)
		row("quorum", "%d of %d", d.WriteQuorum, d.Replicas)
		if d.Survive != "" {
			row("profile", "%s", d.Survive)
		}
		admin.PrintProtection(row, d.Protection)
		row("durability", "%s", d.Durability)
		row("positions", "%s", cli.OrElse(d.Positions, "yes", "no"))
		row("encrypted", "%s", cli.OrElse(d.KeyRing != "", "with key ring "+d.KeyRing, "no"))
		row("segment", "%s", input.FormatSize(d.SegmentBytes))
		row("window", "%d records", d.Window)
		row("flush age", "%s", cli.OrElse(d.FlushAge > 0, cli.Millis(d.FlushAge), "never"))
		row("retain", "%s, %s", cli.OrElse(d.RetainAge > 0, cli.Millis(d.RetainAge), "any age"),
			cli.OrElse(d.RetainBytes > 0, input.FormatSize(d.RetainBytes), "any size"))
		printHistory(row, d.History)
		for i, l := range d.Lost {
			what := cli.OrElse(l.Skipped, "skipped, records may have been acknowledged there",
				"committed, but no copy was found")
			row(cli.OrElse(i == 0, "lost", ""), "%s: %s; accepted at epoch %d, %s",
				cli.LSNRange(l.From, l.To), what, l.Epoch, cli.Stamp(l.At))
		}
		row("created", "%s", cli.Stamp(d.Created))
		row("updated", "%s", cli.Stamp(d.Updated))
	})
}

// shownEpochs is the number of history entries printed. --json prints all of them.
const shownEpochs = 20

// printHistory prints the newest epochs, and a warning if the history is very long.
func printHistory(row func(key, format string, args ...any), history []epochStart) {
	key, shown := "history", history[max(0, len(history)-shownEpochs):]
	if n := len(history) - len(shown); n > 0 {
		row(key, "%s before these", cli.Plural(int64(n), "takeover"))
		key = ""
	}
	for _, h := range shown {
		row(key, "epoch %d from LSN %d", h.Epoch, h.Start)
		key = ""
	}
	if w := cli.Crowded(len(history)); w != "" {
		row("warning", "%s", w)
	}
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

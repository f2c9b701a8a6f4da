package watchcmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
)

const topLong = `Show the dashboard in a terminal: whether anything is at risk, the nodes, latency by stage,
the worst logs, the bill so far and the latest events. The screen is redrawn every second
until Ctrl-C. Lists are shortened to fit it. Your credentials must allow the monitor
operation.

With --once or --json, or if the output is not a terminal, the command prints the view
once. That takes about a second, because rates need two samples. The exit code does not
depend on the cluster's state; for a health check, use 'btrlog cluster status'.

Rates and latencies cover the last 10 seconds. The nodes cannot see a writer's path to them,
so use 'btrlog bench' for the time of a whole commit. Set NO_COLOR to turn colours off.`

type topFlags struct {
	cli.Connection
	order, log string
	once, json bool
}

// TopCommand returns the command 'btrlog top'.
func TopCommand() *cobra.Command {
	var o topFlags
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Watch the cluster in a terminal",
		Long:  topLong,
		Example: `  btrlog top
  btrlog top --sort rate
  btrlog top --log orders
  btrlog top --json | jq -r .headline.sentence`,
		Args: cli.NoArgs,
	}
	o.Flags(cmd)
	f := cmd.Flags()
	f.BoolVar(&o.once, "once", false, "print the view once, in full")
	f.StringVar(&o.order, "sort", "risk", "`order` of the logs: risk, lag or rate")
	f.StringVar(&o.log, "log", "", "show the log with this `name` in detail, instead of the worst logs")
	cli.JSONFlag(cmd, &o.json, "the view once, as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if logOrders[o.order] == nil {
			return cli.Usagef("--sort %.40q is not one of risk, lag, rate", o.order)
		}
		return withViewer(&o.Connection, o.run)(cmd, args)
	}
	return cmd
}

var logOrders = map[string]func(a, b dashboard.LogRow) int{
	"risk": func(_, _ dashboard.LogRow) int { return 0 }, // the view's own order
	"lag":  func(a, b dashboard.LogRow) int { return cmp.Compare(b.UnarchivedBytes, a.UnarchivedBytes) },
	"rate": func(a, b dashboard.LogRow) int { return cmp.Compare(b.Rate, a.Rate) },
}

// screen is what 'btrlog top' shows.
type screen struct {
	*dashboard.View
	Log *dashboard.Detail `json:"log,omitempty"`
}

func (o *topFlags) fetch(ctx context.Context, v *viewer) (s screen, err error) {
	if s.View, err = v.view(ctx, "?measured"); err != nil {
		return s, err
	}
	s.History = nil
	slices.SortStableFunc(s.Logs, logOrders[o.order])
	if o.log == "" {
		return s, nil
	}
	var reply dashboard.LogReply
	if err = v.get(ctx, dashboard.LogPath+"?name="+url.QueryEscape(o.log), &reply); err == nil && reply.Log == nil {
		err = cli.Hint(&dashboard.NoLog{Name: o.log}, "'btrlog log list' shows the logs")
	}
	s.Log = reply.Log
	return s, err
}

func (o *topFlags) run(ctx context.Context, cmd *cobra.Command, v *viewer) error {
	out := cmd.OutOrStdout()
	s, err := o.fetch(ctx, v)
	switch {
	case err != nil:
		return err
	case o.json:
		return cli.PrintJSON(out, s)
	case o.once || !cli.IsTerminal(out) || os.Getenv("TERM") == "dumb":
		_, err = io.WriteString(out, strings.Join(s.lines(0), "\n")+"\n")
		return err
	}
	// Use the alternate screen and hide the cursor, and undo both at the end.
	fmt.Fprint(out, "\x1b[?1049h\x1b[?25l")
	defer fmt.Fprint(out, "\x1b[?25h\x1b[?1049l")
	last := s.Time
	lost := func(why string) {
		paint(out, []string{levelMarks[dashboard.Unknown] + " The state of the cluster is unknown since " +
			cli.Stamp(last) + ".", cli.Printable(why)})
	}
	for ctx.Err() == nil && !isFinal(err) {
		if err != nil {
			lost(err.Error())
		} else {
			_, rows := terminalSize(out)
			last = s.Time
			paint(out, s.lines(rows))
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
		// A node that hangs must not leave its last healthy view on the screen.
		fetched := make(chan struct{})
		go func() {
			defer close(fetched)
			s, err = o.fetch(ctx, v)
		}()
		select {
		case <-fetched:
		case <-time.After(3 * time.Second):
			lost("waiting for a node to answer")
			<-fetched
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// levelMarks gives each level a shape, so that colour is never the only sign.
var levelMarks = map[dashboard.Level]string{
	dashboard.Good: "●", dashboard.Warning: "▲", dashboard.Bad: "■", dashboard.Unknown: "○",
}

var markColours = strings.NewReplacer("●", "\x1b[32m●\x1b[0m", "▲", "\x1b[33m▲\x1b[0m", "■", "\x1b[31m■\x1b[0m")

// paint replaces the terminal's content in one write, which avoids flicker.
func paint(w io.Writer, lines []string) {
	columns, rows := terminalSize(w)
	lines = lines[:min(len(lines), rows)]
	for i, line := range lines {
		if runes := []rune(line); len(runes) >= columns {
			lines[i] = string(runes[:columns-2]) + "…"
		}
	}
	text := "\x1b[H" + strings.Join(lines, "\x1b[K\n") + "\x1b[J"
	if os.Getenv("NO_COLOR") == "" {
		text = markColours.Replace(text)
	}
	fmt.Fprint(w, text)
}

// terminalSize returns 80 by 24 if the size is unknown.
func terminalSize(w io.Writer) (columns, rows int) {
	if f, ok := w.(*os.File); ok {
		if columns, rows, err := term.GetSize(int(f.Fd())); err == nil && rows > 0 && columns > 2 {
			return columns, rows
		}
	}
	return 80, 24
}

// lines renders the screen. If height is not zero, it shortens the lists to fit.
func (s *screen) lines(height int) []string {
	head := []string{fmt.Sprintf("cluster %s, seen from %s at %s", s.Cluster, s.Server, cli.Stamp(s.Time)),
		levelMarks[s.Headline.Level] + " " + s.Headline.Sentence}
	for _, note := range s.Headline.Notes {
		head = append(head, "  "+note)
	}
	head = append(head, "")
	head = append(head, s.figures()...)
	var latest []string
	for i := range slices.Backward(s.Events) {
		latest = append(latest, eventLine(&s.Events[i]))
	}
	lists := [][]string{s.nodeLines(), s.logLines(), latest}
	size := func() int { return len(head) + len(lists) + len(slices.Concat(lists...)) }
	// Shorten the longer of the logs and the events first, and the nodes only as a last resort.
	for height > 0 && size() > height && len(lists[0])+len(lists[1])+len(lists[2]) > 0 {
		i := 2
		if len(lists[1]) > len(lists[2])+1 || len(lists[2]) == 0 {
			i = min(1, len(lists[1]))
		}
		lists[i] = lists[i][:len(lists[i])-1]
	}
	for _, list := range lists {
		if len(list) > 0 {
			head = append(append(head, ""), list...)
		}
	}
	for i := range head {
		head[i] = cli.Printable(head[i])
	}
	return head
}

func columns(rows [][]string) []string {
	var b bytes.Buffer
	_ = cli.PrintRows(&b, rows) // a buffer cannot fail
	return strings.Split(strings.TrimRight(b.String(), "\n"), "\n")
}

func quantiles(q dashboard.Quantiles) string { return cli.Micros(q[0]) + "/" + cli.Micros(q[1]) }

func oldest(ms int64) string { return cli.OrElse(ms > 0, cli.Millis((ms+999)/1000*1000), "-") }

func (s *screen) figures() []string {
	p, n, b := &s.Protection, &s.Numbers, &s.Bill
	spare, risk := "unknown", "unknown"
	if p.Known {
		spare, risk = "-", cli.HumanBytes(int64(p.AtRiskBytes))
	}
	if p.Known && p.Logs > 0 {
		spare = fmt.Sprintf("%s without losing data, %s without stopping appends", p.Guaranteed.Words(p.Zoned),
			p.Appends.Words(p.Zoned))
	}
	if p.Logs > 0 && p.Data.Nodes == protection.Gone {
		risk = "unknown"
	}
	lag := fmt.Sprintf("%s behind, oldest record %s", cli.HumanBytes(int64(n.UnarchivedBytes)), oldest(n.OldestMS))
	if n.LagUnknown {
		lag = "lag unknown"
	}
	var stages []string
	for i, q := range s.Latency.Stages {
		if dashboard.Stage(i) >= dashboard.Shard {
			stages = append(stages, dashboard.StageNames[i]+" "+quantiles(q))
		}
	}
	var lines []string
	for _, l := range b.Lines {
		lines = append(lines, l.What+" "+cli.OrElse(l.Bytes, cli.HumanBytes(int64(l.PerHour)), fmt.Sprintf("%.0f",
			l.PerHour)))
	}
	return columns([][]string{
		{"may fail", spare},
		{"store", s.store()},
		{"archive", lag + "; at risk " + risk},
		{"load", fmt.Sprintf("%.0f appends/s, %.1f refused/s", n.AppendsPerSecond, n.RefusedPerSecond)},
		{"on a node", "p50/p99 " + quantiles(s.Latency.Stages[dashboard.Total]) +
			"; a commit adds the writer's round trip"},
		{"", strings.Join(stages, "  ")},
		{"heartbeat", "p50/p99 " + quantiles(s.Latency.Stages[dashboard.Network]) + " between nodes"},
		{"bill", fmt.Sprintf("about %.4f %s so far, %.4f per hour, %.4f per million appends", b.Total, b.Currency,
			b.PerHour, b.PerMillion)},
		{"per hour", strings.Join(lines, ", ")},
	})
}

func (s *screen) store() string {
	if s.Health == nil {
		return "unknown"
	}
	if store := s.Health.Store; store.Fault != "" {
		return fmt.Sprintf("%s: %s", store.Fault, store.Why)
	}
	return "works"
}

func (s *screen) nodeLines() []string {
	rows := [][]string{{"NODE", "ZONE", "STATE", "VERSION", "RECORDS/S", "DISK", "QUEUE", "RTT"}}
	for _, n := range s.Nodes {
		row := []string{n.Name, cli.OrDash(n.Zone), levelMarks[n.Level] + " " + n.State, "-", "-", "-", "-", "-"}
		if n.Answers {
			row = append(row[:3], n.Version, fmt.Sprintf("%.0f", n.RecordsPerSecond), cli.HumanBytes(n.DiskBytes),
				fmt.Sprint(n.Queue), cli.Micros(n.RTTMicros))
		}
		rows = append(rows, row)
	}
	return columns(rows)
}

func (s *screen) logLines() []string {
	if s.Log != nil {
		return detailLines(s.Log)
	}
	if len(s.Logs) == 0 {
		return nil
	}
	rows := [][]string{{"LOG", "UNARCHIVED", "OLDEST", "APPENDS/S", "RISK"}}
	for _, l := range s.Logs[:min(len(s.Logs), dashboard.WorstLogs)] {
		risk := cli.OrElse(s.Protection.Known, "-", "unknown")
		if l.Risk.Level != "" {
			risk = levelMarks[l.Risk.Level] + " " + l.Risk.Why
		}
		unarchived := cli.OrElse(l.LagUnknown, "unknown", cli.HumanBytes(int64(l.UnarchivedBytes)))
		rows = append(rows, []string{l.Name, unarchived, oldest(l.OldestMS), fmt.Sprintf("%.0f", l.Rate), risk})
	}
	return columns(rows)
}

func detailLines(d *dashboard.Detail) []string {
	var epochs []string
	for _, e := range d.Epochs {
		epochs = append(epochs, fmt.Sprintf("%d from LSN %d", e.Epoch, e.Start))
	}
	rows := [][]string{{"NODE", "ZONE", "EPOCH", "ARCHIVED", "COMMITTED", "HIGHEST", "LATEST SEGMENT"}}
	for _, c := range d.Copies {
		row := []string{c.Node, cli.OrDash(c.Zone), "-", "-", "-", "-", cli.OrDash(c.Problem)}
		if c.Problem == "" {
			copy(row[2:], strings.Fields(fmt.Sprint(c.Activated, c.Archived, c.Committed, c.Highest)))
		}
		if len(c.Segments) > 0 {
			row[6] = fmt.Sprint(c.Segments[0].File, ":", c.Segments[0].Offset)
		}
		rows = append(rows, row)
	}
	return append([]string{
		fmt.Sprintf("log %s: trimmed through %d, archived %d, committed %d, tail %d", d.Name, max(d.TrimBefore, 1)-1,
			d.Archived, d.Committed, d.Tail),
		cli.OrElse(d.Epoch == 0, "never opened", fmt.Sprintf("epoch %d, opened by %s", d.Epoch, cli.OrDash(d.Opener))),
		fmt.Sprintf("quorum %d of %d; epochs: %s", d.Quorum, d.Nodes, cli.OrDash(strings.Join(epochs, ", "))),
	}, columns(rows)...)
}

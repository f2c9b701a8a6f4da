package sqlitecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/sqlitelog"
	"github.com/btrlog/btrlog/internal/cli"
)

const historyLong = `Show the oldest and the newest state that 'btrlog sqlite restore' can write. The state
after each commit between them can be restored too, unless it lies in a gap that an
operator has given up.

--commits lists those states, each with its LSN, its time and the size of the database.
That reads the log, so limit a long history with --since.`

type historyOptions struct {
	source
	since           point
	commits, asJSON bool
}

func sqliteHistory(c *cli.Connection) *cobra.Command {
	var o historyOptions
	cmd := &cobra.Command{
		Use:   "history LOG",
		Short: "List the states of a database that can be restored",
		Long:  historyLong,
		Example: `  btrlog sqlite history shop
  btrlog sqlite history --commits --since 10m shop`,
		Args:              cli.OneArg("the log's name"),
		ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().BoolVar(&o.commits, "commits", false, "list each commit")
	cmd.Flags().Var(&o.since, "since", "with --commits, begin with the state at this time, age or LSN")
	cli.RefuseZero(cmd.Flags(), "since")
	o.flags(cmd)
	cli.JSONFlag(cmd, &o.asJSON, "one JSON object, or with --commits one for each commit")
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return o.run(ctx, cmd.OutOrStdout(), client, args[0])
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if o.since != (point{}) && !o.commits {
			return cli.Usagef("--since needs --commits")
		}
		return o.explain(cmd, args[0], run(cmd, args))
	}
	return cmd
}

// span is what a log can restore.
type span struct {
	log            *sqlitelog.Log
	oldest, newest sqlitelog.Commit
	oldestWithTime sqlitelog.Commit // zero if no commit has a time
}

func (o *historyOptions) find(ctx context.Context, client *btrlog.Client, name string) (s span, err error) {
	s.log, s.newest, err = o.open(ctx, client, name)
	if err == nil {
		s.oldest, err = s.log.Oldest(ctx)
	}
	if err == nil && s.oldest.Last == 0 {
		err = lacksBase(s.log, s.newest)
	}
	s.oldestWithTime = s.oldest
	if err == nil && s.oldest.Time.IsZero() {
		s.oldestWithTime, err = s.log.OldestWithTime(ctx)
	}
	return s, err
}

func (o *historyOptions) run(ctx context.Context, out io.Writer, client *btrlog.Client, name string) error {
	s, err := outlastTrims(func() (span, error) { return o.find(ctx, client, name) })
	switch {
	case err != nil:
		return err
	case o.commits:
		return o.list(ctx, out, s)
	case o.asJSON:
		return cli.PrintJSON(out, summaryOf(s))
	}
	return cli.Table(out, s.print)
}

// summary is what --json prints.
type summary struct {
	Oldest         state `json:"oldest"`
	OldestWithTime state `json:"oldest_with_time,omitzero"`
	Newest         state `json:"newest"`
	HistoryMS      int64 `json:"history_ms"`
	Gaps           []gap `json:"gaps"`
}

type gap struct {
	From btrlog.LSN `json:"from"`
	To   btrlog.LSN `json:"to"`
}

func summaryOf(s span) summary {
	gaps := []gap{}
	for _, lost := range s.log.Gaps() {
		gaps = append(gaps, gap{From: lost.From, To: lost.To})
	}
	return summary{
		Oldest:         stateOf(s.oldest),
		OldestWithTime: stateOf(s.oldestWithTime),
		Newest:         stateOf(s.newest),
		HistoryMS:      s.newest.History.Milliseconds(),
		Gaps:           gaps,
	}
}

func (s span) print(w io.Writer) {
	row := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format+"\n", args...) } // cli.Table checks w.
	row("oldest\t%s", describe(s.oldest))
	switch {
	case s.oldestWithTime.Last == 0:
		row("times\tnone, so restore by LSN; commits get a time once the log has a mark")
	case s.oldestWithTime != s.oldest:
		row("times\tfrom %s on; restore earlier states by LSN", describe(s.oldestWithTime))
	}
	row("newest\t%s", describe(s.newest))
	if s.log.Undecided != nil {
		row("undecided\twhether there are later commits, because nodes do not answer")
	}
	for _, lost := range s.log.Gaps() {
		row("gap\t%s, given up on %s", cli.LSNRange(lost.From, lost.To), cli.Stamp(lost.At))
	}
	if kept := cli.LongDuration(s.newest.History); kept != 0 {
		row("history\tstates are kept for at least %v", &kept)
	} else {
		row("history\tnone, so past states may go at any time; open the database with history=7d to keep them")
	}
}

// begin returns the last LSN of the first transaction to list.
func (o *historyOptions) begin(ctx context.Context, s span) (btrlog.LSN, error) {
	var first sqlitelog.Commit
	var err error
	switch {
	case o.since.lsn != 0:
		first, err = s.log.At(ctx, o.since.lsn)
	case !o.since.moment.IsZero():
		first, _, err = s.log.AtTime(ctx, o.since.moment.Time)
	}
	return max(first.Last, s.oldest.Last), err
}

func (o *historyOptions) list(ctx context.Context, out io.Writer, s span) error {
	from, err := o.begin(ctx, s)
	if err != nil {
		return err
	}
	listing := cli.NewListing(out, "LSN", "TIME", "SIZE")
	for c, err := range s.log.Commits(ctx, from, s.newest.Last) {
		switch {
		case err != nil:
		case o.asJSON:
			err = cli.PrintJSON(out, stateOf(c))
		default:
			err = listing.Add(fmt.Sprint(c.Last), timeOrDash(c.Time), cli.HumanBytes(c.Size))
		}
		if err != nil {
			return errors.Join(err, listing.Flush())
		}
	}
	return listing.Flush()
}

func timeOrDash(t time.Time) string { return cli.OrElse(t.IsZero(), "-", stamp(t)) }

package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/cli"
)

const statusLong = `Show the mirrors that write to this cluster, and the state, lag and problem of each log
that they have copied. It needs nothing from the logs' home. Only a log whose state is
"following" is protected, and each problem names the next step.

The lag is the age of the newest state of the original that a copy is known to have. An idle
log has none. It grows while the source is silent, and while no mirror runs. A mirror reports
every five seconds, so a copy may be further behind by the age of that report. It is believed
only if the copy really has the records that it names.

With --check, the command exits with 1 unless every log that should have a copy here is
following, and at most a minute behind. It also does so if the cluster has no such log, if an
item in a mirror's list matches no log, or if a revocation has not reached the copies. Unless a
flag or a variable names the cluster, the command takes it from the setting mirror.to.`

func (g *group) status() *cobra.Command {
	var check bool
	cmd := &cobra.Command{
		Use:               "status [LOG...]",
		Short:             "Show how far the copies in this cluster are behind",
		Long:              statusLong,
		Example:           "  btrlog mirror status --to west --check",
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	cmd.Flags().BoolVar(&check, "check", false, "exit with 1 unless all logs are protected")
	cli.JSONFlag(cmd, &g.asJSON, "the mirrors and the logs as one JSON object")
	cmd.RunE = g.conn.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, logs []string) error {
		sources, err := g.sourceNames(cmd)
		if err != nil {
			return err
		}
		status, err := mirror.ReadStatus(ctx, client, logs)
		if err != nil {
			return err
		}
		if len(sources) > 0 {
			status = status.From(sources)
		}

		if g.asJSON {
			err = cli.PrintJSON(cmd.OutOrStdout(), status)
		} else {
			err = printStatus(cmd.OutOrStdout(), status)
		}
		if err != nil || !check || status.InOrder() {
			return err
		}
		isElsewhere := func(log mirror.LogStatus) bool {
			return log.State != mirror.Home && log.State != mirror.Orphaned
		}
		if !slices.ContainsFunc(status.Logs, isElsewhere) {
			return errors.New("this cluster protects no log; are the two sides swapped?")
		}
		return &cli.ExitError{Code: cli.ExitFailure}
	})
	return cmd
}

func printStatus(w io.Writer, s mirror.Status) error {
	var text strings.Builder
	switch {
	case len(s.Mirrors) > 0:
	case s.Hidden:
		text.WriteString("these credentials may not read the reports of the cluster's own mirrors\n")
	default:
		text.WriteString("no mirror has reported to this cluster; status takes the cluster that has the copies\n")
	}
	for _, m := range s.Mirrors {
		state := fmt.Sprintf("runs on %s, and reported %s ago", m.Holder, roughly(max(time.Since(m.Reported), 0)))
		if m.Stopped {
			state = "has STOPPED, and last reported at " + cli.Stamp(m.Reported)
		}
		fmt.Fprintf(&text, "%s %s\n  it follows %s from %s, and its lag is %s and %s\n", m.Name, state,
			cli.Plural(int64(m.Copies), "log"), m.Source, seconds(&m.LagSeconds),
			cli.Plural(int64(m.LagRecords), "record"))
		if !m.Stopped && m.LagSeconds > mirror.TolerableLag.Seconds() {
			fmt.Fprintf(&text, "  PROBLEM: that is more than %v; see docs/runbooks/mirror-behind.md\n",
				mirror.TolerableLag)
		}
		for _, problem := range m.Problems {
			fmt.Fprintf(&text, "  PROBLEM: %s\n", problem)
		}
	}
	if _, err := io.WriteString(w, text.String()); err != nil || len(s.Logs) == 0 {
		return err
	}
	rows := [][]string{{"LOG", "ROLE", "STATE", "LAG", "RECORDS BEHIND", "PROBLEM"}}
	for _, log := range s.Logs {
		role := log.Role
		if log.Deleted {
			role += cli.OrElse(role == "copy", " of a deleted log", ", and deleted in its home")
		}
		behind := cli.OrElse(log.LagSeconds == nil && log.LagRecords == 0, "-", fmt.Sprint(log.LagRecords))
		rows = append(rows,
			[]string{log.Name, role, string(log.State), seconds(log.LagSeconds), behind, cli.OrDash(log.Problem)})
	}
	return cli.PrintRows(w, rows)
}

func seconds(s *float64) string {
	if s == nil {
		return "-"
	}
	return roughly(time.Duration(*s * float64(time.Second)))
}

func roughly(d time.Duration) string {
	if d < time.Minute {
		return fmt.Sprintf("%.1fs", d.Seconds())
	}
	return d.Round(time.Second).String()
}

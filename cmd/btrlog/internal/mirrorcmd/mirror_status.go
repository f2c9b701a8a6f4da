package mirrorcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/integrations/mirror"
)

const statusLong = `Show the mirrors that write to this cluster, and the role, lag and problem of each log that
they have copied. It needs nothing from the logs' home.

The lag is the age of the newest state of the original that a copy is known to have. An idle
log has none. It grows while the source is silent, and while no mirror runs. A mirror reports
every five seconds, so a copy may be further behind by the age of that report.`

func (g *group) status() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:               "status [LOG...]",
		Short:             "Show how far the copies in this cluster are behind",
		Long:              statusLong,
		Example:           "  btrlog mirror status --nodes west-1:4460",
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	cli.JSONFlag(cmd, &asJSON, "the mirrors and the logs as one JSON object")
	cmd.RunE = g.conn.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, logs []string) error {
		status, err := mirror.ReadStatus(ctx, client, logs)
		if err != nil {
			return err
		}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), status)
		}
		return printStatus(cmd.OutOrStdout(), status)
	})
	return cmd
}

func printStatus(w io.Writer, s mirror.Status) error {
	var text strings.Builder
	if len(s.Mirrors) == 0 {
		text.WriteString("no mirror has reported to this cluster; status takes the cluster that has the copies\n")
	}
	for _, m := range s.Mirrors {
		state := fmt.Sprintf("runs on %s, and reported %s ago", m.Holder, roughly(max(time.Since(m.Reported), 0)))
		if m.Stopped {
			state = "has STOPPED, and last reported at " + cli.Stamp(m.Reported)
		}
		fmt.Fprintf(&text, "%s %s\n  it follows %s from %s, and its lag is %s\n",
			m.Name, state, cli.Plural(int64(m.Copies), "log"), m.Source, seconds(&m.LagSeconds))
	}
	if _, err := io.WriteString(w, text.String()); err != nil || len(s.Logs) == 0 {
		return err
	}
	rows := [][]string{{"LOG", "ROLE", "LAG", "PROBLEM"}}
	for _, log := range s.Logs {
		role := log.Role + cli.OrElse(log.Deleted, " of a deleted log", "")
		rows = append(rows, []string{log.Name, role, seconds(log.LagSeconds), cli.OrDash(log.Problem)})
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

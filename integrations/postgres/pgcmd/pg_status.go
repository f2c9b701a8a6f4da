//go:build !nopg

package pgcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

func pgStatus(o *pgOptions) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "status [DSN]",
		Short: "Show how far the log is behind, and what can be restored",
		Long: `Show which receiver is active, how far the log is behind the primary, what can be
restored, and which WAL is missing. Only backups made with 'btrlog pg backup' count as
restorable.

The command also works while the server is down. It succeeds whenever it can read the log.
For a health check, use 'btrlog pg doctor'.`,
		Example: `  btrlog pg status 'host=db1 user=btrlog'
  btrlog pg status --json | jq .primary.retained_bytes`,
	}
	source := o.source(cmd)
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.RunE = o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		status, err := postgres.ReadStatus(ctx, client, *source)
		if err != nil {
			return err
		}
		if status.Primary == nil && source.DSN == "" && !environmentNamesServer() {
			status.PrimaryError = "no server was named; pass a DSN or set PGHOST"
		}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), status)
		}
		return cli.Table(cmd.OutOrStdout(), func(w io.Writer) { printPGStatus(w, status) })
	})
	return cmd
}

func environmentNamesServer() bool {
	return slices.ContainsFunc([]string{"PGHOST", "PGPORT", "PGSERVICE", "PGUSER", "PGDATABASE"},
		func(name string) bool { return os.Getenv(name) != "" })
}

func printPGStatus(w io.Writer, s *postgres.Status) {
	row := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	seconds := func(s float64) string { return cli.Millis(int64(s * 1000)) }
	point := func(lsn postgres.LSN, at time.Time) string {
		return lsn.String() + cli.OrElse(at.IsZero(), "", " ("+cli.Stamp(at)+")")
	}
	if s.Primary != nil && s.Primary.Blocked != "" {
		row("BLOCKED", "%s", s.Primary.Blocked)
	}
	if s.Primary != nil && s.Primary.Unprotected != "" {
		row("UNPROTECTED", "%s", s.Primary.Unprotected)
	}
	if s.Seal != (postgres.Seal{}) {
		row("SEALED", "%v", s.Seal)
	}
	row("log", "%s", s.Log)
	row("belongs to", "%s", cli.OrElse(s.Identity.SystemID != 0, s.Identity.String(), "no server yet"))
	if r := s.Receiver; s.Role != btrlog.Writable {
		row("COPY", "the log is read-only here, and may be behind; its home is %s", cli.OrDash(s.Home))
		row("end", "%s on timeline %d", point(s.End, s.EndTime), s.Timeline)
	} else if r == nil {
		row("receiver", "none yet; start 'btrlog pg run'")
	} else {
		row("receiver", "%s: %s, epoch %d, last heard %s ago",
			cli.OrElse(r.Active, "active", "SILENT"), cli.OrDash(r.Opener), r.Epoch, seconds(r.SilentSeconds))
		row("end", "%s on timeline %d", point(s.End, s.EndTime), s.Timeline)
	}
	if p := s.Primary; p == nil {
		row("primary", "unknown: %s", s.PrimaryError)
	} else {
		row("primary", "%s, at %v on timeline %d", p.Address, p.Flushed, p.Timeline)
		if p.Diverged != "" {
			row("DIVERGED", "%s", p.Diverged)
		} else {
			row("behind", "%s, %s", cli.HumanBytes(p.BehindBytes), seconds(p.BehindSeconds))
		}
		row("sync state", "%s; synchronous_standby_names %s the receiver",
			p.SyncState, cli.OrElse(p.Required, "requires", "does NOT require"))
		row("slot", "%s, retains %s", p.SlotState, cli.HumanBytes(p.RetainedBytes))
	}
	for _, span := range s.Stored {
		row("stored", "%v", span)
	}
	for _, span := range s.Missing {
		row("missing", "%v", span)
	}
	if after := cmp.Or(s.Cut, s.Moved); after != "" {
		row("missing", "everything after the end: %s", after)
	} else if len(s.Missing) == 0 {
		row("missing", "nothing")
	}
	for _, span := range s.Abandoned {
		row("abandoned", "%v", span)
	}
	row("backups", "%d", s.Backups)
	if v := s.Verifications.Latest; !v.Time.IsZero() {
		row("verified", "%s, at %s", cli.OrElse(v.Failed == "", "passed", "FAILED"), cli.Stamp(v.Time))
	}
	if s.Cold != "" {
		row("unreadable", "backups or WAL in the cold storage class %s", s.Cold)
	}
	for _, r := range s.Restorable {
		row("restorable", "%s to %s", point(r.Start, r.StartTime), point(r.End, r.EndTime))
	}
	if len(s.Restorable) == 0 {
		row("restorable", "nothing, unless another tool has a base backup")
	}
}

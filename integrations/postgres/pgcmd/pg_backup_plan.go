//go:build !nopg

package pgcmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

// plannedBackup is what 'pg backup --dry-run --json' prints.
type plannedBackup struct {
	Server      string       `json:"server"`
	Parent      string       `json:"parent,omitempty"`
	WouldDelete []string     `json:"would_delete"`
	Leftovers   int          `json:"leftovers"`
	TrimBefore  postgres.LSN `json:"trim_before,omitzero"`
	Holds       []string     `json:"holds,omitempty"`
}

// planPGBackup is the dry run of a backup and its cleanup.
func planPGBackup(
	ctx context.Context, out io.Writer, client *btrlog.Client, config postgres.BackupConfig, r postgres.Retention,
	asJSON bool,
) error {
	plan, err := postgres.PlanBackup(ctx, client, config, r)
	if err != nil {
		return err
	}
	if asJSON {
		planned := plannedBackup{
			Server:      plan.Server,
			Parent:      plan.Parent,
			WouldDelete: backupIDs(plan.Deleted),
			Leftovers:   plan.Leftovers,
			TrimBefore:  plan.TrimBefore,
		}
		for _, hold := range plan.Holds {
			planned.Holds = append(planned.Holds, hold.Name)
		}
		return cli.PrintJSON(out, planned)
	}

	var text strings.Builder
	if plan.Parent == "" {
		fmt.Fprintf(&text, "would take a full backup of %s\n", plan.Server)
	} else {
		fmt.Fprintf(&text, "would take an incremental backup of %s on %s\n", plan.Server, plan.Parent)
	}
	for _, b := range plan.Deleted {
		fmt.Fprintf(&text, "would delete backup %s\n", b.ID)
	}
	if plan.Leftovers > 0 {
		leftovers := cli.Plural(int64(plan.Leftovers), "discarded backup")
		fmt.Fprintf(&text, "would delete whatever is left of %s\n", leftovers)
	}
	if plan.TrimBefore != 0 {
		fmt.Fprintf(&text, "would trim the WAL before %v\n", plan.TrimBefore)
		for _, hold := range plan.Holds {
			fmt.Fprintf(&text, "the hold %q keeps the log from record %d on\n", hold.Name, hold.From)
		}
		text.WriteString("up to 16 MiB of that may stay, and more if it is not archived yet or if a running " +
			"backup needs it\n")
	}
	text.WriteString("nothing was changed\n")
	_, err = io.WriteString(out, text.String())
	return err
}

package logcmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

// protectHold is the name of the hold that 'log protect' sets.
const protectHold = cli.ProtectHold

const protectLong = `Keep a log from being deleted, by any command or program. Trims and retention go on as usual.
To keep records too, see 'btrlog log hold'. The name of a set, or of any of its parts, stands
for them all.

The protection is a hold named ` + protectHold + `, which keeps no record. Like any hold, it needs
the right trim, a mirror copies it, and 'btrlog log delete --despite holds' overrules it.`

func logProtect(c *cli.Connection) *cobra.Command {
	var remove bool
	cmd := &cobra.Command{
		Use:   "protect NAME",
		Short: "Keep a log from being deleted",
		Long:  protectLong,
		Example: `  btrlog log protect orders
  btrlog log protect --remove orders`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().BoolVar(&remove, "remove", false, "end the protection")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		_, b, err := cli.WholeFor(ctx, client, "protect", args[0])
		if err != nil {
			return err
		}
		// To move or release a reader's hold would expose its records.
		isReaders := func(h btrlog.Hold) bool { return h.Name == protectHold && h.From != btrlog.BeyondEnd }
		for _, log := range b.Logs {
			if slices.ContainsFunc(log.Holds, isReaders) {
				return cli.Hint(fmt.Errorf("log %s has a hold named %s that keeps records, so nothing was changed",
					log.Name, protectHold), "that hold protects the log too; see 'btrlog log release'")
			}
		}

		change, result := client.SetHold, "is protected from deletion"
		if remove {
			change, result = client.ReleaseHold, "is not protected"
		}
		err = changeEach(ctx, client, b.Logs, func(log btrlog.LogInfo) error {
			return change(ctx, log.Name, btrlog.Hold{Name: protectHold, From: btrlog.BeyondEnd, Log: log.ID})
		})
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s %s\n", cli.WithParts(b.Logs), result)
		return err
	})
	return cmd
}

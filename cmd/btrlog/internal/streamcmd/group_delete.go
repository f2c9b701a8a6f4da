//go:build !nostreams

package streamcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/integrations/streams/order"
)

func groupDelete(c *cli.Connection) *cobra.Command {
	var sure, dryRun bool
	cmd := &cobra.Command{
		Use:   "delete GROUP",
		Short: "Delete a group's order, and keep its logs",
		Long: `Delete a group's order for good, and release its holds. Its logs stay. If the command fails
or is killed, run it again. It then releases the holds that deleted groups have left.`,
		Example: "  btrlog group delete --yes shop",
		Args:    cli.OneArg("the group's name"),
	}
	cmd.Flags().BoolVar(&sure, "yes", false, "confirm the deletion; required")
	cli.DryRunFlag(cmd, &dryRun)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		name, out := args[0], cmd.OutOrStdout()
		if !sure && !dryRun {
			return cli.Usagef("group %q was not deleted: this cannot be undone; to confirm, add --yes", name)
		}
		g, err := order.Open(ctx, client, name)
		switch {
		case errors.Is(err, btrlog.ErrDeleted):
			return releaseLeftovers(ctx, out, client, dryRun, err)
		case err != nil:
			return err
		case dryRun:
			return forecastDeletion(ctx, out, g, name)
		}
		if err := g.Delete(ctx); err != nil {
			return err
		}
		_, err = fmt.Fprintf(out, "deleted group %s\n", name)
		return err
	})
	return cmd
}

func forecastDeletion(ctx context.Context, w io.Writer, g *order.Group, name string) error {
	members, err := g.PlanDelete(ctx)
	if err != nil {
		return err
	}
	if len(members) == 0 {
		return cli.Forecast(w, "delete group %s, which has no members", name)
	}
	var names []string
	for _, m := range members {
		names = append(names, m.Name)
	}
	return cli.Forecast(w, "delete the order of group %s, and release its holds on %s", name, strings.Join(names, ", "))
}

// releaseLeftovers finishes an earlier deletion. It returns notFound if that had left nothing.
func releaseLeftovers(ctx context.Context, w io.Writer, client *btrlog.Client, dryRun bool, notFound error) error {
	logs, err := order.ReleaseLeftovers(ctx, client, dryRun)
	switch {
	case err != nil:
		return err
	case len(logs) == 0:
		return notFound
	case dryRun:
		return cli.Forecast(w, "release the holds of deleted groups on %s", strings.Join(logs, ", "))
	}
	_, err = fmt.Fprintf(w, "released the holds of deleted groups on %s\n", strings.Join(logs, ", "))
	return err
}

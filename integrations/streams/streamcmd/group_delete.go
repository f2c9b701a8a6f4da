//go:build !nostreams

package streamcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/internal/cli"
)

func groupDelete(c *cli.Connection) *cobra.Command {
	var sure, dryRun bool
	cmd := &cobra.Command{
		Use:         "delete GROUP",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Delete a group's order, and keep its logs",
		Long: `Delete a group's order for good, and release its holds. Its logs stay. If the command fails
or is killed, run it again. It then releases the holds that deleted groups have left.`,
		Example: "  btrlog group delete --yes shop",
		Args:    cli.OneArg("the group's name"),
	}
	cmd.Flags().BoolVar(&sure, "yes", false, "confirm the deletion; required")
	cli.ForecastFlags(cmd, &dryRun)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		name := args[0]
		if !sure && !dryRun {
			return cli.Usagef("group %q was not deleted: this cannot be undone; to confirm, add --yes", name)
		}
		g, err := order.Open(ctx, client.AcceptingLag(), name)
		switch {
		case errors.Is(err, btrlog.ErrDeleted):
			return releaseLeftovers(ctx, cmd, client, name, dryRun, err)
		case err != nil:
			return err
		case dryRun:
			return forecastDeletion(ctx, cmd, g, name)
		}
		if err := g.Delete(ctx); err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "deleted group %s\n", name)
		return err
	})
	return cmd
}

func forecastDeletion(ctx context.Context, cmd *cobra.Command, g *order.Group, name string) error {
	members, err := g.PlanDelete(ctx)
	if err != nil {
		return err
	}

	step := cli.Step{Action: "delete", Name: name}
	if len(members) == 0 {
		return cli.Forecast(cmd, step, "delete group %s, which has no members", name)
	}
	for _, m := range members {
		step.Affects = append(step.Affects, m.Name)
	}
	return cli.Forecast(cmd, step, "delete the order of group %s, and release its holds on %s", name,
		strings.Join(step.Affects, ", "))
}

// releaseLeftovers finishes an earlier deletion. It returns notFound if that had left nothing.
func releaseLeftovers(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, name string, dryRun bool, notFound error,
) error {
	logs, err := order.ReleaseLeftovers(ctx, client, dryRun)
	switch {
	case err != nil:
		return err
	case len(logs) == 0:
		return notFound
	case dryRun:
		step := cli.Step{Action: "release", Name: name, Affects: logs}
		return cli.Forecast(cmd, step, "release the holds of deleted groups on %s", strings.Join(logs, ", "))
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "released the holds of deleted groups on %s\n", strings.Join(logs, ", "))
	return err
}

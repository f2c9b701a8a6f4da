package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
)

const nameLong = `Show the cluster's name and id, or give it a name. Mirrors and their commands then call the
cluster so, also when it is lost, and 'btrlog mirror promote --from' accepts the name. A mirror
reads the names when it starts. Only ids decide which cluster is which.

A name is a small letter, and then up to 39 small letters, digits and hyphens. Setting it needs
the right admin.`

func clusterName(c *cli.Connection) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "name [NAME]",
		Short:   "Show or set the cluster's name",
		Long:    nameLong,
		Example: "  btrlog cluster name east",
		Args:    cli.AtMostOne("the name"),
	}
	cli.JSONFlag(cmd, &asJSON, "the name and the id as one JSON object")
	run := c.WithCatalog(func(ctx context.Context, cmd *cobra.Command, _ *btrlog.Client, cat *meta.Catalog) error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		if err := checkNoSubcommand(ctx, cmd, cat); err != nil {
			return err
		}
		n, err := nameCluster(ctx, cat, cmd.Flags().Arg(0))
		if err != nil {
			return err
		}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), n)
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "the cluster %s %s\n", n.ID,
			cli.OrElse(n.Name == "", "has no name", "is named "+n.Name))
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for _, name := range args {
			if err := meta.CheckClusterName(name); err != nil {
				return cli.Usagef("%q: %w", name, err)
			}
		}
		return run(cmd, args)
	}
	return cmd
}

// checkNoSubcommand keeps 'cluster name show' from renaming the cluster.
func checkNoSubcommand(ctx context.Context, cmd *cobra.Command, cat *meta.Catalog) error {
	if !cli.LooksLikeSubcommand(cmd, 0, "clear", "unset") {
		return nil
	}
	word := cmd.Flags().Arg(0)
	if present, err := cat.ClusterName(ctx); err != nil || present == word {
		return err
	}
	return cli.NoSuchSubcommand(cmd, word, "cluster")
}

// named is what 'cluster name' prints.
type named struct {
	Name string `json:"name"`
	ID   string `json:"id"`
}

// nameCluster only reads the name if the given one is empty.
func nameCluster(ctx context.Context, cat *meta.Catalog, name string) (named, error) {
	record, err := cat.LoadCluster(ctx)
	if err != nil {
		return named{}, err
	}
	n := named{Name: name, ID: fmt.Sprintf("%016x", uint64(record.ID))}
	if name != "" {
		return n, cat.SetClusterName(ctx, name)
	}
	n.Name, err = cat.ClusterName(ctx)
	return n, err
}

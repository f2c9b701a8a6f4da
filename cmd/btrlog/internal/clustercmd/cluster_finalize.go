package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
)

const finalizeLong = `Finalize an upgrade by allowing nodes and clients to write the new release's formats.

Until you run this command, nodes and clients write only formats that the previous release
can read. You can therefore upgrade or roll back one process at a time. Finalizing cannot
be undone. Afterwards, nodes and clients that do not support the new formats refuse to
start.

The command queries every node that is not retired. If a node runs an older release or
does not reply, the command names that node and changes nothing. The command cannot check
clients, so first upgrade all programs that embed the client, and reissue the credentials
that 'btrlog cluster status' names. If the release has no new formats, the command does
nothing. It is safe to repeat.`

func clusterFinalize(c *cli.Connection) *cobra.Command {
	var skip, asJSON bool
	cmd := &cobra.Command{
		Use:         "finalize",
		Annotations: cli.Traits(cli.Final),
		Short:       "Finalize an upgrade and permanently enable the new formats",
		Long:        finalizeLong,
		Example: `  btrlog cluster status      # all nodes run the new release
  btrlog cluster finalize`,
		Args: cli.NoArgs,
	}
	cmd.Flags().BoolVar(&skip, "skip-silent", false,
		"skip nodes that do not reply; upgrade them before you restart them")
	cli.JSONFlag(cmd, &asJSON, "the format level, before and after, as one JSON object")
	cmd.RunE = c.WithCatalog(func(
		ctx context.Context, cmd *cobra.Command, client *btrlog.Client, cat *meta.Catalog,
	) error {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		res, err := finalize(ctx, &c.Login, client, cat, min(c.Timeout, cli.ReplyTimeout), skip)
		if err != nil {
			return err
		}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), res)
		}
		return res.print(cmd.OutOrStdout())
	})
	return cmd
}

// finalized is what 'cluster finalize' prints.
type finalized struct {
	Before  release.Level `json:"format_level_before"`
	Level   release.Level `json:"format_level"`
	Version string        `json:"version"` // release of this program
	// Refused has the clients that have needed the right "mirror" without having it.
	Refused []string `json:"lacking_mirror,omitempty"`
}

func (f *finalized) print(w io.Writer) error {
	text := fmt.Sprintf("the cluster is at format level %d, the newest that btrlog %s knows; nothing to do\n",
		f.Level, f.Version)
	if f.Before != f.Level {
		text = fmt.Sprintf("the cluster is now at format level %d; it was at %d, and cannot go back\n",
			f.Level, f.Before)
	}
	for _, subject := range f.Refused {
		text += fmt.Sprintf("client %q lacks the right mirror; if it is a mirror or an exporter, "+
			"reissue its credential with that right\n", subject)
	}
	_, err := io.WriteString(w, text)
	return err
}

// finalize raises the cluster's level to the newest that this program knows, if all nodes know it.
func finalize(
	ctx context.Context, l *cli.Login, client *btrlog.Client, cat *meta.Catalog, limit time.Duration, skip bool,
) (*finalized, error) {
	cluster, err := cat.LoadCluster(ctx)
	if err != nil {
		return nil, err
	}
	res := &finalized{Before: cluster.Level, Level: cluster.Level, Version: release.Version}
	if cluster.Level >= release.Newest {
		return res, nil
	}
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	rep := &admin.Report{}
	if err := rep.Ask(ctx, l, nodes, limit); err != nil {
		return nil, err
	}
	if err := allKnow(rep, release.Newest, skip); err != nil {
		return nil, err
	}
	if cluster, err = cat.RaiseLevel(ctx, release.Newest); err != nil {
		return nil, err
	}
	res.Level, res.Refused = cluster.Level, slices.Sorted(maps.Keys(rep.LackingMirror()))
	for !allEnforce(rep, res.Level) {
		if err := cmp.Or(retry.Sleep(ctx, levelPoll), rep.Ask(ctx, l, nodes, limit)); err != nil {
			return nil, cli.Hint(fmt.Errorf("the cluster is at format level %d, but not all nodes have noticed it: %w",
				res.Level, err), "check their access to the object store with 'btrlog cluster status'")
		}
	}
	return res, nil
}

const levelPoll = 250 * time.Millisecond

// allEnforce reports whether the nodes that check credentials refuse what a level forbids.
func allEnforce(rep *admin.Report, l release.Level) bool {
	return !slices.ContainsFunc(rep.Nodes, func(n *admin.NodeReport) bool {
		return n.Answers && n.Auth == node.AuthRequired && n.ClusterLevel() < l
	})
}

// allKnow returns an error that names the nodes that do not support level l or did not reply.
func allKnow(rep *admin.Report, l release.Level, skipSilent bool) error {
	var old, silent []string
	for _, n := range rep.Nodes {
		switch {
		case n.State == string(meta.Retired):
		case !n.Answers:
			silent = append(silent, n.Name)
		case n.NewestLevel < l:
			old = append(old, fmt.Sprintf("%s (%s)", n.Name, n.Version))
		}
	}
	switch {
	case len(old) > 0:
		err := fmt.Errorf("nothing was changed; too old for format level %d: %s", l, strings.Join(old, ", "))
		return cli.Hint(err, "upgrade them first")
	case len(silent) > 0 && !skipSilent:
		return cli.Hint(fmt.Errorf("nothing was changed; no answer from %s", strings.Join(silent, ", ")),
			"start them, or retire them; --skip-silent continues without them")
	}
	return nil
}

package archivecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/collect"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
)

// gcSettled is the age at which an object is assumed to appear in every listing. The age is
// measured with this machine's clock. If that clock is wrong and listings lag, a reader may miss a
// record until it lists the archive again. No data is lost.
const gcSettled = time.Hour

const archiveGCLong = `Show the archived objects that are no longer needed, with the reason for each. With --yes,
delete them. You rarely need this command, because the nodes collect each log's garbage
every ten minutes.

An object is garbage if its log is deleted, or if all its records are below the log's trim
point. A pack is an object that holds short ranges of many logs. A pack is garbage if none
of its records is needed. It is also garbage if every record still needed has a copy in
another pack that is at least an hour old. Such copies arise after a merge, or when two
nodes archived the same records. The command reads those copies before it counts a pack as
garbage, even without --yes.

The objects beside a deleted log are garbage too, such as its base backups. Its proofs stay,
and so do a mount's checkpoints if a fork may share them.

A trim or a log deletion is recorded in the metadata before any object is deleted. If a
node later writes a deleted object again, readers ignore it, and a later run of this
command deletes it.

The command keeps objects that belong to an unknown log, because a client may be creating
that log. The command never moves a trim point. Only the nodes apply retention.

On a secure cluster, --yes needs --store, because the nodes let no client delete archived
objects.`

// garbageReport holds the totals of 'archive gc'.
type garbageReport struct {
	Objects int64    `json:"objects"`
	Bytes   int64    `json:"bytes"`
	Deleted bool     `json:"deleted"`
	Unknown []string `json:"unknown_logs"`
	// Spared says why some objects of deleted logs stay.
	Spared []string `json:"spared,omitempty"`
}

func archiveGC(c *cli.Connection) *cobra.Command {
	var asJSON, sure, dryRun bool
	cmd := &cobra.Command{
		Use:         "gc",
		Annotations: cli.Traits(cli.Final),
		Short:       "Show or delete archived objects that are no longer needed",
		Long:        archiveGCLong,
		Example: `  btrlog archive gc                 # dry run
  btrlog archive gc --yes
  btrlog archive gc --json | jq -r 'select(.key) | .key'`,
		Args: cli.NoArgs,
	}
	cmd.Flags().BoolVar(&sure, "yes", false, "delete the objects instead of only listing them")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only list the objects, even with --yes")
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per object, then one with the totals")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		sure = sure && !dryRun
		if sure && c.Files != nil && !cli.UsesStore(cmd) {
			return cli.Usagef(
				"--yes needs --store: the nodes of a secure cluster let no client delete archived objects")
		}
		return gc(ctx, cmd, c, client, asJSON, sure)
	})
	return cmd
}

func gc(ctx context.Context, cmd *cobra.Command, c *cli.Connection, client *btrlog.Client, asJSON, sure bool) error {
	a, err := openArchive(client)
	if err != nil {
		return err
	}
	catalog, err := cli.OpenCatalog(client)
	if err != nil {
		return err
	}
	work, stop := archiveWork(ctx, c)
	defer stop()
	out := timelimit.Writer(work, cmd.OutOrStdout())
	sum := garbageReport{Deleted: sure, Unknown: []string{}}
	list := cli.NewListing(out, "BYTES", "WHY", "LOG", "OBJECT")
	search := collect.Search{Old: time.Now().Add(-gcSettled), Parallel: parallelGC}
	if sure {
		search.Visit = func(g archive.Garbage) error { return a.Remove(work, g) }
	}
	search.Report = func(g archive.Garbage) error {
		sum.Objects++
		sum.Bytes += g.Size
		log := "-"
		if g.Log != 0 {
			log = g.Log.String()
		}
		if asJSON {
			return cli.PrintJSON(out, struct {
				Key   string `json:"key"`
				Bytes int64  `json:"bytes"`
				Log   string `json:"log_id,omitempty"`
				Why   string `json:"why"`
			}{g.Key, g.Size, cli.OrElse(g.Log != 0, log, ""), string(g.Why)})
		}
		return list.Add(cli.HumanBytes(g.Size), string(g.Why), log, g.Key)
	}
	unknown, err := collect.Garbage(work, catalog, a, search)
	if unusable := err; err == nil || meta.Unusable(err) {
		store, _ := client.ObjectStore()
		sum.Spared, err = sweepFolders(work, store, catalog, sure, search.Report)
		err = cmp.Or(err, unusable)
	}
	err = whyEnded(work, err)
	for _, id := range unknown {
		sum.Unknown = append(sum.Unknown, id.String())
	}
	if asJSON {
		if perr := cli.PrintJSON(out, sum); perr != nil {
			return errors.Join(err, perr)
		}
		return err
	}
	if perr := list.Flush(); perr != nil {
		return errors.Join(err, perr)
	}
	if err != nil {
		return fmt.Errorf("%s, %s, %s: %w",
			cli.Plural(sum.Objects, "object"), cli.HumanBytes(sum.Bytes), cli.OrElse(sure, "deleted", "found"), err)
	}
	for _, note := range sum.Spared {
		if _, err := fmt.Fprintln(out, cli.Printable(note)); err != nil {
			return err
		}
	}
	switch {
	case sum.Objects == 0:
		_, err = fmt.Fprintln(out, "nothing to delete")
	case sure:
		_, err = fmt.Fprintf(out, "deleted %s, %s\n", cli.Plural(sum.Objects, "object"), cli.HumanBytes(sum.Bytes))
	default:
		_, err = fmt.Fprintf(out, "%s, %s, would be deleted; --yes%s deletes them\n",
			cli.Plural(sum.Objects, "object"), cli.HumanBytes(sum.Bytes),
			cli.OrElse(c.Files != nil && !cli.UsesStore(cmd), " with --store", ""))
	}
	return err
}

package logcmd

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
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/protocol"
)

const recoverLong = `Recover a log that cannot be opened because nodes or disks are gone, and move it to
running nodes. Nodes with a new disk are adopted automatically. Use --node to replace
other nodes.

Without --accept-loss, the command works like 'btrlog log replace' and never loses data.
It fails if too few of the log's disks remain, or if a committed record cannot be found.
Before you accept a loss, make every effort to restore a disk. One more node with its
original disk can be enough.

With --accept-loss, the log continues without the lost records. Use --gone to name the
nodes that are permanently lost, including nodes that now have a new disk. All other nodes
must reply. The command first tries to open the log without loss. If that fails, it waits
until the nodes stop reporting progress (--wait). It then rebuilds the log from the
remaining nodes and the archive.

A node may have archived objects just before it failed, and the store may not list them
yet. The command therefore keeps listing the archive for a while before it declares any
record lost. Set this time with --listing-lag. The default is five minutes, or no wait if
the store is a directory. The command prints why it is waiting.

The affected ranges are printed and recorded in the log's metadata:

  lost       committed records that are neither on a node nor in the archive
  skipped    10^12 LSNs after the last record found; some may have been
             acknowledged, so they are never assigned again

Readers get an error for these ranges and can still read all other records. Accepting a
loss cannot be undone, even if a node named in --gone returns. Before you accept a loss,
stop the log's previous writer. If that writer can still reach the --gone nodes, it keeps
appending there, and those records are lost.`

// recoverFlags holds the flags of 'log recover'.
type recoverFlags struct {
	accept bool
	gone   []string
	pairs  []string
	wait   time.Duration
	json   bool
	dryRun bool
}

func logRecover(c *cli.Connection) *cobra.Command {
	var o recoverFlags
	cmd := &cobra.Command{
		Use:         "recover NAME",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Recover a log that has lost nodes, optionally accepting data loss",
		Long:        recoverLong,
		Example: `  btrlog log recover orders                                       # adopts new disks, loses nothing
  btrlog log recover --accept-loss --gone n2,n3 orders            # n2 and n3 have new disks
  btrlog log recover --accept-loss --gone n2,n3 --node n2=n4 --node n3=n5 orders`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	f := cmd.Flags()
	f.BoolVar(&o.accept, "accept-loss", false, "continue without the records that are lost")
	f.StringSliceVar(&o.gone, "gone", nil, "names of the permanently lost nodes; requires --accept-loss")
	f.StringSliceVar(&o.pairs, "node", nil, "OLD=NEW: replace node OLD with node NEW; repeatable")
	f.DurationVar(&o.wait, "wait", 0, "declare missing records lost if no node makes progress for this long; requires "+
		"--accept-loss (default: a third of --timeout)")
	f.DurationVar(&c.Lag, "listing-lag", 0, "maximum delay before a new object appears in listings; "+
		"the command waits this long before declaring records lost; requires --accept-loss (default: 5m, "+
		"or none if the store is a directory)")
	cli.DryRunFlag(cmd, &o.dryRun)
	cli.JSONFlag(cmd, &o.json, "the result as one JSON object")
	var swap map[string]string
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return o.run(ctx, cmd, c, client, args[0], swap)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		switch { // validate before connecting
		case !o.accept && (len(o.gone) > 0 || cmd.Flags().Changed("wait") || cmd.Flags().Changed("listing-lag")):
			return cli.Usagef("--gone, --wait and --listing-lag need --accept-loss: without it no record is given up")
		case cmd.Flags().Changed("listing-lag") && c.Lag <= 0:
			return cli.Usagef("--listing-lag is %v; it must be above 0", c.Lag)
		case cmd.Flags().Changed("wait") && o.wait <= 0:
			return cli.Usagef("--wait is %v; it must be above 0", o.wait)
		}
		if twice := cli.Repeated(o.gone); twice != "" {
			return cli.Usagef("--gone names %s twice", twice)
		}
		if len(o.pairs) > 0 {
			if swap, err = cli.SwapOf("--node", o.pairs); err != nil {
				return cli.AsUsage(err)
			}
		}
		return run(cmd, args)
	}
	return cmd
}

func (o *recoverFlags) run(
	ctx context.Context, cmd *cobra.Command, c *cli.Connection, client *btrlog.Client, name string,
	swap map[string]string,
) error {
	info, err := client.Info(ctx, name)
	if err != nil {
		return err
	}
	if len(info.Nodes) == 0 {
		return cli.Hint(
			fmt.Errorf("log %q was never opened, so there is nothing to recover", name),
			"its first writer will choose from the available nodes",
		)
	}
	options := btrlog.WriterOptions{Replace: map[string]string{}, NoAppends: true, Log: info.ID}
	for _, n := range info.Nodes {
		if n.Replaced {
			options.Replace[n.Name] = n.Name
		}
	}
	for from, to := range swap {
		options.Replace[from] = to
	}
	if o.accept {
		for _, gone := range o.gone {
			if options.Replace[gone] == "" && slices.ContainsFunc(info.Nodes, func(n btrlog.NodeInfo) bool {
				return n.Name == gone
			}) {
				return cli.Usagef("node %s is listed in --gone but has no replacement: start it on a new, "+
					"empty directory, or give another with --node %s=OTHER", gone, gone)
			}
		}
		// The consent applies only to the current epoch. It expires if another writer opens the
		// log.
		options.AcceptLoss = &btrlog.AcceptLoss{Log: info.ID, Epoch: info.Epoch, Gone: o.gone, Wait: o.wait,
			Waiting: waitNotice(cmd.ErrOrStderr(), time.Now)}
		// --timeout covers the wait for the nodes. The listing lag is added to it.
		var done context.CancelFunc
		ctx, done = timelimit.Transfer(ctx, c.Timeout+client.ListingLag())
		defer done()
	}
	if o.dryRun {
		return o.forecast(ctx, cmd.OutOrStdout(), client, info, options)
	}
	w, err := client.OpenWriter(ctx, name, options)
	if err != nil {
		return o.explain(name, err)
	}
	// The open has already recorded the result. A failed Close loses nothing, because the next open
	// recovers the tail.
	closing, done := context.WithTimeout(context.Background(), c.Timeout)
	_ = w.Close(closing)
	done()
	return o.print(cmd.OutOrStdout(), w.Info(), admin.HoldsOfLoss(info, w.Info().Lost))
}

// noticeEvery is the minimum interval between two "waiting" lines.
const noticeEvery = 15 * time.Second

// waitNotice prints what a recovery is waiting for, if that takes more than a few seconds.
func waitNotice(w io.Writer, now func() time.Time) func(what string) {
	next := now().Add(2 * time.Second)
	return func(what string) {
		if t := now(); !t.Before(next) {
			next = t.Add(noticeEvery)
			fmt.Fprintf(w, "waiting: %s\n", what) // a closed terminal is no reason to stop
		}
	}
}

// explain adds advice to a failed recovery.
func (o *recoverFlags) explain(name string, err error) error {
	var e *btrlog.Error
	if !errors.As(err, &e) || !errors.Is(err, btrlog.ErrUnavailable) ||
		len(e.Missing) == 0 && !errors.Is(err, protocol.ErrCommittedAbsent) {
		return err
	}
	hint := "start the nodes that do not answer"
	if len(e.Replaced) > 0 {
		hint = "bring back the original disks of " + strings.Join(e.Replaced, ", ")
	}
	if !o.accept {
		gone := ""
		if len(e.Missing) > 0 {
			gone = " --gone " + strings.Join(e.Missing, ",")
		}
		hint += fmt.Sprintf("; only if their disks are gone for good, and as a last resort, "+
			"'btrlog log recover --accept-loss%s %s' continues without the lost records, see its --help", gone, name)
	} else {
		hint += "; nodes that will never answer must be named with --gone"
	}
	return cli.Hint(err, hint)
}

// recovered is what --json prints.
type recovered struct {
	Log   string       `json:"log"`
	Epoch btrlog.Epoch `json:"epoch"`
	Nodes []member     `json:"nodes"`
	// Tail is the last used LSN, which may be a skipped one. Next is the next LSN to be assigned.
	Tail btrlog.LSN   `json:"tail"`
	Next btrlog.LSN   `json:"next"`
	Lost []admin.Lost `json:"lost"`
	// Copied counts the records that were written to nodes that lacked them.
	Copied int             `json:"copied"`
	Holds  admin.LostHolds `json:"holds,omitempty"`
}

func (o *recoverFlags) print(out io.Writer, now btrlog.WriterInfo, holds admin.LostHolds) error {
	res := recovered{
		Log:    now.Log,
		Epoch:  now.Epoch,
		Nodes:  membersOf(now.Nodes),
		Tail:   now.Recovered,
		Next:   now.Next,
		Lost:   admin.LostOf(now.Lost),
		Copied: now.Copied,
		Holds:  holds,
	}
	if o.json {
		return cli.PrintJSON(out, res)
	}
	if _, err := fmt.Fprintf(out, "log %s is on %s since epoch %d; %s copied, the next LSN is %d\n",
		res.Log, memberNames(res.Nodes, ", "), res.Epoch,
		cli.Plural(int64(res.Copied), "record"), res.Next); err != nil {
		return err
	}
	if len(res.Lost) == 0 {
		_, err := fmt.Fprintln(out, "nothing is lost")
		return err
	}
	for _, l := range res.Lost {
		if _, err := fmt.Fprintln(out, l); err != nil {
			return err
		}
	}
	if len(holds) > 0 {
		_, err := fmt.Fprintln(out, holds)
		return err
	}
	return nil
}

package clustercmd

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
	"github.com/btrlog/btrlog/cmd/btrlog/internal/restoreplan"
	"github.com/btrlog/btrlog/internal/base/inorder"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
)

const restoreLong = `Move every log off the nodes whose disks are gone for good, and continue it with the
records that the bucket and the remaining nodes have. This is 'btrlog log recover
--accept-loss' for all logs, with one wait instead of one for each log.

First stop all writers and the nodes in --gone, and start the new nodes. A lost node that
runs again with an empty directory keeps its place. Any other is replaced by the node that
--node names, or else by a running node, in the same zone if there is one.

Before it changes anything, the command waits until the store's listings must show the last
objects of the lost nodes; see --listing-lag. It then prints what each log has lost. A log
that can be opened without a loss loses nothing. Accepting a loss cannot be undone.

If a mirror copies these logs to a second region, the copies likely have records that the
bucket lacks. --copies names that cluster, and the plan then says which copies have more. Such
a log is not restored. To keep its records, promote the copy; see 'btrlog mirror promote'.

If the command fails or is killed, run it again. It leaves the logs alone that are already
restored. With --dry-run, it only prints the plan, and how far each log is archived.`

const (
	// restoresAtOnce is high because a restore mostly waits for nodes that do not answer.
	restoresAtOnce = 64
	// restoreAttempts allows for a standby or the healer, whose opens void the consent to a loss.
	restoreAttempts = 3
	progressEvery   = 15 * time.Second
)

// restorer is one run of 'cluster restore'.
type restorer struct {
	c        *cli.Connection
	gone     []string
	pairs    []string
	accept   bool
	dryRun   bool
	asJSON   bool
	copiesIn string

	copies  *btrlog.Client // nil without --copies
	client  *btrlog.Client
	planner *restoreplan.Planner
}

// restored is what --json prints for each log that has, or had, a node to replace.
type restored struct {
	Log     string            `json:"log"`
	Kind    string            `json:"kind,omitempty"`
	Label   string            `json:"label,omitempty"`
	Replace map[string]string `json:"replace,omitempty"` // empty if an earlier run has done it
	// Archived is the last record before the first gap in the bucket. Only a dry run has it.
	Archived *btrlog.LSN `json:"archived_through,omitempty"`
	// Copied is the last record of a copy that has more than the bucket. Only a dry run has it.
	Copied btrlog.LSN      `json:"copied_through,omitempty"`
	Lost   []admin.Lost    `json:"lost"`
	Holds  admin.LostHolds `json:"holds,omitempty"`
	// Missing names the logs that belong with this one, and that the bucket lacks.
	Missing []string `json:"missing,omitempty"`
	Error   string   `json:"error,omitempty"`
}

func clusterRestore(c *cli.Connection) *cobra.Command {
	r := restorer{c: c}
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Continue all logs after their disks are lost, accepting data loss",
		Long:  restoreLong,
		Example: `  btrlog cluster restore --gone n1,n2,n3 --dry-run
  btrlog cluster restore --gone n1,n2,n3 --accept-loss`,
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	f.StringSliceVar(&r.gone, "gone", nil, "names of the nodes whose disks are permanently lost; required")
	f.StringSliceVar(&r.pairs, "node", nil, "OLD=NEW: replace node OLD with node NEW; repeatable")
	f.BoolVar(&r.accept, "accept-loss", false, "continue without the records that are lost")
	f.BoolVar(&r.dryRun, "dry-run", false, "print the plan, and change nothing")
	f.DurationVar(&c.Lag, "listing-lag", 0,
		"maximum delay before a new object appears in listings (default: 5m, or none if the store is a directory)")
	f.StringVar(&r.copiesIn, "copies", "", "`context` of the cluster to which a mirror copies these logs")
	cli.RefuseZero(f, "gone", "node", "listing-lag", "copies")
	cli.JSONFlag(cmd, &r.asJSON, "one line of JSON per log")
	var named map[string]string
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		r.client = client
		return r.run(ctx, cmd, named)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		switch {
		case len(r.gone) == 0:
			return cli.Usagef("--gone is missing: the nodes whose disks are lost; 'btrlog nodes' lists all nodes")
		case !r.accept && !r.dryRun:
			return cli.Usagef("nothing was changed: see the plan with --dry-run, and carry it out with --accept-loss")
		}
		if len(r.pairs) > 0 {
			if named, err = cli.SwapOf("--node", r.pairs); err != nil {
				return cli.AsUsage(err)
			}
		}
		return run(cmd, args)
	}
	return cmd
}

func (r *restorer) run(ctx context.Context, cmd *cobra.Command, named map[string]string) (err error) {
	r.planner, err = newRestorePlanner(ctx, r.c, r.client, r.gone, named)
	if err != nil {
		return err
	}
	logs, pending, err := r.list(ctx)
	if err != nil {
		return err
	}
	switch {
	case r.copiesIn != "":
		if r.copies, err = r.c.ConnectContext(ctx, cmd, r.copiesIn, "--copies"); err != nil {
			return err
		}
		defer func() { _ = r.copies.Close() }() // it has written nothing
	case pending > 0:
		_, _ = fmt.Fprintln(cmd.ErrOrStderr(), copiesNotice)
	}
	if pending > 0 && !r.dryRun {
		if err := awaitListings(ctx, cmd.ErrOrStderr(), r.client.ListingLag()); err != nil {
			return err
		}
		// A lost node may have come back meanwhile.
		before := r.planner
		r.planner, err = newRestorePlanner(ctx, r.c, r.client, r.gone, named)
		if err != nil {
			return err
		}
		if late := r.planner.StoppedSince(before); late != "" {
			return cli.Hint(fmt.Errorf("nothing was changed: node %s has stopped only during the wait, so the store "+
				"may not list its last objects yet", late), "run the command again")
		}
		// The lag has passed for all logs, so the opens need not wait for it again.
		r.c.Lag = -1
		r.client, err = r.c.Connect(ctx, cmd)
		if err != nil {
			return err
		}
		defer func() { _ = r.client.Close() }() // each open has recorded its result
	}
	return r.restoreAll(ctx, cmd, logs)
}

// list returns the names of all logs, and how many of them have a lost node. It includes those
// whose metadata is unreadable, so that the report names them.
func (r *restorer) list(ctx context.Context) (names []string, pending int, _ error) {
	for info, err := range r.client.Logs(ctx, "") {
		if err != nil && !cli.DamagedMetadata(err) {
			return nil, 0, err
		}
		names = append(names, info.Name)
		if slices.ContainsFunc(info.Nodes, r.planner.IsLost) {
			pending++
		}
	}
	return names, pending, nil
}

func awaitListings(ctx context.Context, progress io.Writer, lag time.Duration) error {
	for end := time.Now().Add(lag); time.Now().Before(end); {
		left := time.Until(end)
		_, _ = fmt.Fprintf(progress, "waiting %v until the store lists the last objects of the lost nodes\n",
			left.Round(time.Second))
		if err := retry.Sleep(ctx, min(left, progressEvery)); err != nil {
			return err
		}
	}
	return nil
}

// restoreAll goes on after a log that fails.
func (r *restorer) restoreAll(ctx context.Context, cmd *cobra.Command, names []string) error {
	inputs := func(yield func(string, error) bool) {
		for _, name := range names {
			if !yield(name, nil) {
				return
			}
		}
	}
	var seen, moved, failed int
	told := time.Now()
	for result := range inorder.Map(ctx, restoresAtOnce, inputs, r.restore) {
		if result.Last {
			return result.Err
		}
		log := result.Out
		log.Log = result.In
		switch {
		case result.Err != nil:
			log.Error = cli.OneLine(result.Err.Error())
			failed++
		case len(log.Replace) > 0:
			moved++
		}
		if err := r.print(cmd.OutOrStdout(), log); err != nil {
			return err
		}
		seen++
		if time.Since(told) > progressEvery {
			told = time.Now()
			_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "%d of %d logs are done\n", seen, len(names))
		}
	}
	if !r.asJSON {
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s %s, and %d needed nothing\n",
			cli.OrElse(r.dryRun, "would restore", "restored"), cli.Plural(int64(moved), "log"), seen-moved-failed)
		if err != nil {
			return err
		}
	}
	if failed > 0 {
		return cli.Hint(fmt.Errorf("%s of %d failed", cli.Plural(int64(failed), "log"), seen),
			"fix the causes that the report names, and run the command again")
	}
	return nil
}

// restore handles one log. It runs for many logs at once.
func (r *restorer) restore(ctx context.Context, name string) (log restored, err error) {
	for attempt := 1; ; attempt++ {
		log, err = r.attempt(ctx, name)
		voided := errors.Is(err, btrlog.ErrFenced) || errors.Is(err, btrlog.ErrInvalid)
		if !voided || attempt == restoreAttempts {
			return log, err
		}
	}
}

func (r *restorer) attempt(ctx context.Context, name string) (restored, error) {
	info, err := r.client.Info(ctx, name)
	log := restored{Kind: info.Mark.Kind, Label: info.Mark.Label, Lost: admin.LostOf(info.Lost)}
	if err != nil {
		return log, err
	}
	log.Missing = r.missing(ctx, info)
	var gone []string
	log.Replace, gone, err = r.planner.Plan(info)
	if err != nil || len(gone) == 0 {
		return log, err
	}
	// The open first waits for any sign of the missing records, and then copies what it has found.
	opening, cancel := context.WithTimeout(ctx, 6*r.c.Timeout+r.client.ListingLag())
	defer cancel()
	consent := &btrlog.AcceptLoss{Log: info.ID, Epoch: info.Epoch, Gone: gone, Wait: r.c.Timeout / 3}
	options := btrlog.WriterOptions{Replace: log.Replace, AcceptLoss: consent, NoAppends: true}
	if r.dryRun {
		if err := r.client.CheckOpen(opening, name, options); err != nil {
			return log, err
		}
		archived, err := admin.SafeInBucket(ctx, r.client, name)
		if err != nil {
			return log, err
		}
		log.Archived = &archived
		log.Copied, err = r.copiedBeyond(ctx, info, archived)
		return log, err
	}
	if len(gone) >= info.Options.WriteQuorum {
		if err := r.checkCopyHasNoMore(ctx, info); err != nil {
			return log, err
		}
	}
	w, err := r.client.OpenWriter(opening, name, options)
	if err != nil {
		return log, err
	}
	_ = w.Close(opening) // the open has recorded the result, and the next one recovers the tail
	log.Lost = append(log.Lost, admin.LostOf(w.Info().Lost)...)
	log.Holds = admin.HoldsOfLoss(info, w.Info().Lost)
	return log, nil
}

// missing names the parts and needs of a log that the bucket lacks. That is no reason to leave the
// log unrestored, so neither is a failure to find out.
func (r *restorer) missing(ctx context.Context, log btrlog.LogInfo) []string {
	if log.Declared.Whole.Name != "" { // its whole speaks for it, if that is there
		_, err := r.client.Info(ctx, log.Declared.Whole.Name)
		return cli.OrElse(errors.Is(err, btrlog.ErrNotFound), []string{log.Declared.Whole.Name}, nil)
	}
	b, err := r.client.Belongings(ctx, log)
	if err != nil || b.Logs[0].ID != log.ID {
		return nil
	}
	missing := b.Missing
	for _, need := range b.Needs {
		if need.IsPattern() {
			continue
		}
		found, err := r.client.Info(ctx, need.Name)
		if errors.Is(err, btrlog.ErrNotFound) || err == nil && !need.Matches(found) {
			missing = append(missing, need.Name)
		}
	}
	return missing
}

// print reports a log. The losses of earlier runs appear too, because such a run may have been
// killed before it could print them.
func (r *restorer) print(out io.Writer, log restored) error {
	if log.Error == "" && len(log.Replace) == 0 && len(log.Lost)+len(log.Missing) == 0 {
		return nil
	}
	if r.asJSON {
		return cli.PrintJSON(out, log)
	}
	var moves []string
	for old, next := range log.Replace {
		moves = append(moves, old+"="+next)
	}
	slices.Sort(moves)
	var text strings.Builder
	switch {
	case log.Error != "":
		fmt.Fprintf(&text, "log %s FAILED: %s\n", log.Log, log.Error)
	case len(moves)+len(log.Lost) == 0:
		fmt.Fprintf(&text, "log %s needs no restore\n", log.Log)
	case len(moves) == 0:
		fmt.Fprintf(&text, "log %s was restored before\n", log.Log)
	case log.Archived != nil && *log.Archived == 0:
		fmt.Fprintf(&text, "log %s would move (%s); the bucket has none of its records, or lacks the first\n",
			log.Log, strings.Join(moves, " "))
	case log.Archived != nil:
		fmt.Fprintf(&text, "log %s would move (%s); the bucket has it up to LSN %d\n",
			log.Log, strings.Join(moves, " "), *log.Archived)
	default:
		fmt.Fprintf(&text, "log %s has moved (%s)%s\n",
			log.Log, strings.Join(moves, " "), cli.OrElse(len(log.Lost)+len(log.Missing) == 0, "; nothing is lost", ""))
	}
	if log.Kind != "" {
		fmt.Fprintf(&text, "  owner: %v\n", btrlog.Mark{Kind: log.Kind, Label: log.Label})
	}
	for _, lost := range log.Lost {
		fmt.Fprintf(&text, "  %v\n", lost)
	}
	if len(log.Missing) > 0 {
		fmt.Fprintf(&text, "  these logs belong with it, and are missing: %s\n", cli.SomeOf(log.Missing))
	}
	if log.Copied != 0 {
		fmt.Fprintf(&text, "  its copy in %s has more, up to LSN %d; 'btrlog mirror promote' keeps those records "+
			"in the log, and 'btrlog mirror rejoin' saves them to a file\n", r.copiesIn, log.Copied)
	}
	if len(log.Holds) > 0 {
		fmt.Fprintf(&text, "  %v\n", log.Holds)
	}
	_, err := io.WriteString(cli.Escaping{Writer: out}, text.String())
	return err
}

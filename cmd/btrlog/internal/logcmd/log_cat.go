package logcmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

const catLong = `Print the committed records of a log. Reading does not disturb the writer.

By default, records are printed back to back, without a separator. Use --lines,
--length-prefixed or --json to separate them.

The LSNs given to --from and --to must exist and must not be trimmed. The command checks
this before it prints anything. Without these flags, it prints all records that exist when
it starts. If the log is empty, there is no output. To wait for new records, use 'btrlog
log follow'.

Of those records, --last selects the last ones, and --count then the first ones. If there
are fewer, all are printed. Both count records, so they may cut a batch.

If the command fails or is interrupted, its output ends with a complete record. The error
message gives the LSN of that record.`

type catFlags struct {
	from, to    uint64
	last, count uint64 // zero unless given
	position    uint64
	seek        bool // --from-position was given
	form        recordForm
}

func logCat(c *cli.Connection) *cobra.Command {
	var o catFlags
	cmd := &cobra.Command{
		Use:         "cat NAME",
		Annotations: cli.Traits(cli.SuggestsCreate),
		Short:       "Print the records of a log",
		Long:        catLong,
		Example: `  btrlog log cat --lines orders
  btrlog log cat --lines --last 10 orders
  btrlog log cat --from 1000 --to 1999 orders > part
  btrlog log cat --json orders | jq -r '.data | @base64d'`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	f := cmd.Flags()
	f.Uint64Var(&o.from, "from", 0, "LSN of the first record (default: the first one that is not trimmed)")
	f.Uint64Var(&o.position, "from-position", 0, "start at the first record whose position is at least this")
	f.Uint64Var(&o.to, "to", 0, "LSN of the last record (default: the tail)")
	f.Uint64Var(&o.last, "last", 0, "print only this many records from the end (default: no limit)")
	f.Uint64Var(&o.count, "count", 0, "stop after this many records (default: no limit)")
	cli.RefuseZero(f, "last", "count")
	o.form.flags(cmd)
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return o.run(ctx, client, args[0], cmd.OutOrStdout(), cli.NewProgress(cmd.ErrOrStderr(), "read", 0))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := o.check(cmd); err != nil { // validate before connecting
			return err
		}
		return run(cmd, args)
	}
	return cmd
}

func (o *catFlags) check(cmd *cobra.Command) error {
	from, to := cmd.Flags().Changed("from"), cmd.Flags().Changed("to")
	if err := o.form.check(); err != nil {
		return err
	}
	o.seek = cmd.Flags().Changed("from-position")
	switch {
	case from && o.seek:
		return cli.Usagef("--from and --from-position cannot be combined")
	case from && o.from == 0, to && o.to == 0:
		return cli.Usagef("LSN 0 is before the first record; the first LSN is 1")
	case from && to && o.from > o.to:
		return cli.Usagef("--from %d is after --to %d", o.from, o.to)
	}
	return nil
}

func (o *catFlags) run(ctx context.Context, client *btrlog.Client, name string, w io.Writer, p *cli.Progress) error {
	r, err := client.OpenReader(ctx, name)
	if err != nil {
		return err
	}
	if o.seek {
		if err := o.findPosition(ctx, r); err != nil {
			return err
		}
	}
	from, to, err := o.bounds(ctx, client, r)
	if err != nil || to < from {
		return err
	}
	from, to = o.narrow(from, to)
	if cli.IsTerminal(w) {
		p = nil // the progress line would mix with the records
	}
	p.Expect(int64(to - from + 1))
	defer p.Done()
	out := newOutput(w, &o.form)
	var records, bytes int64
	next := from
	for rec, rerr := range r.Scan(ctx, from, to) {
		if err = rerr; err == nil {
			err = out.put(ctx, rec)
		}
		if err != nil {
			break
		}
		records++
		bytes += int64(len(rec.Data))
		next = rec.LSN + 1
		p.Show(records, bytes)
	}
	if err == nil && next != to+1 {
		err = fmt.Errorf("log %q: the records ended with LSN %d, but %d was requested", name, next-1, to)
	}
	return printed(ctx, out, err, from)
}

// narrow applies --last and --count to a range that is not empty. LSNs are consecutive, so it need
// not read. A lost range counts too: the scan must report it, and not pass older records off as the
// last ones.
func (o *catFlags) narrow(from, to btrlog.LSN) (btrlog.LSN, btrlog.LSN) {
	if last := btrlog.LSN(o.last); last != 0 && last <= to-from {
		from = to - last + 1
	}
	if count := btrlog.LSN(o.count); count != 0 && count <= to-from {
		to = from + count - 1
	}
	return from, to
}

// findPosition converts --from-position to --from.
func (o *catFlags) findPosition(ctx context.Context, r *btrlog.Reader) error {
	lsn, err := r.Seek(ctx, btrlog.Position(o.position))
	o.from = uint64(lsn)
	var e *btrlog.Error
	switch {
	case errors.As(err, &e) && e.Kind == btrlog.ErrNotFound && e.Retryable:
		return cli.AsBadValue(fmt.Errorf("log %q: %w", r.Name(), e.Err))
	case o.to != 0 && o.from > o.to:
		return cli.AsBadValue(fmt.Errorf("--from-position %d is at LSN %d, after --to %d", o.position, lsn, o.to))
	}
	return err
}

// printed waits for the output to drain. After a failure, it adds the range of correctly printed
// records to the error.
func printed(ctx context.Context, out *output, err error, from btrlog.LSN) error {
	last, werr := out.finish(ctx)
	certain := ""
	switch {
	case werr != nil:
		// The write error takes precedence, because it may have stopped the scan. An unknown part
		// of the last write reached the output.
		err, certain = werr, " for certain"
	case err != nil && ctx.Err() != nil:
		err = cli.ErrInterrupted
	}
	if err == nil {
		return nil
	}
	what := "nothing was printed" + certain
	if last >= from {
		what = "printed" + certain + ": " + cli.LSNRange(from, last)
	}
	return cli.AsOutcome(cli.Hint(fmt.Errorf("%w; %s", err, what), cli.Advice(err)))
}

// bounds checks the requested range against the current log. It returns to < from for an empty log.
func (o *catFlags) bounds(
	ctx context.Context, client *btrlog.Client, r *btrlog.Reader,
) (from, to btrlog.LSN, err error) {
	name := r.Name()
	info, err := client.Info(ctx, name)
	if err != nil {
		return 0, 0, err
	}
	tail, err := r.Tail(ctx)
	if errors.Is(err, btrlog.ErrStaleCopy) && o.to != 0 { // an explicit range needs only its records
		if end, endErr := r.AcceptingLag().Tail(ctx); endErr == nil && btrlog.LSN(o.to) > end {
			return 0, 0, fmt.Errorf("--to %d is beyond LSN %d, where the log ends here: %w", o.to, end, err)
		}
	}
	if err != nil && (o.to == 0 || !errors.Is(err, btrlog.ErrUnavailable)) {
		return 0, 0, err
	}
	if err != nil {
		// Too few nodes replied to determine the tail. A range with an explicit end is still
		// readable if the remaining nodes know that it is committed.
		tail = max(btrlog.LSN(o.from), btrlog.LSN(o.to))
	}
	from, to = btrlog.LSN(o.from), btrlog.LSN(o.to)
	first := max(info.TrimBefore, 1)
	if from == 0 {
		from = first
	}
	if to == 0 {
		to = tail
	}
	switch {
	case o.from != 0 && from > tail:
		return 0, 0, cli.AsBadValue(fmt.Errorf("log %q ends at LSN %d; --from %d is beyond it", name, tail, from))
	case o.to != 0 && to > tail:
		return 0, 0, cli.AsBadValue(fmt.Errorf("log %q ends at LSN %d; --to %d is beyond it", name, tail, to))
	case o.from != 0 && from < first:
		return 0, 0, belowTrim(name, "--from", from, first)
	case o.to != 0 && to < first:
		return 0, 0, belowTrim(name, "--to", to, first)
	}
	return from, to, nil
}

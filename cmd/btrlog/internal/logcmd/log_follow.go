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

const followLong = `Print the records of a log as they are committed. The command starts at --from, or by
default at the next new record. It has the same output formats as 'btrlog log cat' and
does not disturb the writer.

The command keeps following when another writer takes over or the log moves to other
nodes. It waits indefinitely for nodes that do not reply, and slows down if the tenant's
quota is used up. Use --verbose to see these events.

The command exits with code 0 on Ctrl-C, after --count records, or when its output pipe is
closed. It stops at a record boundary. It exits with code 1 if the log is deleted, or if
the next record is trimmed or lost. The error message then says which records were
printed.`

type followFlags struct {
	from, count uint64
	form        recordForm
}

func logFollow(c *cli.Connection) *cobra.Command {
	var o followFlags
	cmd := &cobra.Command{
		Use:         "follow NAME",
		Annotations: cli.Traits(cli.SuggestsCreate),
		Short:       "Print the records of a log as they are committed",
		Long:        followLong,
		Example: `  btrlog log follow --lines orders
  btrlog log follow --from 1 --json orders | jq -r .lsn
  btrlog log follow --count 1 orders    # wait for the next record`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	f := cmd.Flags()
	f.Uint64Var(&o.from, "from", 0, "LSN of the first record, at most tail + 1 (default: tail + 1)")
	f.Uint64Var(&o.count, "count", 0, "stop after this many records (default: no limit)")
	o.form.flags(cmd)
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return o.run(ctx, client, args[0], cmd.OutOrStdout(), cmd.ErrOrStderr())
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := o.check(cmd); err != nil { // validate before connecting
			return err
		}
		return run(cmd, args)
	}
	return cmd
}

func (o *followFlags) check(cmd *cobra.Command) error {
	switch {
	case o.from == 0 && cmd.Flags().Changed("from"):
		return cli.Usagef("LSN 0 is before the first record; the first LSN is 1")
	case o.count == 0 && cmd.Flags().Changed("count"):
		return cli.Usagef("--count is 0; at least one record is needed, or no --count")
	}
	return o.form.check()
}

func (o *followFlags) run(ctx context.Context, client *btrlog.Client, name string, w, stderr io.Writer) error {
	ctx, release := cli.WhileRead(ctx, w)
	defer release()
	r, from, err := o.open(ctx, client, name)
	for quota := (cli.QuotaWait{Stderr: stderr}); quota.Again(ctx, err); {
		r, from, err = o.open(ctx, client, name)
	}
	if err != nil {
		return err
	}
	p := cli.NewProgress(stderr, "followed", 0)
	if cli.IsTerminal(w) {
		p = nil // the progress line would mix with the records
		if cli.IsTerminal(stderr) {
			fmt.Fprintf(stderr, "following log %s from LSN %d, end with Ctrl-C\n", name, from)
		}
	}
	defer p.Done()
	out := newOutput(w, &o.form)
	var records, bytes int64
	for rec, rerr := range r.Follow(ctx, from) {
		if err = rerr; err == nil {
			err = out.put(ctx, rec)
		}
		if err != nil {
			break
		}
		records++
		bytes += int64(len(rec.Data))
		p.Show(records, bytes)
		if o.count > 0 && uint64(records) == o.count {
			break
		}
	}
	if errors.Is(context.Cause(ctx), cli.ErrReaderGone) {
		return nil
	}
	if ctx.Err() != nil {
		err = nil // a signal is the normal way to stop; output errors are still reported
	}
	return printed(ctx, out, err, from)
}

func (o *followFlags) open(
	ctx context.Context, client *btrlog.Client, name string,
) (r *btrlog.Reader, from btrlog.LSN, err error) {
	if r, err = client.OpenReader(ctx, name); err == nil {
		from, err = o.start(ctx, client, r)
	}
	return r, from, err
}

// start returns the first LSN to print.
func (o *followFlags) start(ctx context.Context, client *btrlog.Client, r *btrlog.Reader) (btrlog.LSN, error) {
	tail, err := r.Tail(ctx)
	if o.from == 0 {
		return tail + 1, err
	}
	info, ierr := client.Info(ctx, r.Name())
	if ierr != nil {
		return 0, ierr
	}
	from, first := btrlog.LSN(o.from), max(info.TrimBefore, 1)
	switch {
	case from < first:
		return 0, belowTrim(r.Name(), "--from", from, first)
	case errors.Is(err, btrlog.ErrUnavailable):
		return from, nil // the tail is unknown; Follow will wait for the nodes
	case err != nil:
		return 0, err
	case from > tail+1:
		return 0, cli.AsBadValue(fmt.Errorf("log %q ends at LSN %d; --from %d is beyond the next one, LSN %d", r.Name(),
			tail, from, tail+1))
	}
	return from, nil
}

// belowTrim returns the error for a flag that names a trimmed LSN.
func belowTrim(name, flag string, lsn, first btrlog.LSN) error {
	return fmt.Errorf("log %q is trimmed up to LSN %d; %s %d was removed; the first one left is LSN %d",
		name, first-1, flag, lsn, first)
}

package logcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
)

const appendLong = `Append records from standard input to an existing log. The command opens the log for
writing when it has read the first record. This fences the previous writer, if there is
one. If the input is empty, no writer is fenced. A log that has a generation belongs to an
owner, so the command refuses it unless you add --force.

By default, each line is one record, without the newline. Use --chunk or --length-prefixed
for other formats. Records are sent as soon as they are read, so records from a slow
producer are committed without delay.

On success, all records are committed, and the command prints their count and LSNs. On
failure, it reports which records are committed, which are not in the log, and which have
an unknown outcome. The unknown outcomes are decided when the next writer opens the log.
On Ctrl-C, the command stops reading and commits the records it has read.

If the tenant's quota is used up, the command slows down. It fails only if the quota
keeps refusing the same record for ten minutes.`

type appendFlags struct {
	chunk    cli.ByteSize
	prefixed bool
	force    bool
	json     bool
}

func logAppend(c *cli.Connection) *cobra.Command {
	var o appendFlags
	var as override
	cmd := &cobra.Command{
		Use:         "append NAME",
		Annotations: cli.Traits(cli.SuggestsCreate),
		Short:       "Append records from standard input",
		Long:        appendLong,
		Example: `  printf 'one\ntwo\n' | btrlog log append orders
  btrlog log append --chunk 64KiB images < disk.img
  btrlog log cat --length-prefixed orders | btrlog log append --length-prefixed copy`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	f := cmd.Flags()
	f.Var(&o.chunk, "chunk", "split the input into records of this size (such as 64KiB) instead of at newlines")
	f.BoolVar(&o.prefixed, "length-prefixed", false, "expect a four-byte big-endian length before each record")
	f.BoolVar(&o.force, "force", false, "open a log that has a generation, which fences its owner")
	as.flag(cmd)
	cli.JSONFlag(cmd, &o.json, "the result as one JSON object")
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		s, err := o.splitter(cmd)
		if err != nil {
			return err
		}
		// Catch a mistyped name before reading any input or fencing any writer.
		quota := cli.QuotaWait{Stderr: cmd.ErrOrStderr()}
		info, err := cli.InfoFor(ctx, client, "append", args[0])
		for quota.Again(ctx, err) {
			info, err = cli.InfoFor(ctx, client, "append", args[0])
		}
		if err != nil {
			return err
		}
		for _, h := range info.Holds {
			if h.Name == "order" && info.Options.Positions { // see integrations/streams/FORMAT.md
				return cli.Usagef("%s is a group; append to one of its members", args[0])
			}
		}
		in := cmd.InOrStdin()
		if cli.IsTerminal(in) {
			fmt.Fprintf(cmd.ErrOrStderr(), "reading %s from the terminal, end with Ctrl-D\n", o.unit())
		}
		open := func(ctx context.Context) (*btrlog.Writer, error) {
			return as.client(client).OpenWriter(ctx, args[0], btrlog.WriterOptions{Log: info.ID, Force: o.force})
		}
		a := appender{open: open, log: args[0], durability: info.Options.Durability, timeout: c.Timeout,
			quota: quota, progress: cli.NewProgress(cmd.ErrOrStderr(), "appended", cli.SizeOf(in))}
		cause := a.copy(ctx, in, s)
		return a.finish(ctx, cmd.OutOrStdout(), o.json, cause)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := o.splitter(cmd); err != nil { // validate before connecting
			return err
		}
		return run(cmd, args)
	}
	return cmd
}

// unit returns the word for the input's items: "lines" or "records".
func (o *appendFlags) unit() string {
	if o.chunk != 0 || o.prefixed {
		return "records"
	}
	return "lines"
}

func (o *appendFlags) splitter(cmd *cobra.Command) (splitter, error) {
	switch {
	case o.chunk == 0 && cmd.Flags().Changed("chunk"):
		return nil, cli.Usagef("--chunk is 0; it must be at least one byte")
	case o.chunk != 0 && o.prefixed:
		return nil, cli.Usagef("--chunk and --length-prefixed cannot be combined")
	case o.chunk > btrlog.MaxRecordBytes:
		return nil, cli.Usagef("--chunk is %s; a record has at most %s",
			cli.HumanBytes(int64(o.chunk)), cli.HumanBytes(btrlog.MaxRecordBytes))
	case o.chunk != 0:
		return chunks{int(o.chunk)}, nil
	case o.prefixed:
		return prefixed{}, nil
	}
	return lines{}, nil
}

// appender copies an input into a log.
type appender struct {
	// open fences the log's current writer, so it is called only when the first record arrives. An
	// empty input, or one that is malformed from the start, then fences nobody.
	open       func(ctx context.Context) (*btrlog.Writer, error)
	writer     *btrlog.Writer // nil before the first record
	log        string
	durability btrlog.Durability
	timeout    time.Duration
	progress   *cli.Progress
	quota      cli.QuotaWait

	first, last btrlog.LSN // assigned LSNs; zero if none
	records     int64
	bytes       int64
}

// copy appends records until the input ends, an append fails, or ctx ends. It returns nil at the
// end of the input. It does not wait for the records to commit.
func (a *appender) copy(ctx context.Context, in io.Reader, s splitter) error {
	defer a.progress.Done()
	full, empty := readBatches(ctx, in, s)
	for {
		var b *batch
		select {
		case b = <-full:
		case <-ctx.Done():
		}
		if ctx.Err() != nil || b == nil {
			return cli.ErrInterrupted
		}
		err := b.each(func(rec []byte) error { return a.append(ctx, rec) })
		switch {
		case err != nil && ctx.Err() != nil:
			return cli.ErrInterrupted
		case err != nil:
			return err
		case errors.Is(b.err, io.EOF):
			return nil
		case b.err != nil:
			return fmt.Errorf("record %d of the input: %w", a.records+1, b.err)
		}
		empty <- b // never blocks: the channel can hold all batches
	}
}

func (a *appender) append(ctx context.Context, rec []byte) error {
	if a.writer == nil {
		w, err := a.open(ctx)
		for a.quota.Again(ctx, err) {
			w, err = a.open(ctx)
		}
		if err != nil {
			return err
		}
		a.writer = w
	}
	lsn, err := a.writer.Append(ctx, rec)
	for a.quota.Again(ctx, err) { // a failed append has no LSN, so this cannot duplicate the record
		lsn, err = a.writer.Append(ctx, rec)
	}
	if err != nil {
		return err
	}
	if a.first == 0 {
		a.first = lsn
	}
	a.last = lsn
	a.records++
	a.bytes += int64(len(rec))
	a.progress.Show(a.records, a.bytes)
	return nil
}

// appendResult is what --json prints.
type appendResult struct {
	Log   string       `json:"log"`
	Epoch btrlog.Epoch `json:"epoch,omitempty"` // omitted if the input had no record
	// Durability is the log's durability mode, which defines what "committed" guarantees.
	Durability btrlog.Durability `json:"durability"`
	Records    int64             `json:"records"`
	Bytes      int64             `json:"bytes"`
	First      btrlog.LSN        `json:"first,omitempty"` // First and Last bound the assigned LSNs
	Last       btrlog.LSN        `json:"last,omitempty"`
	// Committed is true if all records are committed. Otherwise CommittedTo is the last LSN known
	// to be committed, and later records have an unknown outcome.
	Committed   bool       `json:"committed"`
	CommittedTo btrlog.LSN `json:"committed_to,omitempty"`
	Error       string     `json:"error,omitempty"`
}

// finish waits for the appended records to commit, closes the writer, and reports the outcome.
// cause is the error that stopped the copy, if any. The waits use fresh contexts, so that records
// in flight can still commit after Ctrl-C.
func (a *appender) finish(ctx context.Context, out io.Writer, asJSON bool, cause error) error {
	committed := a.settle(ctx, &cause)
	all := committed == a.last
	res := appendResult{
		Log:        a.log,
		Durability: a.durability,
		Records:    a.records,
		Bytes:      a.bytes,
		First:      a.first,
		Last:       a.last,
		Committed:  all,
	}
	if a.writer != nil {
		res.Epoch = a.writer.Info().Epoch
	}
	if committed >= a.first {
		res.CommittedTo = committed
	}
	if cause == nil {
		var err error
		if asJSON {
			err = cli.PrintJSON(out, res)
		} else {
			_, err = fmt.Fprintf(out, "appended %s\n", a.outcome(committed))
		}
		if err != nil {
			return cli.AsOutcome(fmt.Errorf("appended %s; this could not be printed: %w", a.outcome(committed), err))
		}
		return nil
	}
	res.Error = cli.OneLine(cause.Error())
	err := error(cli.Hint(fmt.Errorf("%w; %s", cause, a.statement(committed)), a.advice(cause)))
	if asJSON {
		err = errors.Join(err, cli.PrintJSON(out, res))
	}
	return cli.AsOutcome(err)
}

// settle waits for outstanding records, closes the writer, and returns the last committed LSN. If
// the wait fails and *cause is nil, settle stores the error there. Only the wait for a quota ends
// with the command's context.
func (a *appender) settle(command context.Context, cause *error) btrlog.LSN {
	if a.writer == nil {
		return 0
	}
	var refused *btrlog.Error
	// If an append failed, the writer has already timed out or been fenced. Do not wait again.
	if a.last != 0 && !errors.As(*cause, &refused) {
		sync := func() error { return a.writer.Sync(context.Background(), a.last) } // the client has the limit
		err := sync()
		for a.quota.Again(command, err) {
			err = sync()
		}
		if *cause == nil {
			*cause = err
		}
	}
	// A failed Close loses nothing, because the next open recovers the tail.
	limit := a.timeout
	if a.writer.Committed() < a.last {
		limit = min(limit, time.Second) // Sync or the failed append has already waited
	}
	ctx, done := context.WithTimeout(context.Background(), limit)
	_ = a.writer.Close(ctx)
	done()
	return min(a.writer.Committed(), a.last) // read last: more records may commit during Close
}

// outcome summarizes the committed records after a successful run.
func (a *appender) outcome(committed btrlog.LSN) string {
	if a.records == 0 {
		return "0 records"
	}
	return fmt.Sprintf("%s, %s, %s", cli.Plural(a.records, "record"), cli.LSNRange(a.first, committed), a.committed())
}

// committed returns the phrase that reports a commit. The phrase must not promise more than the
// log's durability mode guarantees (P14).
func (a *appender) committed() string {
	if a.durability == btrlog.Memory {
		return "committed in memory"
	}
	return "committed"
}

// advice says what to do after a failure. Running the command again would repeat every record that
// has reached the log, and that may include those of unknown outcome.
func (a *appender) advice(cause error) string {
	if errors.Is(cause, meta.ErrNoGeneration) {
		return "only if the log's owner can replay your records, add --force, which fences that owner"
	}
	advice := cli.Advice(cause)
	if a.records == 0 || !strings.Contains(advice, cli.RunAgain) {
		return advice
	}
	return advice + fmt.Sprintf("; first run 'btrlog log fence' and read from LSN %d on, "+
		"then append only the input that the log lacks", a.first)
}

// statement reports, after a failure, which records are committed and which have an unknown
// outcome.
func (a *appender) statement(committed btrlog.LSN) string {
	switch {
	case a.records == 0:
		return "nothing was appended"
	case committed == a.last:
		return a.committed() + ": " + cli.LSNRange(a.first, a.last) + "; nothing else was appended"
	case committed < a.first:
		return "outcome unknown: " + cli.LSNRange(a.first, a.last) + "; nothing else was appended"
	}
	return a.committed() + ": " + cli.LSNRange(a.first, committed) + "; outcome unknown: " + cli.LSNRange(committed+1,
		a.last) +
		"; nothing else was appended"
}

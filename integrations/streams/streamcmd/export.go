//go:build !nostreams

package streamcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/files"
	"github.com/btrlog/btrlog/integrations/streams/filter"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/network/storecount"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// running holds the flags of a command that runs exporters.
type running struct {
	export.Options
	batch  cli.ByteSize
	memory cli.ByteSize
}

func (r *running) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	r.batch = 16 << 20
	r.memory = export.DefaultBudgetBytes
	f.BoolVar(&r.Follow, "follow", false, "wait for more records at the end, until stopped")
	f.Var(&r.batch, "batch", "write when this many bytes of records have gathered")
	f.DurationVar(&r.BatchAge, "batch-age", 10*time.Second, "write when a record has waited this long")
	f.Var(&r.memory, "memory", "limit for the buffers of all logs together; the logs take turns to keep it")
	f.StringVar(&r.Hold.Name, "hold", "", "keep what is yet to be read from being trimmed, by a hold with this `name`")
	f.DurationVar(&r.Hold.Expiry, "hold-expiry", 0,
		"let the hold end after this long without progress (default: never)")
	cli.RefuseZero(f, "batch", "batch-age", "memory", "hold")
	cli.AllowZero(f, "hold-expiry")
}

// run exports all logs within one budget of memory. The first failure stops the others, so that a
// supervisor notices.
func (r *running) run(
	cmd *cobra.Command, client *btrlog.Client, logs []string, sink func(string) (export.Sink, error),
) error {
	switch twice := cli.Repeated(logs); {
	case twice != "":
		return cli.Usagef("log %s is named twice", twice)
	case r.batch > 256<<20:
		return cli.Usagef("--batch is at most 256MiB")
	case r.Hold.Expiry < 0:
		return cli.Usagef("--hold-expiry must not be negative; write never for a hold that does not end")
	case r.Hold.Expiry != 0 && r.Hold.Name == "":
		return cli.Usagef("--hold-expiry needs --hold")
	case r.Hold.Name == cli.ProtectHold, cli.IsGroupsHold(r.Hold.Name):
		return cli.Usagef("--hold %s would move the hold of a group or of 'log protect'; choose another name",
			r.Hold.Name)
	}
	if len(logs) > 1 { // a single log has nobody to take turns with, and is faster if it keeps its buffers
		var err error
		if r.Budget, err = export.NewBudget(int64(r.memory)); err != nil {
			return err
		}
	}
	r.BatchBytes = int(r.batch)
	r.CrossGaps = true // --accept-loss was the consent
	r.Logger = cli.DaemonLogger(cmd, false, false, slog.LevelInfo)
	r.Hold.StuckAfter = cli.OrElse(r.Follow, time.Hour+2*r.BatchAge, 2*cli.Day)
	var mu sync.Mutex
	var records, bytes int64
	progress := cli.NewProgress(cmd.ErrOrStderr(), "", 0)
	r.Written = func(b export.Batch) {
		mu.Lock()
		defer mu.Unlock()
		for _, record := range b.Records {
			records++
			bytes += int64(len(record.Data))
		}
		progress.Show(records, bytes)
	}
	ctx, fail := context.WithCancelCause(cmd.Context())
	defer fail(nil)
	var all sync.WaitGroup
	for _, log := range logs {
		all.Go(func() {
			if !cmd.Flags().Changed("hold-expiry") {
				r.warnOfDroppedExpiry(ctx, client, log)
			}
			s, err := sink(log)
			if err == nil {
				err = export.Run(ctx, client, log, s, r.Options)
			}
			if errors.Is(err, btrlog.ErrTrimmed) || errors.Is(err, btrlog.ErrDataLoss) {
				fail(gapHint(err, s))
			} else if errors.Is(err, files.ErrOtherModule) {
				fail(cli.Hint(err, "choose a new destination to filter all records alike, or give --filter-changed"))
			} else if err != nil {
				fail(fmt.Errorf("log %s: %w", log, err))
			}
		})
	}
	all.Wait()
	progress.Done()
	if ctx.Err() != nil && (!r.Follow || cmd.Context().Err() == nil) {
		return context.Cause(ctx)
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "processed %s, %s\n", cli.Plural(records, "new record"),
		cli.HumanBytes(bytes))
	return err
}

// warnOfDroppedExpiry tells the user if the exporter is about to make an expiring hold permanent.
func (r *running) warnOfDroppedExpiry(ctx context.Context, client *btrlog.Client, log string) {
	if r.Hold.Name == "" {
		return
	}
	info, _ := client.Info(ctx, log) // the export reports a failure
	for _, h := range info.Holds {
		if h.Name == r.Hold.Name && h.Expiry != 0 {
			r.Logger.Warn("the hold will no longer expire; to keep its expiry, give --hold-expiry",
				"log", log, "hold", h.Name, "expiry", h.Expiry)
		}
	}
}

// gapHint says how to go on after records that are trimmed or lost.
func gapHint(err error, sink export.Sink) error {
	if s, ok := sink.(*proof.Signer); ok {
		if c, invalid := proof.Parse(s.Kept); invalid == nil {
			return cli.Hint(err, fmt.Sprintf("these records were never signed; if you know why they are gone, "+
				"begin a new tree with --restart-at-gap %d", c.Last+1))
		}
	}
	return cli.OrElse(errors.Is(err, btrlog.ErrTrimmed),
		cli.Hint(err, "the output cannot be continued without a gap; begin a new one, with --hold"), err)
}

func exportCommand() *cobra.Command {
	var c cli.Connection
	var r running
	var format, wasm string
	var limits filter.Limits
	var decrypt, filterChanged bool
	cmd := &cobra.Command{
		Use:         "export LOG...",
		Annotations: cli.Traits(cli.SuggestsCreate, cli.SecondStore),
		Short:       "Write logs as Parquet or JSON Lines, each record once",
		Long: `Write logs as Parquet or JSON Lines, for DuckDB or Spark. Each log gets a folder below
--to. The command continues where that folder ends, so each record is written once, even
after a crash or beside a second exporter. The files are never encrypted, so an
encrypted log needs --decrypt to go to an object store. The command warns of records that
an operator has given up, and goes on behind them. The name of a set stands for all its
parts, and the command refuses some of them without the others.

A filter is a WebAssembly module that changes or drops records; see integrations/streams/README.md. If it
fails, the export stops before that record. For a copy that can be appended to a log
again, see 'btrlog log export'.`,
		Example: `  btrlog export --to lake orders
  btrlog export --to s3://bucket/lake --format jsonl --follow --hold lake orders payments`,
		Args: atLeast(1, "a log"), ValidArgsFunction: c.CompleteName,
	}
	c.Flags(cmd)
	r.flags(cmd)
	f := cmd.Flags()
	limits.MemoryBytes = 128 << 20
	f.String("to", "", "`destination`: a directory, or the URL of an object store")
	f.StringVar(&format, "format", "parquet", "`format` of the files: parquet or jsonl")
	f.StringVar(&wasm, "filter", "", "pass each record through the WebAssembly module in this `file`")
	f.Var((*cli.ByteSize)(&limits.MemoryBytes), "filter-memory", "limit for the filter's memory")
	f.DurationVar(&limits.Time, "filter-time", time.Second, "limit for the filter's time on one record")
	f.BoolVar(&filterChanged, "filter-changed", false, "continue a folder whose records have passed another module")
	f.BoolVar(&decrypt, "decrypt", false, "allow an encrypted log's records into an object store, as plain text")
	cli.RefuseZero(f, "to", "format", "filter", "filter-memory", "filter-time")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, logs []string) error {
		kind := files.Format(input.Word(format))
		if kind == "ndjson" || kind == "jsonlines" {
			kind = files.JSONLines
		}
		if kind != files.Parquet && kind != files.JSONLines {
			return cli.Usagef("--format is %q; choose parquet or jsonl", format)
		}
		to, err := cli.ReadDestination(cmd, "to")
		if err != nil {
			return err
		}
		if logs, err = withParts(ctx, client, logs); err != nil {
			return err
		}
		if to.Directory == "" && !decrypt {
			if err := refuseEncrypted(ctx, client, logs); err != nil {
				return err
			}
		}
		folder, err := foldersAt(cmd, to)
		if err != nil {
			return err
		}
		sink := files.New
		if wasm != "" {
			code, err := os.ReadFile(wasm)
			if err != nil {
				return fmt.Errorf("--filter: %w", err)
			}
			module, err := filter.Compile(ctx, code, limits)
			if err != nil {
				return err
			}
			sink = func(f files.Folder, kind files.Format) export.Sink {
				described := files.Module{SHA256: module.SHA256(), MayDiffer: filterChanged, Logger: r.Logger}
				return module.Before(files.NewFilteredBy(f, kind, described))
			}
		}
		return r.run(cmd, client, logs, func(log string) (export.Sink, error) {
			if _, err := order.Open(ctx, client, log); err == nil {
				return nil, errors.New("it is a group; export its members, or read it with 'btrlog group cat'")
			}
			return sink(folder(log), kind), nil
		})
	})
	return cmd
}

// withParts adds the parts of each whole. It refuses a part without the others, whose records the
// output would silently lack.
func withParts(ctx context.Context, client *btrlog.Client, names []string) ([]string, error) {
	all := slices.Clone(names)
	covered := map[string]bool{}
	for _, name := range names {
		if covered[name] {
			continue
		}
		log, b, err := cli.WholeFor(ctx, client, "export", name)
		if errors.Is(err, btrlog.ErrNotFound) { // the export reports that, after the checks of its flags
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, part := range b.Parts() {
			covered[part] = true
			switch {
			case slices.Contains(all, part):
			case slices.Contains(names, b.Logs[0].Name):
				all = append(all, part)
			default:
				return nil, own.CheckWhole("export", log, b)
			}
		}
	}
	return all, nil
}

// refuseEncrypted keeps plain text from a bucket, whose readers are whom the key was meant to keep
// out. A directory needs no consent, because its files are private.
func refuseEncrypted(ctx context.Context, client *btrlog.Client, logs []string) error {
	for _, log := range logs {
		info, err := cli.InfoFor(ctx, client, "export", log)
		if err != nil {
			return err
		}
		if info.KeyRing != "" {
			return cli.Usagef("log %s is encrypted, but its files in the object store would not be; to confirm, "+
				"repeat the command with --decrypt, or use 'btrlog log export', which keeps it encrypted", log)
		}
	}
	return nil
}

// foldersAt returns each log's folder. A store stays open until the process ends.
func foldersAt(cmd *cobra.Command, to cli.Destination) (func(log string) files.Folder, error) {
	if to.Directory != "" {
		return func(log string) files.Folder { return files.InDirectory(filepath.Join(to.Directory, log)) }, nil
	}
	// The probe makes some thirty requests in a row. The counter reports each answer to the limit.
	ctx, cancel := timelimit.Patient(cmd.Context(), time.Minute, func(request, _ time.Duration) {
		_, _ = fmt.Fprintf(cmd.ErrOrStderr(),
			"the store of --to is slow, and took %v for a request; its test goes on\n",
			request.Round(time.Millisecond))
	})
	defer cancel()
	store, err := objstore.Open(ctx, to.StoreURL)
	if err != nil {
		return nil, fmt.Errorf("--to: %w", err)
	}
	// Query engines ignore names that begin with an underscore.
	counted := storecount.New("probe", new(storecount.Health)).Wrap(store)
	if err := objstore.Probe(ctx, counted, "_probe"); err != nil {
		return nil, errors.Join(fmt.Errorf("--to: %w", err), store.Close())
	}
	return func(log string) files.Folder { return files.InStore(store, log+"/") }, nil
}

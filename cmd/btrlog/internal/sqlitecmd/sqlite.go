// Package sqlitecmd implements 'btrlog sqlite', which reads the log of a database that uses the
// SQLite extension.
package sqlitecmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/sqlitelog"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

// Command returns the group of commands.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sqlite",
		Short: "List and restore the past states of a SQLite database",
		Long: `List and restore the past states of a database that uses the SQLite extension. These
commands only read the log, so the database's writer goes on undisturbed. The parameter
history=DURATION in the database's URI says how long past states are kept.`,
	}
	cli.Group(cmd)
	c := new(cli.Connection)
	c.Flags(cmd)
	c.LogOf = cli.FirstArgument
	cmd.AddCommand(sqliteHistory(c), sqliteRestore(c))
	return cmd
}

// source is where the commands read the log.
type source struct{ archiveOnly bool }

func (s *source) flags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&s.archiveOnly, "archive-only", false,
		"read only the bucket, without the nodes; it lacks the commits of the last minutes")
}

// open also returns the log's last transaction.
func (s *source) open(
	ctx context.Context, client *btrlog.Client, name string,
) (*sqlitelog.Log, sqlitelog.Commit, error) {
	reader, err := cli.OrElse(s.archiveOnly, client.OpenArchiveReader, client.OpenReader)(ctx, name)
	if err != nil {
		return nil, sqlitelog.Commit{}, err
	}
	if kind := reader.Info().Mark.Kind; kind != "" && kind != "sqlite" {
		err := fmt.Errorf("log %q belongs to a program of kind %s, and not to the SQLite extension", name, kind)
		return nil, sqlitelog.Commit{}, cli.AsBadValue(err)
	}
	log, err := sqlitelog.Open(ctx, reader)
	if err != nil {
		return nil, sqlitelog.Commit{}, err
	}
	newest, err := log.At(ctx, log.End)
	if err == nil && newest.Last == 0 && log.Info.TrimBefore == 1 {
		err = fmt.Errorf("log %q holds no database%s", name, cli.OrElse(s.archiveOnly, " in the bucket", ""))
	}
	return log, newest, err
}

// outlastTrims begins again while the log's writer trims the records that an attempt reads.
func outlastTrims[T any](attempt func() (T, error)) (T, error) {
	const maxAttempts = 100
	result, err := attempt()
	for attempts := 1; errors.Is(err, btrlog.ErrTrimmed) && attempts < maxAttempts; attempts++ {
		result, err = attempt()
	}
	return result, err
}

// explain adds the next step to an error.
func (s *source) explain(cmd *cobra.Command, name string, err error) error {
	details, _ := errors.AsType[*btrlog.Error](err)
	switch {
	case errors.Is(err, sqlitelog.ErrForeign):
		return cli.Hint(fmt.Errorf("log %q: %w", name, err),
			"check the log's name; if the record was appended by mistake, see 'btrlog log discard'")
	case errors.Is(err, btrlog.ErrNotFound) && details != nil && details.From == 0:
		return cli.Hint(err, "'btrlog log list' shows the logs; the log's name comes before the file's")
	case errors.Is(err, btrlog.ErrUnavailable) && s.archiveOnly && !cli.UsesStore(cmd):
		return cli.Hint(err, "without the nodes, --archive-only also needs the bucket's URL in --store")
	case errors.Is(err, btrlog.ErrDataLoss) && details != nil && details.From > 1:
		return cli.Hint(err,
			fmt.Sprintf("'btrlog sqlite restore --at %d' gives the last state before that", details.From-1))
	case errors.Is(err, btrlog.ErrUnavailable) && details != nil && len(details.Missing) > 0 && !s.archiveOnly:
		return cli.Hint(err, "wait for the nodes; if they are gone, --store URL --archive-only reads the bucket")
	}
	return err
}

// point is a flag that names a state: by an LSN, or by a time. The zero point is the present.
type point struct {
	lsn    btrlog.LSN
	moment cli.Moment
}

// Type implements pflag.Value.
func (p *point) Type() string { return "time|lsn" }

func (p *point) String() string {
	if p.lsn != 0 {
		return fmt.Sprint("LSN ", p.lsn)
	}
	return cli.OrElse(p.moment.IsZero(), "", stamp(p.moment.Time))
}

// Set implements pflag.Value.
func (p *point) Set(s string) error {
	*p = point{}
	if lsn, err := input.Uint(strings.TrimPrefix(input.Trim(s), "LSN "), 63); err == nil {
		p.lsn = btrlog.LSN(lsn)
		return cli.OrElse(lsn == 0, errors.New("the first LSN is 1"), nil)
	}
	if err := p.moment.Set(s); err != nil {
		return fmt.Errorf("%w, or an LSN", err)
	}
	if p.moment.IsZero() { // it would mean the present
		return errors.New("that is a program's way to say that it has no time")
	}
	return nil
}

// stamp has every digit of a time, so that it names exactly one state when it is given to --at.
func stamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000000000Z") }

// state is how --json prints a transaction.
type state struct {
	LSN   btrlog.LSN `json:"lsn"`
	Time  time.Time  `json:"time,omitzero"`
	Bytes int64      `json:"bytes"` // of the database
}

func stateOf(c sqlitelog.Commit) state { return state{LSN: c.Last, Time: c.Time, Bytes: c.Size} }

func describe(c sqlitelog.Commit) string {
	if c.Time.IsZero() {
		return fmt.Sprintf("LSN %d, %s", c.Last, cli.HumanBytes(c.Size))
	}
	return fmt.Sprintf("LSN %d of %s, %s", c.Last, stamp(c.Time), cli.HumanBytes(c.Size))
}

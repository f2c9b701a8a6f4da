package mirrorcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/export"
	"github.com/btrlog/btrlog/integrations/mirror"
)

const rejoinLong = `Make the former home of promoted logs a copy of their new home. The usual flags name the new
home, and the --to flags the former one.

The command seals each log in the former home, which ends its writer. It saves the records
that only that side has to a file in the directory --save, and then gives them up there. The
files are exports, as from 'btrlog log export', and stay encrypted if the log is. A mirror
towards the former home then copies what is new.

It also lets a copy follow at once if its home has accepted a loss. It needs the right to read
in the new home, and the rights read, append, trim and delete in the other. If it fails or is
killed, run it again.`

func (g *group) rejoin() *cobra.Command {
	files := &surplusFiles{saved: map[string][]string{}}
	cmd := &cobra.Command{
		Use:               "rejoin [LOG...]",
		Short:             "Save what only the former home has, and make it a copy",
		Long:              rejoinLong,
		Example:           "  btrlog mirror rejoin --nodes west-1:4460 --to-nodes east-1:4460 --save lost-records",
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	cmd.Flags().StringVar(&files.dir, "save", "", "`directory` for the records that only the former home has; required")
	cli.RefuseZero(cmd.Flags(), "save")
	g.other.ClusterFlags(cmd)
	run := g.withBoth(func(ctx context.Context, cmd *cobra.Command, s sides, logs []string) error {
		if err := os.MkdirAll(files.dir, 0o700); err != nil {
			return fmt.Errorf("--save: %w", err)
		}
		done, err := mirror.Rejoin(ctx, s.from, s.to, g.options(cmd, logs), files.save)
		if err == nil && len(done) == 0 {
			return cli.AsBadValue(errors.New("the first cluster is the home of no log that the other has; " +
				"are the two sides swapped?"))
		}
		if failed := files.print(cmd.OutOrStdout(), done); err != nil || failed != nil {
			return cli.AsOutcome(errors.Join(err, failed))
		}
		advice := cli.OrElse(isMirrored(ctx, s.from, s.to), "",
			" Start 'btrlog mirror run' with the same two clusters.")
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "The former home has copies now.%s\n", advice)
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if files.dir == "" {
			return cli.Usagef("give --save, a directory for the records that only the former home has")
		}
		return run(cmd, args)
	}
	return cmd
}

// surplusFiles saves records. It is safe for concurrent use.
type surplusFiles struct {
	dir string

	mu    sync.Mutex
	saved map[string][]string // descriptions of the files, by log
}

// save gives a file its name only when it is whole and durable. The name says which records it has,
// so a repeated call can only replace it with the same content.
func (f *surplusFiles) save(_ context.Context, s mirror.Surplus) error {
	path := filepath.Join(f.dir, fmt.Sprintf("%s-%v-%d-%d.export", s.Log.Name, s.Log.ID, s.From, s.To))
	file, err := os.CreateTemp(f.dir, ".unfinished-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(file.Name()) }() // after the rename there is none
	records, err := writeExport(file, s)
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return err
	}
	// The directory may be new too.
	if err := errors.Join(syncDir(f.dir), syncDir(filepath.Dir(cli.Absolute(f.dir)))); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.saved[s.Log.Name] = append(f.saved[s.Log.Name], cli.Plural(records, "record")+" in "+path)
	return nil
}

func writeExport(w io.Writer, s mirror.Surplus) (records int64, _ error) {
	out := bufio.NewWriterSize(w, 1<<20)
	positions := s.Log.Options.Positions
	_, _ = out.Write(export.Head(s.Log.ID, positions, s.Log.KeyRing != "")) // the error stays for Flush
	encoder := export.Encoder{Positions: positions}
	for r, err := range s.Records {
		if err == nil {
			_, err = out.Write(encoder.Encode(r))
		}
		if err != nil {
			return records, err
		}
		records++
	}
	_, _ = out.Write(export.Append(nil, s.To, 0, export.End, nil))
	return records, out.Flush()
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (f *surplusFiles) print(w io.Writer, done []mirror.Rejoined) error {
	if len(done) == 0 {
		return nil
	}
	rows := [][]string{{"LOG", "SAVED", "WARNING"}}
	for _, log := range done {
		saved := cli.OrElse(log.Already, "nothing; it was a copy already", "nothing")
		if files := f.saved[log.Log]; len(files) > 0 {
			saved = strings.Join(files, ", ")
		}
		rows = append(rows, []string{log.Log, saved, cli.OrDash(log.Warning)})
	}
	return cli.PrintRows(w, rows)
}

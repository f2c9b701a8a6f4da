// Package archivecmd implements 'btrlog archive' and 'btrlog cost'.
package archivecmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/archivecheck"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

// Command returns the command 'btrlog archive'.
func Command(formats []own.Format) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "archive",
		Short: "Inspect the archived logs in the object store",
		Long: `Inspect the archived logs in the object store. Only 'gc --yes' changes anything. On a
secure cluster, ls and verify need the read operation, and show only the logs that your
credentials cover. With credentials for all logs, verify also needs the monitor operation,
even with --store. The gc command needs the read operation on all logs.

Without --store or --nodes, these commands connect to ` + cli.DefaultListen + `,
where 'btrlog dev' listens.`,
	}
	cli.Group(cmd)
	var c cli.Connection
	c.Flags(cmd)
	cmd.AddCommand(archiveList(&c), archiveVerify(&c, formats), archiveGC(&c))
	return cmd
}

// openArchive returns the cluster's archive. It is valid until the client is closed.
func openArchive(client *btrlog.Client) (*archive.Archive, error) {
	store, prefix := client.ObjectStore()
	return archive.New(store, archive.Options{Root: strings.TrimSuffix(prefix, "/")})
}

// archiveWork returns a context for a command's work on the archive. The context ends after
// --timeout without progress. All remaining work then fails at once, and whyEnded gives the reason.
func archiveWork(ctx context.Context, c *cli.Connection) (_ context.Context, stop func()) {
	return timelimit.WithoutProgress(ctx, c.Timeout, "the archive brought nothing new")
}

// whyEnded replaces err with the reason for the end of the work context, if that context has ended.
func whyEnded(work context.Context, err error) error {
	if err == nil || work.Err() == nil {
		return err
	}
	return cli.Hint(timelimit.WhyAfterRetries(work, err),
		"run the command again when the object store answers; --timeout gives it more time")
}

// archivedLog is the output of 'archive ls' for one log.
type archivedLog struct {
	Log     string          `json:"log"`
	ID      string          `json:"log_id"`
	Copies  int             `json:"copies"`
	Packed  int             `json:"packed"`          // copies stored in packs
	Bytes   int64           `json:"bytes"`           // stored size
	First   btrlog.LSN      `json:"first,omitempty"` // first untrimmed LSN
	Through btrlog.LSN      `json:"through,omitempty"`
	Gaps    int             `json:"gaps,omitempty"`   // ranges up to Through that no object has
	Ranges  []archivedRange `json:"ranges,omitempty"` // with NAME
}

// archivedRange is one archived copy of a range of records.
type archivedRange struct {
	First     btrlog.LSN   `json:"first"`
	Last      btrlog.LSN   `json:"last"`
	Epoch     btrlog.Epoch `json:"epoch"`
	Proven    btrlog.LSN   `json:"committed_through"`
	Bytes     int64        `json:"bytes"`                 // stored size
	Plain     int64        `json:"plain_bytes,omitempty"` // uncompressed size; known only in compressed packs
	Since     *time.Time   `json:"since,omitempty"`
	Object    string       `json:"object"`
	Offset    int64        `json:"offset"`
	Packed    bool         `json:"packed"`
	Duplicate bool         `json:"double"`
	Replaced  bool         `json:"replaced"`
}

func archiveList(c *cli.Connection) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:         "ls [NAME]",
		Aliases:     []string{"list"},
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Summarize the archive, or list the objects of one log",
		Long: `Summarize the archive of each log. With NAME, list every archived range of that log. A
range is either a whole object or part of a pack. A pack is an object that holds short
ranges of many logs.

Sizes are in stored bytes. For compressed ranges in packs, the uncompressed size is shown
too. For other ranges, use 'archive verify --deep' to get the uncompressed size.`,
		Example: `  btrlog archive ls
  btrlog archive ls orders
  btrlog archive ls --json orders | jq '.ranges[].bytes'`,
		Args: cli.AtMostOne("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per log")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		open := openArchives(cmd, c, client)
		done := cli.SlowNotice(cmd.ErrOrStderr(), "listing the archive")
		defer done()
		out, named := cmd.OutOrStdout(), len(args) > 0
		list := cli.NewListing(out, "LOG", "COPIES", "IN PACKS", "BYTES", "RECORDS")
		var failed failures
		logs := 0
		read := func(ctx context.Context, info *btrlog.LogInfo) (archivedLog, error) {
			a, err := open(protocol.LogID(info.ID))
			if err != nil {
				return archivedLog{}, err
			}
			contents, err := a.Contents(ctx, protocol.LogID(info.ID))
			if err != nil {
				return archivedLog{}, err
			}
			return describeArchived(info, contents, named), nil
		}
		err := eachLog(ctx, c, client, args, parallelListings, read, func(l *namedLog, d archivedLog) error {
			done() // the notice must not appear between rows
			if logs++; l.err != nil {
				failed.add(l.err)
			}
			switch {
			case l.err != nil && asJSON:
				return cli.PrintJSON(out, unlisted{l.info.Name, cli.OneLine(cli.Message(l.err))})
			case l.err != nil && named:
				return nil
			case l.err != nil:
				return list.Add(l.info.Name, "-", "-", "-", "not listed: "+cli.OneLine(cli.Message(l.err)))
			case asJSON:
				return cli.PrintJSON(out, d)
			case named:
				head := []string{"RECORDS", "EPOCH", "BYTES", "SINCE", "NOTE", "OBJECT"}
				return cli.PrintRows(out, append([][]string{head}, rangeRows(d)...))
			}
			records := cli.OrElse(d.First > 0 && d.First <= d.Through, cli.LSNRange(d.First, d.Through), "-")
			if d.Gaps > 0 {
				records += ", " + cli.Plural(int64(d.Gaps), "gap")
			}
			return list.Add(d.Log, fmt.Sprint(d.Copies), fmt.Sprint(d.Packed), cli.HumanBytes(d.Bytes), records)
		})
		if err == nil && logs == 0 && !asJSON {
			err = list.Add()
		}
		return cmp.Or(err, list.Flush(), failed.of(logs, "could not be listed"))
	})
	return cmd
}

// unlisted is the output of 'archive ls --json' for a log that could not be listed.
type unlisted struct {
	Log   string `json:"log"`
	Error string `json:"error"`
}

// failures counts per-log errors, so that a command can continue with the remaining logs.
type failures struct {
	first error
	n     int
}

func (f *failures) add(err error) {
	if f.first == nil {
		f.first = err
	}
	f.n++
}

// of returns a summary error for a command that processed the given number of logs, or nil if none
// failed. The caller has already printed each failure.
func (f *failures) of(logs int, what string) error {
	switch {
	case f.n == 0:
		return nil
	case logs == 1:
		return f.first
	}
	return fmt.Errorf("%s of %d %s; %s%w",
		cli.Plural(int64(f.n), "log"), logs, what, cli.OrElse(f.n > 1, "the first: ", ""), f.first)
}

func describeArchived(info *btrlog.LogInfo, c *archive.Contents, each bool) archivedLog {
	d := archivedLog{Log: info.Name, ID: cli.LogID(info), Copies: len(c.Stored), Through: btrlog.LSN(c.Through())}
	d.Gaps = len(archivecheck.Gaps(c, info, c.Through()))
	for _, s := range c.Stored {
		d.Bytes += s.Size
		if s.Packed {
			d.Packed++
		}
		if first := max(btrlog.LSN(s.Key.First), info.TrimBefore); first <= btrlog.LSN(s.Key.Last) &&
			(d.First == 0 || first < d.First) {
			d.First = first
		}
		if each {
			x := archivedRange{
				First:     btrlog.LSN(s.Key.First),
				Last:      btrlog.LSN(s.Key.Last),
				Epoch:     btrlog.Epoch(s.Key.Label),
				Proven:    btrlog.LSN(min(s.CLSN, s.Key.Last)),
				Bytes:     s.Size,
				Plain:     s.Content,
				Object:    s.Name,
				Offset:    s.Offset,
				Packed:    s.Packed,
				Duplicate: s.Duplicate,
				Replaced:  s.Replaced,
			}
			if !s.Since.IsZero() {
				since := s.Since.UTC()
				x.Since = &since
			}
			d.Ranges = append(d.Ranges, x)
		}
	}
	return d
}

func rangeRows(d archivedLog) (rows [][]string) {
	for _, s := range d.Ranges {
		since := "-"
		if s.Since != nil {
			since = cli.Stamp(*s.Since)
		}
		var notes []string
		if s.Proven < s.Last {
			notes = append(notes, fmt.Sprintf("committed through %d", s.Proven))
		}
		if s.Plain > s.Bytes {
			notes = append(notes, "uncompressed "+cli.HumanBytes(s.Plain))
		}
		if s.Duplicate {
			notes = append(notes, "duplicate")
		}
		if s.Replaced {
			notes = append(notes, "merged, will be deleted")
		}
		object := s.Object
		if s.Packed {
			object = fmt.Sprintf("%s at %d", s.Object, s.Offset)
		}
		rows = append(rows, []string{
			cli.LSNRange(s.First, s.Last), fmt.Sprint(s.Epoch), cli.HumanBytes(s.Bytes), since,
			cli.OrDash(strings.Join(notes, ", ")), object,
		})
	}
	return rows
}

package archivecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/archivecheck"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

const archiveVerifyLong = `Check that the archive is complete, for all logs or for the named ones. The check starts
at the trim point. It ends at the last record found in the archive, or later if a node
reports more records as archived. If an operator has accepted a loss of records, the check
skips the lost range. Duplicates (records stored twice in the same epoch) are counted but
are not an error.

With --deep, the command reads every byte and verifies every checksum and hash. Otherwise
it reads only the listings and the pack directories. In both modes, it asks the nodes for
each log's last archived LSN. Nodes that do not reply are skipped.

The command also checks the objects beside each log that its archived records need: the
checkpoints of a mount, base backups, compacted partitions and proofs. With --deep, it reads
them too. For an encrypted log, this part needs --key-file.

Segments may be archived out of order, so a gap is not always an error:

  not archived yet   a node of the log stores the records, and no node considers
                     them archived; this is not an error
  missing            a node considers the records archived, or all nodes of the
                     log reply and none stores them
  unknown            the records may be on a node that does not reply

A tenant's credentials cannot ask the nodes. Every gap is then unknown, and the check does
not notice if the newest objects are missing.

The exit code is 1 if records are missing, damaged or unknown, or if a log could not be
checked, as when its objects are in cold storage. A failure in one log does not stop the
checks of the others.`

func archiveVerify(c *cli.Connection, formats []own.Format) *cobra.Command {
	var asJSON, deep bool
	cmd := &cobra.Command{
		Use:         "verify [NAME...]",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Check the archive for missing or damaged records",
		Long:        archiveVerifyLong,
		Example: `  btrlog archive verify
  btrlog archive verify --deep orders
  btrlog archive verify --json | jq 'select(.sound | not)'`,
		ValidArgsFunction: c.CompleteName,
	}
	cmd.Flags().BoolVar(&deep, "deep", false, "read every byte and compare every checksum")
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per log")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		p := &sharedProgress{line: cli.NewProgress(cmd.ErrOrStderr(), "verified", 0), out: cmd.OutOrStdout()}
		defer p.line.Done()
		nodes, ask, err := askFirst(ctx, c, client)
		if err != nil {
			return err
		}
		x := archivecheck.New(archivecheck.Config{
			Client:      client,
			Open:        func(s objstore.Store) archivecheck.Archives { return openArchivesIn(s, cmd, c, client) },
			Ask:         ask,
			Formats:     formats,
			Deep:        deep,
			Progress:    p.add,
			ListTimeout: cli.ReplyTimeout,
		}, nodes)
		list := cli.NewListing(p, "LOG", "RECORDS", "COPIES", "BYTES", "DUPLICATES", "FOUND")
		sum := verified{lag: client.ListingLag(), unasked: ask == nil}
		limit := parallelListings
		if deep {
			limit = parallelReads
		}
		err = eachLog(ctx, c, client, args, limit, x.Check, func(l *namedLog, v *archivecheck.Verdict) error {
			if l.err != nil {
				v = &archivecheck.Verdict{Log: l.info.Name, Error: cli.OneLine(cli.Message(l.err))}
				if l.info.ID != 0 {
					v.ID = cli.LogID(&l.info)
				}
			}
			sum.add(v, l.err)
			switch {
			case asJSON:
				return cli.PrintJSON(p, v)
			case l.err != nil && len(args) == 1: // a single failed log needs no table
				return nil
			case l.err != nil:
				return list.Add(v.Log, "-", "-", "-", "-", "not checked: "+v.Error)
			}
			return list.Add(v.Log, cli.OrElse(v.First <= v.Through, cli.LSNRange(v.First, v.Through), "-"),
				fmt.Sprint(v.Copies), cli.HumanBytes(v.Bytes), fmt.Sprint(v.Duplicates), summaryOf(v))
		})
		if err == nil && sum.logs == 0 && !asJSON {
			err = list.Add()
		}
		return cmp.Or(err, list.Flush(), sum.err())
	})
	return cmd
}

// askFirst queries the nodes, and returns a function that does so again. Both results are nil if
// the credentials do not allow it.
func askFirst(
	ctx context.Context, c *cli.Connection, client *btrlog.Client,
) (first archivecheck.Nodes, again func(context.Context) (archivecheck.Nodes, error), _ error) {
	grant, limited := scope(c)
	if grant != nil && !grant.Has(auth.Monitor) {
		return nil, nil, nil
	}
	again = func(ctx context.Context) (archivecheck.Nodes, error) { return askNodes(ctx, c, client) }
	first, err := again(ctx)
	if limited && grant == nil && c.Files.Current().Token != "" && errors.Is(err, btrlog.ErrDenied) {
		return nil, nil, nil // only the nodes know what another issuer's token allows
	}
	return first, again, err
}

func askNodes(ctx context.Context, c *cli.Connection, client *btrlog.Client) (archivecheck.Nodes, error) {
	registered, err := client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	var rep admin.Report
	if err := rep.Ask(ctx, &c.Login, registered, min(c.Timeout, cli.ReplyTimeout)); err != nil {
		return nil, err
	}
	nodes := archivecheck.Nodes{}
	for _, n := range rep.Nodes {
		nodes[n.Name] = &archivecheck.Node{Incarnation: n.Incarnation, Retired: n.State == "retired",
			Answers: n.Answers, Problem: n.Problem, LogsByID: n.LogsByID}
	}
	return nodes, nil
}

// sharedProgress sums the progress of concurrent checks. It also passes the command's output on,
// after removing the progress line from the terminal.
type sharedProgress struct {
	mu             sync.Mutex
	line           *cli.Progress
	out            io.Writer
	records, bytes int64
}

func (p *sharedProgress) add(records, bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.records += records
	p.bytes += bytes
	p.line.Show(p.records, p.bytes)
}

func (p *sharedProgress) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.line.Done()
	return p.out.Write(b)
}

// verified counts the logs by result.
type verified struct {
	logs, bad, unknown int
	failed             failures
	lag                time.Duration // maximum listing lag
	unasked            bool          // the credentials do not allow asking the nodes
}

func (s *verified) add(v *archivecheck.Verdict, err error) {
	s.logs++
	if err != nil {
		s.failed.add(err)
		return
	}
	if len(v.Missing)+len(v.Damaged) > 0 {
		s.bad++
	}
	if len(v.Unknown) > 0 {
		s.unknown++
	}
}

func (s *verified) err() error {
	failed := s.failed.of(s.logs, "could not be checked")
	var found, hints []string
	if s.bad > 0 {
		found = append(found, fmt.Sprintf("%s of %d with records that are missing or damaged in the archive",
			cli.Plural(int64(s.bad), "log"), s.logs))
		if s.lag > 0 {
			hints = append(hints, fmt.Sprintf("records archived in the last %v may not be listed yet: run the command "+
				"again after that time", s.lag))
		}
		hints = append(hints, "restore the objects; nodes will archive again any records that they still store")
	}
	if s.unknown > 0 && s.unasked {
		found = append(found, fmt.Sprintf("%s of %d with records that are missing or not archived yet",
			cli.Plural(int64(s.unknown), "log"), s.logs))
		hints = append(hints, "run the command again later; if the gap stays, ask the cluster's operator to run it")
	} else if s.unknown > 0 {
		found = append(found, fmt.Sprintf("%s of %d with records that are missing or not archived yet, "+
			"depending on nodes that do not answer",
			cli.Plural(int64(s.unknown), "log"), s.logs))
		hints = append(hints, "run the command again when the nodes answer; 'btrlog cluster status' shows their state")
	}
	if len(found) == 0 {
		return failed
	}
	if failed != nil {
		found = append(found, cli.Message(failed))
		if hint := cli.Advice(failed); hint != "" {
			hints = append(hints, hint)
		}
	}
	return cli.Hint(errors.New(strings.Join(found, "; ")), strings.Join(hints, "; "))
}

// summaryOf describes a verdict in a few words.
func summaryOf(v *archivecheck.Verdict) string {
	var parts []string
	ranges := func(what string, rs []archivecheck.LSNs, why string) {
		if len(rs) == 0 {
			return
		}
		text := what + ": " + cli.LSNRange(rs[0].From, rs[0].To)
		if n := len(rs) - 1; n > 0 {
			text += fmt.Sprintf(" and %s more", cli.Plural(int64(n), "range"))
		}
		parts = append(parts, text+why)
	}
	ranges("missing", v.Missing, "")
	ranges("unknown whether missing or not archived yet", v.Unknown, " ("+strings.Join(v.Silent, ", ")+")")
	if len(v.Damaged) > 0 {
		text := "damaged: " + cli.OneLine(v.Damaged[0])
		if n := len(v.Damaged) - 1; n > 0 {
			text += fmt.Sprintf(" and %d more", n)
		}
		parts = append(parts, text)
	}
	if v.Sound {
		parts = append(parts, "sound")
	}
	if v.ObjectsSkipped {
		parts = append(parts, "objects "+v.Objects)
	}
	ranges("not archived yet", v.Pending, "")
	if v.Sound && v.Copies == 0 && len(v.Pending) == 0 {
		parts = append(parts, "no record is archived")
	}
	if len(v.Foreign) > 0 {
		parts = append(parts, fmt.Sprintf("foreign keys: %d", len(v.Foreign)))
	}
	return strings.Join(parts, "; ")
}

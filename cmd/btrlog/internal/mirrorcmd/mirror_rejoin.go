package mirrorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/cli"
)

const rejoinLong = `Make the former home of promoted logs a copy of their new home. --from names the new home, and
--to the former one.

The command checks both clusters, and prints its plan. It seals each log in the former home,
which ends its writer. It saves the records that only that side has to a file in the directory
--save, and then gives them up there. The files are exports, as from 'btrlog log export', and
stay encrypted if the log is. The objects that only that side has, such as checkpoints, base
backups and proofs, go into a tar file there. A mirror towards the former home then copies what
is new.

It does the same for a copy that has diverged from its original. If the new home has deleted a
log, it saves the same, and the mirror deletes the log after its delay. It names and leaves a
log that only the former home has. It exits with 1 if such a log is in the way of a copy.

It needs the right to read in the new home, and the rights read, append, trim and delete in the
other. Kafka's logs also need the right mirror. If it fails or is killed, run it again.`

// rejoined is a result in JSON.
type rejoined struct {
	Log     string     `json:"log"`
	Already bool       `json:"already"`
	Deleted bool       `json:"deleted,omitempty"`
	From    btrlog.LSN `json:"from,omitempty"`
	To      btrlog.LSN `json:"to,omitempty"`
	Objects int        `json:"objects,omitempty"`
	Files   []string   `json:"files,omitempty"`
	Warning string     `json:"warning,omitempty"`
	Holds   string     `json:"holds,omitempty"`
}

func (g *group) rejoin() *cobra.Command {
	files := &surplusFiles{saved: map[string][]savedFile{}}
	var overrule bool
	cmd := &cobra.Command{
		Use:               "rejoin [LOG...]",
		Short:             "Save what only the former home has, and make it a copy",
		Long:              rejoinLong,
		Example:           "  btrlog mirror rejoin --from west --to east --save lost-records",
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
	}
	f := cmd.Flags()
	f.StringVar(&files.dir, "save", "", "`directory` for what only the former home has; required")
	f.BoolVar(&overrule, "overrule", false, "also take a log of which neither cluster is the newer home")
	cli.RefuseZero(f, "save")
	g.other.ClusterFlags(cmd)
	g.planFlags(cmd)
	run := g.withBoth(func(ctx context.Context, cmd *cobra.Command, s sides, logs []string) error {
		if !g.dryRun {
			if err := files.prepare(); err != nil {
				return fmt.Errorf("nothing was changed: --save: %w", err)
			}
		}
		p := g.plan(cmd, logs)
		p.options.Overrule = overrule
		p.options.SaveObjects = files.saveObjects
		return rejoin(ctx, p, s, files)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if files.dir == "" && !g.dryRun {
			return cli.Usagef("give --save, a directory for the records that only the former home has")
		}
		return run(cmd, args)
	}
	return cmd
}

func rejoin(ctx context.Context, p *planned, s sides, files *surplusFiles) error {
	done, err := mirror.Rejoin(ctx, s.from, s.to, p.options, files.save)
	var inTheWay []string
	for _, log := range p.left() {
		if log.Blocks {
			inTheWay = append(inTheWay, log.Log)
		}
	}
	switch {
	case err != nil:
		err = cli.AsOutcome(err)
	case len(inTheWay) > 0:
		err = cli.AsOutcome(fmt.Errorf("not all logs can be protected until you have dealt with these, as the plan "+
			"says: %s", strings.Join(inTheWay, ", ")))
	case len(done) == 0 && !p.hasState(mirror.Orphaned): // an earlier call may have made those
		err = cli.AsBadValue(errors.New("the first cluster is the home of no log that the other has; " +
			"are the two sides swapped?"))
	}
	var results []rejoined
	for _, log := range done {
		results = append(results, rejoined{
			Log:     log.Log,
			Already: log.Already,
			Deleted: log.Deleted,
			Objects: log.Objects,
			From:    log.From,
			To:      log.To,
			Files:   files.pathsOf(log.Log),
			Warning: log.Warning,
			Holds:   log.Holds,
		})
	}

	return finish(p, results, err, func(w io.Writer) error {
		var last strings.Builder
		for _, log := range done {
			last.WriteString(holdsNotice(log.Log, log.Holds))
		}
		switch {
		case len(done) == 0:
			return nil
		case p.options.DryRun:
			return say(w, last.String()+nothingChanged)
		case err == nil && isMirrored(ctx, s.from, s.to):
			last.WriteString("The former home has copies now.\n")
		case err == nil:
			last.WriteString("The former home has copies now. Start 'btrlog mirror run' with the same two clusters.\n")
		}
		failed := cli.PrintRows(w, rejoinedRows(done, p.left(), files))
		_, err := io.WriteString(w, last.String())
		return errors.Join(failed, err)
	})
}

func rejoinedRows(done []mirror.Rejoined, left []mirror.Planned, files *surplusFiles) [][]string {
	rows := [][]string{{"LOG", "SAVED", "WARNING"}}
	for _, log := range done {
		var saved []string
		for _, file := range files.saved[log.Log] {
			saved = append(saved, cli.Plural(file.count, file.of)+" in "+file.path)
		}
		nothing := cli.OrElse(log.Already, "nothing; it was a copy already", "nothing")
		warning := cli.OrElse(log.Deleted, "its home has deleted it, and the mirror will follow", log.Warning)
		rows = append(rows, []string{log.Log, cmp.Or(strings.Join(saved, ", "), nothing), cli.OrDash(warning)})
	}
	for _, log := range left {
		rows = append(rows, []string{log.Log, "nothing; NOT rejoined", cli.OneLine(log.Problem)})
	}
	return rows
}

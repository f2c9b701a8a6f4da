package logcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
)

const markLong = `Say which kind of program owns a log. From then on, other programs cannot open the log for
appends, trim it, or give it a retention limit. They can still read it, and you can still
fence, move, recover and delete it. Marking a log does not disturb its writer.

A database marks its log when it opens it. Use this command for a log that no program has
marked, with the kind of its program: group, kafka, mount, pebble, postgres, rocksdb, slatedb
or sqlite. Your own program may have any other kind. A wrong kind would lock a program out,
so the command refuses one that nearly spells one of these.`

func logMark(c *cli.Connection) *cobra.Command {
	var mark btrlog.Mark
	var remove, sure, stranger bool
	cmd := &cobra.Command{
		Use:   "mark NAME",
		Short: "Reserve a log for one kind of program",
		Long:  markLong,
		Example: `  btrlog log mark --kind mount --label "MariaDB of the shop" --yes shop
  btrlog log mark --remove shop`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	markFlags(cmd, &mark)
	cmd.Flags().BoolVar(&remove, "remove", false, "remove the mark, so that any program can use the log")
	cmd.Flags().BoolVar(&sure, "yes", false, "confirm that the kind is that of the log's program")
	cmd.Flags().BoolVar(&stranger, "exact-kind", false, "take the kind even if it looks misspelt")
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		log, err := cli.InfoFor(ctx, client, "mark", args[0])
		if err != nil {
			return err
		}
		if meant := meantKind(mark.Kind); meant != "" && !stranger && log.Mark.Kind == "" {
			return cli.Usagef("log %q was not marked: did you mean --kind %s? That program could not open a log of "+
				"kind %s; if this is your own program's kind, add --exact-kind", log.Name, meant, mark.Kind)
		}
		if err := client.SetMark(ctx, args[0], log.ID, mark); err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s has the kind %v\n", args[0], mark)
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := meta.ProgramMark(mark).Check(); err != nil {
			return cli.AsUsage(err)
		}
		switch {
		case remove == (mark.Kind != ""):
			return cli.Usagef("give either --kind or --remove")
		case !remove && !sure:
			return cli.Usagef("log %q was not marked: a wrong kind would lock its own program out; "+
				"to confirm, repeat the command with --yes", args[0])
		}
		return run(cmd, args)
	}
	return cmd
}

func markFlags(cmd *cobra.Command, mark *btrlog.Mark) {
	f := cmd.Flags()
	f.StringVar(&mark.Kind, "kind", "", "the kind of program that owns the log, such as mount or pebble")
	f.StringVar(&mark.Label, "label", "", "text that tells operators what the log holds; needs --kind")
	f.BoolVar(&mark.Trimmable, "trimmable", false, "let anybody trim the log or limit its retention; needs --kind")
	cli.RefuseZero(f, "kind")
	cli.AllowZero(f, "label")
}

// override is the flag --as of the commands that a mark forbids.
type override struct{ kind string }

func (o *override) flag(cmd *cobra.Command) {
	cmd.Flags().StringVar(&o.kind, "as", "",
		"act as a program of this `kind`, which overrides the log's mark; this can destroy that program's data")
	cli.RefuseZero(cmd.Flags(), "as")
}

func (o *override) client(client *btrlog.Client) *btrlog.Client {
	return client.As(btrlog.Mark{Kind: o.kind})
}

// explain adds the next step to a refusal.
func (*override) explain(err error) error {
	if !errors.Is(err, btrlog.ErrWrongKind) {
		return err
	}
	return cli.Hint(err, "only if you accept that this may destroy its data, give its kind with --as")
}

// describeTimeout limits the look at a log for a prompt, which must also work without a cluster.
const describeTimeout = time.Second

// atStake says what each kind of program loses with its log.
var atStake = map[string]string{
	"group":    "the order of the group, and its members would stay held ('btrlog group delete' releases them)",
	"kafka":    "data of the Kafka gateway, which would not know (delete a topic with Kafka's tools instead)",
	"mount":    "all files of the mount, and their checkpoints",
	"pebble":   "all writes that Pebble needs to recover from a checkpoint",
	"postgres": "the WAL of PostgreSQL, and its base backups",
	"rocksdb":  "all writes that RocksDB needs to recover from a checkpoint",
	"slatedb":  "all writes that SlateDB has not flushed",
	"sqlite":   "the whole database, of which a local file is only a copy",
}

// goesWith completes the prompt of 'log delete'. It is empty for a log without a mark, and if the
// cluster does not answer at once.
func goesWith(c *cli.Connection, cmd *cobra.Command, name string) string {
	ctx, cancel := context.WithTimeout(cmd.Context(), describeTimeout)
	defer cancel()
	client, err := c.Connect(ctx, cmd)
	if err != nil {
		return ""
	}
	defer func() { _ = client.Close() }() // nothing was written
	info, err := client.Info(ctx, name)
	if err != nil || info.Mark.Kind == "" {
		return ""
	}
	lost := atStake[info.Mark.Kind]
	if lost == "" {
		lost = "that program's data"
	}
	if b, err := client.Belongings(ctx, info); err == nil && b.HasParts() {
		lost += "; " + cli.DescribeWhole(info, b)
	}
	return fmt.Sprintf("it belongs to a program of kind %v, and holds %s; ", info.Mark, lost)
}

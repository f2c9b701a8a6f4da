// Package benchcmd implements 'btrlog bench'.
package benchcmd

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

const benchLong = `Measure a cluster from this host. Run the command where your writer will run. It has three
parts, and each lasts as long as --for:

  lone  commits one record at a time to one log
  load  appends at --rate, at random times; latency counts from when an append was due
  top   appends as fast as the logs' windows allow; this slows the cluster's other logs

The part lone also says how much of a commit is network. That is the shortest round trip
to a write quorum that writes nothing. What a commit adds counts as disk, including the
nodes' own work and other logs' writes. The rest is waiting, for a CPU or in the network.
What a record above 1 KiB adds is shown apart.

The command creates logs of the kind bench. Even after a failure, Ctrl-C or SIGHUP, it
deletes them and prints the finished parts. Your credentials must allow create, append
and delete.`

// The parts of a benchmark.
const (
	partLone = "lone"
	partLoad = "load"
	partTop  = "top"
)

const (
	// mostRate is more than one generator can offer.
	mostRate = 10_000_000
	// leastAppends keeps the part load from ending without a latency.
	leastAppends = 10
	mostLogs     = 10_000
)

type options struct {
	cli.Connection
	size       cli.ByteSize
	logs, rate int
	length     time.Duration
	parts      []string
	prefix     string
	shape      btrlog.LogOptions
	json       bool
}

// Command returns the command 'btrlog bench'.
func Command() *cobra.Command {
	o := options{size: smallBytes}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure the latency and the top rate of a cluster",
		Long:  benchLong,
		Example: `  btrlog bench
  btrlog bench --size 8KiB --logs 16 --rate 20000
  btrlog bench --only lone --json | jq .lone.split`,
		Args: cli.NoArgs,
	}
	o.Flags(cmd)
	f := cmd.Flags()
	f.Var(&o.size, "size", "size of each record")
	f.IntVar(&o.logs, "logs", 1, "number of logs in the parts load and top")
	f.IntVar(&o.rate, "rate", 1000, "appends per second in the part load, over all logs")
	f.DurationVar(&o.length, "for", 5*time.Second, "how long each part measures")
	f.StringSliceVar(&o.parts, "only", nil, "comma-separated `parts` to run: lone, load or top (default: all)")
	f.StringVar(&o.prefix, "prefix", "",
		"begin the logs' names with this `text` (default: the prefix or the tenant of your credentials)")
	f.StringVar((*string)(&o.shape.Survive), "survive", "", "the logs' `profile`, as in 'btrlog log create'")
	f.IntVar(&o.shape.Replicas, "n", 0, "number of nodes that store each log (default 3)")
	cli.RefuseZero(f, "size", "logs", "rate", "for", "only", "prefix", "survive", "n")
	cli.JSONFlag(cmd, &o.json, "the results as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := o.check(); err != nil {
			return err
		}
		return o.With(o.run)(cmd, args)
	}
	return cmd
}

func (o *options) runs(part string) bool { return len(o.parts) == 0 || slices.Contains(o.parts, part) }

func (o *options) check() error {
	for _, part := range o.parts {
		if !slices.Contains([]string{partLone, partLoad, partTop}, part) {
			return cli.Usagef("--only %.40q is not one of lone, load, top", part)
		}
	}
	switch {
	case o.size > btrlog.MaxRecordBytes:
		return cli.Usagef("--size is above the largest record, %s", cli.HumanBytes(btrlog.MaxRecordBytes))
	case o.logs > mostLogs:
		return cli.Usagef("--logs is above %d", mostLogs)
	case o.rate > mostRate:
		return cli.Usagef("--rate is above %d, which one command cannot offer", mostRate)
	case o.runs(partLoad) && float64(o.rate)*o.length.Seconds() < leastAppends:
		return cli.Usagef("--rate %d and --for %v make fewer than %d appends; raise one of them",
			o.rate, o.length, leastAppends)
	}
	return nil
}

func (o *options) run(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
	if !o.runs(partLoad) && !o.runs(partTop) {
		o.logs = 1
	}
	logs := newScratchLogs(client, o.prefix, o.Grant(), o.logs)
	if err := logs.checkRights(ctx); err != nil {
		return err
	}

	// Nothing goes to standard output while the logs exist, because a closed pipe ends the process.
	ctx, release := cli.OutlastTerminal(ctx)
	status := newProgress(cmd.ErrOrStderr())
	cmd.PrintErrln("if this command is killed, " + logs.advice())
	r, err := o.measure(ctx, logs, status)
	err = cli.Interrupted(ctx, err)
	left := status.during("deleting the logs", 0, func() error { return logs.remove(context.WithoutCancel(ctx)) })
	release()
	if r.Lone != nil || r.Load != nil || r.Top != nil {
		err = cmp.Or(err, r.print(cmd.OutOrStdout(), o.json))
	}
	if left != nil {
		return logs.leftBehind(err, left)
	}
	return err
}

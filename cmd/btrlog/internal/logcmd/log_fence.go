package logcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

// fenceJSON is what --json prints.
type fenceJSON struct {
	Log   string       `json:"log"`
	Epoch btrlog.Epoch `json:"epoch"`
	// Tail is the last committed LSN. It cannot change until the log is opened again.
	Tail btrlog.LSN `json:"tail"`
	// Repaired is the number of in-doubt LSNs that the takeover rewrote and committed.
	Repaired int `json:"repaired_lsns"`
	// Before is the previous writer, and Old is its epoch. Old is 0 if the log was never opened.
	Before string       `json:"opener_before,omitempty"`
	Old    btrlog.Epoch `json:"epoch_before"`
}

func logFence(c *cli.Connection) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:         "fence NAME",
		Annotations: cli.Traits(cli.Final, cli.SuggestsList),
		Short:       "Fence the writer of a log and determine the log's tail",
		Long: `Fence the current writer of a log. From then on, that writer cannot commit any more
records. This is true wherever the writer runs, even before the writer notices that it is
fenced. Appends that were in flight are either committed or discarded. The command prints
the log's tail, which stays the same until the log is opened again.

The command opens the log and closes it immediately, without appending. The next writer
opens the log as usual.

If the command fails, the writer may already be fenced. Run the command again.`,
		Example: `  btrlog log fence orders
  btrlog log fence --json orders | jq .tail`,
		Args: cli.OneArg("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	cli.JSONFlag(cmd, &asJSON, "the epoch, the tail and the previous writer as one JSON object")
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		before, err := cli.InfoFor(ctx, client, "fence", args[0])
		if err != nil {
			return err
		}
		w, err := client.OpenWriter(ctx, args[0], btrlog.WriterOptions{NoAppends: true, Log: before.ID})
		if err != nil {
			return err
		}
		// The open has already fenced the writer and determined the tail. A failed Close loses
		// nothing, because the next open recovers the tail.
		closing, done := context.WithTimeout(context.Background(), c.Timeout)
		_ = w.Close(closing)
		done()
		now := w.Info()
		res := fenceJSON{now.Log, now.Epoch, now.Recovered, now.Repaired, before.Opener, before.Epoch}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), res)
		}
		whose := "nobody had opened it before"
		if res.Old != 0 {
			whose = fmt.Sprintf("epoch %d, opened by %s, can no longer append", res.Old,
				cli.OrDash(cli.Printable(res.Before)))
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s is fenced since epoch %d, its tail is LSN %d; %s\n",
			res.Log, res.Epoch, res.Tail, whose)
		return err
	})
	return cmd
}

package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cluster/heal"
)

func clusterRebalance(c *cli.Connection) *cobra.Command {
	var wait admin.WaitFlags
	var plan, yes, cancel bool
	cmd := &cobra.Command{
		Use:   "rebalance --plan | --yes | --cancel",
		Short: "Even out the load, so that new nodes take their share",
		Long: `Move logs from the busiest nodes to the others. A log's load is its unarchived bytes plus
one minute of appends at the current rate. A node's share grows with its shards. No move
changes how many zones a log spans, or weakens its profile. Writers are not interrupted.

--plan only shows the moves. --yes plans again and carries the moves out. If the leading
node stops meanwhile, the next leader plans the rest again and continues. The command
fails if moves were dropped. --cancel drops the moves that have not begun.`,
		Example: `  btrlog cluster rebalance --plan
  btrlog cluster rebalance --yes`,
		Args: cli.NoArgs,
	}
	cmd.Flags().BoolVar(&plan, "plan", false, "show the moves, and change nothing")
	cmd.Flags().BoolVar(&yes, "yes", false, "carry out the moves")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "end the rebalance that is under way, if any")
	wait.Flags(cmd)
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		h := &admin.Healer{Connection: c, Client: client}
		if cancel {
			return cancelRebalance(ctx, cmd, h, &wait)
		}
		reply, err := h.Send(ctx, cmd, heal.Request{Verb: cli.OrElse(yes, heal.Rebalance, heal.Plan)})
		if err != nil {
			return err
		}
		if reply.Balance == nil {
			return errors.New("the node's reply has no plan")
		}
		if wait.AsJSON {
			err = cli.PrintJSON(cmd.OutOrStdout(), reply.Balance)
		} else {
			err = printBalance(cmd.OutOrStdout(), reply.Balance, plan)
		}
		if err != nil || plan || len(reply.Balance.Moves) == 0 {
			return err
		}
		_, err = h.Await(ctx, cmd, &wait, reply.Status, "rebalance", func(s *heal.Status) (heal.Work, bool, error) {
			done := s.Rebalancing.Logs == 0 && !s.Replanning
			if done && s.CutShort != "" {
				return s.Rebalancing, true, cutShortError(s)
			}
			return s.Rebalancing, done, nil
		})
		if err == nil && !wait.AsJSON && !wait.NoWait {
			_, err = fmt.Fprintln(cmd.OutOrStdout(), "the rebalance is complete")
		}
		return err
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if plan && yes || (plan || yes) == cancel {
			return cli.Usagef("give one of --plan to see the moves, --yes to carry them out, or --cancel")
		}
		return run(cmd, args)
	}
	return cmd
}

func cancelRebalance(ctx context.Context, cmd *cobra.Command, h *admin.Healer, wait *admin.WaitFlags) error {
	reply, err := h.Send(ctx, cmd, heal.Request{Verb: heal.Cancel})
	if err != nil {
		return err
	}
	if wait.AsJSON {
		return cli.PrintJSON(cmd.OutOrStdout(), reply.Status)
	}
	_, err = fmt.Fprintln(cmd.OutOrStdout(), "no rebalance is under way now; moves that have begun may still finish")
	return err
}

func cutShortError(s *heal.Status) error {
	text := "the rebalance is not complete: " + cli.Printable(s.CutShort)
	if s.Dropped > 0 {
		text += "; the healer dropped " + cli.Plural(int64(s.Dropped), "move")
	}
	return cli.Hint(errors.New(text), "check 'btrlog cluster status', then run the command again")
}

func printBalance(w io.Writer, b *heal.Balance, listMoves bool) error {
	rows := [][]string{{"NODE", "LOAD NOW", "LOAD AFTER"}}
	for _, n := range b.Nodes {
		rows = append(rows, []string{string(n.Node), cli.HumanBytes(int64(n.Before)), cli.HumanBytes(int64(n.After))})
	}
	if err := cli.PrintRows(w, rows); err != nil {
		return err
	}
	var bytes uint64
	rows = [][]string{{"LOG", "UNARCHIVED", "FROM", "TO"}}
	for i, m := range b.Moves {
		if bytes += m.Bytes; i < admin.FirstLogs {
			rows = append(rows,
				[]string{m.Log, cli.HumanBytes(int64(m.Bytes)), strings.Join(m.From, " "), strings.Join(m.To, " ")})
		}
	}
	_, err := fmt.Fprintf(w, "\n%s of %s; the busiest node goes from %.2f to %.2f times the mean load\n",
		cli.Plural(int64(len(b.Moves)), "move"), cli.HumanBytes(int64(bytes)), b.Before, b.After)
	if err != nil || !listMoves || len(b.Moves) == 0 {
		return err
	}
	if err = cli.PrintRows(w, rows); err == nil && len(b.Moves) > admin.FirstLogs {
		_, err = fmt.Fprintf(w, "and %d more; --json lists them\n", len(b.Moves)-admin.FirstLogs)
	}
	return err
}

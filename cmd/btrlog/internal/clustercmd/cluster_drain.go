package clustercmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/protocol"
)

func clusterDrain(c *cli.Connection) *cobra.Command {
	var wait admin.WaitFlags
	req := heal.Request{Verb: heal.Drain}
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all logs off a node, without interrupting their writers",
		Long: `Move all logs off a node. The node gets no new logs, and the drain is done when no log's
metadata names the node. Writers pause briefly while their log moves, but see no error.

The command changes nothing if a log has nowhere to go without breaking its profile. It
then names those logs. A drain survives restarts of any node, and goes on if you interrupt
this command. Repeat the command to see the progress again, or cancel the drain with
'btrlog cluster undrain'.

You do not need to drain a node to restart it; see 'btrlog cluster roll'.`,
		Example: `  btrlog cluster drain --reason 'new disks' n3
  btrlog cluster drain --to n7 n3    # n7 takes the logs wherever their profiles allow`,
		Args: cli.OneArg("the node's name"), ValidArgsFunction: cobra.NoFileCompletions,
	}
	f := cmd.Flags()
	f.StringVar((*string)(&req.Successor), "to", "", "the `node` that should take the logs (default: all other nodes)")
	f.StringVar(&req.Reason, "reason", "", "why the node is drained; it is stored with the node")
	f.BoolVar(&req.Force, "force", false, "begin even if some logs have nowhere to go yet")
	wait.Flags(cmd)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		req.Node = protocol.NodeID(args[0])
		return emptyNode(ctx, cmd, &admin.Healer{Connection: c, Client: client}, req, &wait)
	})
	return cmd
}

func clusterReplace(c *cli.Connection) *cobra.Command {
	var wait admin.WaitFlags
	req := heal.Request{Verb: heal.Replace}
	cmd := &cobra.Command{
		Use:         "replace OLD NEW",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Replace a dead node in all its logs now",
		Long: `Replace a dead node in all its logs, without waiting for --replace-after. NEW takes each log
whose profile allows that, and other nodes take the rest. Writers are not interrupted. The
command changes nothing while OLD answers.

If a node runs again with an empty disk, name it twice. Its logs then adopt the new disk.

OLD stays drained afterwards. Remove it with 'btrlog cluster retire', or use it again with
'btrlog cluster undrain'.`,
		Example: `  btrlog cluster replace n3 n4
  btrlog cluster replace n3 n3    # n3 has a new disk`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 2 {
				return cli.Usagef("two arguments are needed: the old node and the new one")
			}
			return nil
		},
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().StringVar(&req.Reason, "reason", "", "why the node is replaced; it is stored with the node")
	wait.Flags(cmd)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		req.Node, req.Successor = protocol.NodeID(args[0]), protocol.NodeID(args[1])
		return emptyNode(ctx, cmd, &admin.Healer{Connection: c, Client: client}, req, &wait)
	})
	return cmd
}

// emptyNode sends a drain or a replacement, and waits until the node's logs have moved.
func emptyNode(ctx context.Context, cmd *cobra.Command, h *admin.Healer, req heal.Request,
	wait *admin.WaitFlags) error {
	reply, err := h.Send(ctx, cmd, req)
	if err != nil {
		return err
	}
	adopts := req.Node == req.Successor
	result := heal.Emptying{Node: req.Node}
	left := func(s *heal.Status) (heal.Work, bool, error) {
		i := slices.IndexFunc(s.Emptying, func(e heal.Emptying) bool { return e.Node == req.Node })
		switch {
		case i >= 0:
			result = s.Emptying[i]
		case s.Scanning: // a new leader does not know the node yet
		case adopts:
			result = heal.Emptying{Node: req.Node, Done: true}
		default:
			return result.Work, false, fmt.Errorf("node %s is no longer draining; was it undrained?", req.Node)
		}
		return result.Work, result.Done, nil
	}
	_, err = h.Await(ctx, cmd, wait, reply.Status, fmt.Sprintf("%s %s", req.Verb, req.Node), left)
	out := cmd.OutOrStdout()
	switch {
	case wait.AsJSON:
		if failed := cli.PrintJSON(out, result); err == nil {
			err = failed
		}
	case err != nil:
	case !result.Done:
		_, err = fmt.Fprintf(out, "the logs of node %s are moving; repeat the command to wait for them\n", req.Node)
	case adopts:
		_, err = fmt.Fprintf(out, "no log names an earlier disk of node %s\n", req.Node)
	default:
		_, err = fmt.Fprintf(out, "node %s is drained: no log names it\n", req.Node)
	}
	return err
}

func clusterUndrain(c *cli.Connection) *cobra.Command {
	return &cobra.Command{
		Use:   "undrain NODE",
		Short: "Cancel a drain, and let the node take logs again",
		Long: `Cancel a drain, or end a finished one. The node takes new logs again. Logs that have moved
stay where they are; 'btrlog cluster rebalance' gives the node its share back.`,
		Example: "  btrlog cluster undrain n3",
		Args:    cli.OneArg("the node's name"), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: simpleVerb(c, heal.Undrain, "node %s is active\n"),
	}
}

func clusterRetire(c *cli.Connection) *cobra.Command {
	return &cobra.Command{
		Use:         "retire NODE",
		Annotations: cli.Traits(cli.Final),
		Short:       "Permanently remove a stopped, unused node from the cluster",
		Long: `Permanently remove a node from the cluster. No logs are placed on a retired node, and
'cluster status' no longer queries it. The name of a retired node cannot be reused.

If the node is running or a log uses it, the command changes nothing. Move its logs with
'btrlog cluster drain' first. To reuse the machine later, give it a new --id and an empty
--dir.`,
		Example: `  btrlog cluster drain n3
  btrlog cluster retire n3    # after you have stopped n3`,
		Args: cli.OneArg("the node's name"), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: simpleVerb(c, heal.Retire, "node %s is retired\n"),
	}
}

// simpleVerb runs a verb that takes a node's name and is complete when the call returns.
func simpleVerb(c *cli.Connection, verb heal.Verb, done string) func(*cobra.Command, []string) error {
	return c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		h := admin.Healer{Connection: c, Client: client}
		if _, err := h.Send(ctx, cmd, heal.Request{Verb: verb, Node: protocol.NodeID(args[0])}); err != nil {
			return err
		}
		_, err := fmt.Fprintf(cmd.OutOrStdout(), done, args[0])
		return err
	})
}

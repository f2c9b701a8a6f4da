package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
)

const nodesLong = `List the registered nodes of a cluster, sorted by name. The list shows each node's zone,
address, state and incarnation. The incarnation changes when a node's disk is replaced.
These details come from the metadata, so the command also works while nodes are down.
While the object store is down, they come from one of the --nodes.

The command also asks each node how it authenticates clients, and waits two seconds at
most. A dash means that the node did not report its method. Warnings below the list name
nodes that admit clients without credentials. If you are allowed the monitor operation,
the warnings also name credentials that expire soon. For the nodes' health, use
'btrlog cluster status'.

Without --store or --nodes, the command connects to ` + cli.DefaultListen + `,
where 'btrlog dev' listens.`

// nodeJSON is a node as --json prints it.
type nodeJSON struct {
	Name        string `json:"name"`
	Zone        string `json:"zone,omitempty"`
	UDP         string `json:"udp"`
	HTTP        string `json:"http"`
	Shards      int    `json:"shards"`
	State       string `json:"state"`
	Incarnation string `json:"incarnation"`
	admin.NodeSecurity
}

// NodesCommand returns the command 'btrlog nodes'.
func NodesCommand() *cobra.Command {
	var c cli.Connection
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "List the nodes of a cluster, by name",
		Long:  nodesLong,
		Example: `  btrlog nodes
  btrlog nodes --json | jq -r 'select(.state == "active") | .udp'`,
		Args: cli.NoArgs,
	}
	c.Flags(cmd)
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per node")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var nodes []btrlog.NodeInfo
		var outage error
		err := admin.WithOrWithoutStore(cmd, &c, func(client *btrlog.Client) (err error) {
			nodes, err = client.Nodes(cmd.Context())
			return err
		}, func(o *admin.Outage) error {
			nodes, outage = admin.NodeInfos(o.Nodes), o.Err
			_, err := fmt.Fprintln(cmd.ErrOrStderr(), cli.Printable(o.Store.Sentence()),
				"This is the list that a node last read.")
			return err
		})
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), min(c.Timeout, admin.GlanceTimeout))
		defer cancel()
		list := make([]nodeJSON, len(nodes))
		var wg sync.WaitGroup
		for i, n := range nodes {
			if n.State == "active" && (n.Failed || n.Stopped) {
				n.State = cli.OrElse(n.Failed, "failed", "stopped")
			}
			list[i] = nodeJSON{
				n.Name, n.Zone, n.UDP, n.HTTP, n.Shards, n.State, cli.Incarnation(n.Incarnation), admin.NodeSecurity{},
			}
			if n.State != "retired" {
				wg.Go(func() { list[i].NodeSecurity = admin.AskSecurity(ctx, &c.Login, n) })
			}
		}
		wg.Wait()
		return cmp.Or(printNodes(cmd.OutOrStdout(), asJSON, list), outage)
	}
	return cmd
}

func printNodes(w io.Writer, asJSON bool, list []nodeJSON) error {
	if asJSON {
		for _, n := range list {
			if err := cli.PrintJSON(w, n); err != nil {
				return err
			}
		}
		return nil
	}
	rows := [][]string{{"NAME", "ZONE", "ADDRESS", "STATE", "SHARDS", "INCARNATION", "AUTH"}}
	var notes string
	for _, n := range list {
		rows = append(rows, []string{n.Name, cli.OrDash(n.Zone), cli.Printable(n.UDP), n.State, fmt.Sprint(n.Shards),
			n.Incarnation, cli.OrDash(cli.Printable(string(n.Auth)))})
		for _, note := range n.Notes() {
			notes += n.Name + ": " + note + "\n"
		}
	}
	if err := cli.PrintRows(w, rows); err != nil {
		return err
	}
	_, err := io.WriteString(cli.Escaping{Writer: w}, notes)
	return err
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/node"
)

const nodesLong = `List the registered nodes of a cluster, sorted by name. The list shows each node's zone,
address, state and incarnation. The incarnation changes when a node's disk is replaced.
These details come from the metadata, so the command also works while nodes are down.

The command also asks each node how it authenticates clients, and waits two seconds at
most. A dash means that the node did not report its method. Warnings below the list name
nodes that admit clients without credentials. If you are allowed the monitor operation,
the warnings also name credentials that expire soon. For the nodes' health, use
'btrlog cluster status'.

Without --store or --nodes, the command connects to ` + defaultListen + `,
where 'btrlog dev' listens.`

// glanceTimeout is the longest that 'btrlog nodes' waits for a node that is down.
const glanceTimeout = 2 * time.Second

// nodeJSON is a node as --json prints it.
type nodeJSON struct {
	Name        string `json:"name"`
	Zone        string `json:"zone,omitempty"`
	UDP         string `json:"udp"`
	HTTP        string `json:"http"`
	Shards      int    `json:"shards"`
	State       string `json:"state"`
	Incarnation string `json:"incarnation"`
	nodeSecurity
}

func nodesCommand() *cobra.Command {
	var c connection
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "List the nodes of a cluster, by name",
		Long:  nodesLong,
		Example: `  btrlog nodes
  btrlog nodes --json | jq -r 'select(.state == "active") | .udp'`,
		Args: noArgs,
	}
	c.flags(cmd)
	jsonFlag(cmd, &asJSON, "one line of JSON per node")
	cmd.RunE = c.with(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		nodes, err := client.Nodes(ctx)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, min(c.timeout, glanceTimeout))
		defer cancel()
		list := make([]nodeJSON, len(nodes))
		var wg sync.WaitGroup
		for i, n := range nodes {
			if n.State == "active" && (n.Failed || n.Stopped) {
				n.State = orElse(n.Failed, "failed", "stopped")
			}
			list[i] = nodeJSON{
				n.Name, n.Zone, n.UDP, n.HTTP, n.Shards, n.State, incarnation(n.Incarnation), nodeSecurity{},
			}
			if n.State != "retired" {
				wg.Go(func() { list[i].nodeSecurity = c.askSecurity(ctx, n) })
			}
		}
		wg.Wait()
		return printNodes(cmd.OutOrStdout(), asJSON, list)
	})
	return cmd
}

// askSecurity returns as much as the node tells the user, which may be nothing.
func (l *login) askSecurity(ctx context.Context, n btrlog.NodeInfo) nodeSecurity {
	s, err := l.askStatus(ctx, httpAddress(n))
	if errors.Is(err, btrlog.ErrDenied) {
		err = l.getJSON(ctx, httpAddress(n), node.IdentityPath, &s.Identity)
	}
	switch {
	case errors.Is(err, auth.ErrNoTLS):
		return nodeSecurity{Warnings: []string{err.Error()}}
	case err != nil || string(s.Node) != n.Name:
		return nodeSecurity{}
	}
	return securityOf(s)
}

func printNodes(w io.Writer, asJSON bool, list []nodeJSON) error {
	if asJSON {
		for _, n := range list {
			if err := printJSON(w, n); err != nil {
				return err
			}
		}
		return nil
	}
	rows := [][]string{{"NAME", "ZONE", "ADDRESS", "STATE", "SHARDS", "INCARNATION", "AUTH"}}
	var notes string
	for _, n := range list {
		rows = append(rows, []string{n.Name, orDash(n.Zone), printable(n.UDP), n.State, fmt.Sprint(n.Shards),
			n.Incarnation, orDash(printable(string(n.Auth)))})
		for _, note := range n.notes() {
			notes += n.Name + ": " + note + "\n"
		}
	}
	if err := printRows(w, rows); err != nil {
		return err
	}
	_, err := io.WriteString(escaping{w}, notes)
	return err
}

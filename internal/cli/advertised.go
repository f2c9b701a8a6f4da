package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/parallel"
	"github.com/btrlog/btrlog/internal/node"
)

// AdviceOnAdvertised explains why nodes that run seem to be down, if one of --nodes does not answer
// at the address that it advertises. Otherwise it returns "".
func (c *Connection) AdviceOnAdvertised(cmd *cobra.Command, client *btrlog.Client) string {
	cfg, err := c.Config(cmd)
	if err != nil || len(cfg.Nodes) == 0 {
		return ""
	}
	ctx := cmd.Context()
	listing, cancel := context.WithTimeout(ctx, min(c.Timeout, probeTimeout))
	defer cancel()
	listed, err := client.Nodes(listing)
	if err != nil {
		return ""
	}
	advice := make([]string, len(cfg.Nodes))
	_ = parallel.Each(ctx, len(advice), parallel.Indexes(advice), func(ctx context.Context, i int) error {
		advice[i] = c.compareAddresses(ctx, cfg.Nodes[i], listed)
		return nil // a node that does not answer gives no advice
	})
	return cmp.Or(advice...)
}

func (c *Connection) compareAddresses(ctx context.Context, given string, listed []btrlog.NodeInfo) string {
	advertised := func(n btrlog.NodeInfo) string { return cmp.Or(n.HTTP, n.UDP) }
	if slices.ContainsFunc(listed, func(n btrlog.NodeInfo) bool { return advertised(n) == given }) {
		return ""
	}
	nameAt := func(address string) string {
		ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, probeTimeout))
		defer cancel()
		var id node.Identity
		if c.GetJSON(ctx, address, node.IdentityPath, &id) != nil {
			return ""
		}
		return string(id.Node)
	}
	name := nameAt(given)
	i := slices.IndexFunc(listed, func(n btrlog.NodeInfo) bool { return n.Name == name })
	if i < 0 || nameAt(advertised(listed[i])) == name {
		return ""
	}
	return fmt.Sprintf("node %s answers at %s, but not at %s, which it advertises, so from here it seems to be down; "+
		"run the command where that address works, or change the node's --advertise",
		name, given, advertised(listed[i]))
}

// explainMissing replaces the advice to start nodes if they are only out of this host's reach.
func (c *Connection) explainMissing(cmd *cobra.Command, client *btrlog.Client, err error) error {
	var e *btrlog.Error
	if !errors.As(err, &e) || len(e.Missing) == 0 || !strings.Contains(Advice(err), adviceOnMissing) {
		return err
	}
	advice := c.AdviceOnAdvertised(cmd, client)
	if advice == "" {
		return err
	}
	// A command may have added a warning to the usual advice.
	return Hint(err, strings.Replace(Advice(err), adviceOnMissing, advice, 1))
}

package accesscmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
)

// catalogGuard refuses a prefix that reaches the catalog of Kafka's gateways. The commands do not
// ask the cluster, so it knows a catalog by its usual name, or by a prefix that reaches into the
// word "catalog". A prefix that merely ends in a hyphen is too common to refuse.
type catalogGuard struct{ notKafka bool }

func (c *catalogGuard) define(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&c.notKafka, "not-kafka", false,
		"allow a --prefix that reaches into NAME-catalog, because no Kafka gateways have that --name")
}

func (c *catalogGuard) check(g auth.Grant) error {
	if g.Prefix == "" || g.Tenant != "" {
		return nil
	}
	danger := "read their users"
	if g.Has(auth.Append) {
		danger = "make itself their administrator"
	}
	if strings.HasPrefix(auth.DefaultCatalog, g.Prefix) {
		return cli.Usagef("the prefix %q reaches the log %s of Kafka's gateways, with which a client could %s; "+
			"give a longer prefix, one with a dot, or a --tenant", g.Prefix, auth.DefaultCatalog, danger)
	}

	hyphen := strings.LastIndexByte(g.Prefix, '-')
	if c.notKafka || hyphen <= 0 || hyphen == len(g.Prefix)-1 {
		return nil
	}
	catalog := g.Prefix[:hyphen] + auth.CatalogSuffix
	if name, ok := auth.GatewayOf(catalog); ok && g.Covers(catalog) {
		return cli.Usagef("the prefix %q covers the log %s, so if Kafka gateways have the name %s, this client could "+
			"%s; give a prefix with a dot or a --tenant, or add --not-kafka if none has that name",
			g.Prefix, catalog, name, danger)
	}
	return nil
}

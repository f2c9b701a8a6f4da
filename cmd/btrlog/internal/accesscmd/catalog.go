package accesscmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
)

// warnOfCatalog warns if a prefix lets a client into the catalog of Kafka's gateways. The command
// does not ask the cluster, so it knows a catalog by its usual name, or by a prefix that reaches
// into the word "catalog". A prefix that merely ends in a hyphen is too common to warn of.
func warnOfCatalog(cmd *cobra.Command, g auth.Grant) {
	if g.Prefix == "" || g.Tenant != "" {
		return
	}
	catalog := auth.DefaultGatewayName + auth.CatalogSuffix
	hyphen := strings.LastIndexByte(g.Prefix, '-')
	if hyphen > 0 && hyphen < len(g.Prefix)-1 && !g.Covers(catalog) {
		catalog = g.Prefix[:hyphen] + auth.CatalogSuffix
	}
	name, ok := auth.GatewayOf(catalog)
	if !ok || !g.Covers(catalog) {
		return
	}
	danger := "reach their users and all their topics"
	if g.Has(auth.Append) {
		danger = "make itself their administrator"
	}
	_, _ = fmt.Fprintf(cmd.ErrOrStderr(), "btrlog: warning: the prefix %q covers the log %s. If Kafka gateways have "+
		"the name %s, this client can %s; a tenant or a prefix with a dot keeps it out\n",
		g.Prefix, catalog, name, danger)
}

package cli

import (
	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
)

// GrantHelp explains the flags of GrantFlags.
const GrantHelp = `A tenant owns the logs whose names start with its name and a dot, such as acme.orders. A
credential with --tenant reaches only those logs, and counts against the tenant's quota.
With --tenant or --prefix, --ops defaults to the first five of these operations:
  read     read records and metadata
  append   take over a log and write to it; includes read
  create   create logs
  trim     trim a log and change its retention; includes read
  delete   delete logs
  mirror   for mirrors and exporters: also reach the logs of Kafka's gateways; includes read
  monitor  read the status, metrics and traces of nodes
  admin    all of the above; also change the cluster and its rights, and read audit logs`

// GrantFlags holds the flags that state a client's rights.
type GrantFlags struct {
	auth.Grant
	ops string
}

// Define adds the flags to a command.
func (g *GrantFlags) Define(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&g.Tenant, "tenant", "", "restrict the client to the logs of the tenant with this `name`")
	f.StringVar(&g.Prefix, "prefix", "", "restrict the client to logs whose full names start with this `text`")
	f.StringVar(&g.ops, "ops", "",
		"comma-separated `list` of allowed operations; required without --tenant or --prefix")
	f.StringVar(&g.Class, "class", "", "`name` of one of the tenant's quota classes; see 'btrlog tenant set'")
}

// Parse returns the grant that the flags state, or an error of usage.
func (g *GrantFlags) Parse(cmd *cobra.Command) (grant auth.Grant, err error) {
	// An unset shell variable must not widen the grant to all logs or all operations.
	for _, name := range []string{"tenant", "prefix", "ops"} {
		if f := cmd.Flag(name); f.Changed && f.Value.String() == "" {
			return grant, Usagef("--%s is empty; give a value, or omit the flag", name)
		}
	}
	grant = g.Grant
	switch {
	case g.ops != "":
		if grant.Ops, err = auth.ParseOps(g.ops); err != nil {
			return grant, Usagef("--ops: %w", err)
		}
	case grant.CoversAll():
		return grant, Usagef("the client has no rights; give --tenant, --prefix or --ops")
	default:
		grant.Ops = auth.AnyOnLog
	}
	return grant, AsUsage(grant.Check())
}

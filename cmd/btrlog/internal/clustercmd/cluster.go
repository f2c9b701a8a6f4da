// Package clustercmd implements 'btrlog cluster' and 'btrlog nodes'.
package clustercmd

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
)

const clusterStatusLong = `Query all registered nodes, and assess every log. The findings come first, in the same words
as in 'btrlog top' and the doctors. While the object store is down, the command shows what
the nodes know; that needs --nodes. While no node answers, it needs --store.

A node that does not reply within the timeout is reported as unresponsive. A node whose
release is too old is reported as unhealthy.

A summary says how many nodes or zones may fail at once without losing data, and how many
without stopping appends. The weakest log decides, and nodes of one host count as one.
--json gives these numbers for each log, and 'btrlog log info' shows them for one log.

A log is under-protected if one of its nodes does not reply or has had its disk replaced.
It is also under-protected if a node lacks committed records that are not archived yet,
or if it is below its profile. BELOW says how long it has been below its profile.
UNARCHIVED is the size of its unarchived records, according to the nodes that reply.
Of those, 'btrlog top' counts as "at risk" the committed ones on less than a write quorum.

A log accepts no appends without a write quorum, or while its move is stuck halfway. A
log cannot be opened if too few of its nodes reply.

With more than 10,000 logs, and while all nodes answer, the command does not list the logs.
It starts from the healer's list, and reads only the records of logs that were opened, moved
or deleted since. Holds, resizes and logs without nodes may then be an hour or two out of
date, and the report says so. --all and --json always list the logs.

The report also names credentials that expire soon, and nodes that admit clients without
credentials. On a secure cluster, your credentials must allow the monitor operation.

Without --check, reported problems do not change the exit code.`

// Command returns the command 'btrlog cluster'.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Check cluster health, retire nodes, finalize an upgrade",
		Long: `Check the health of a cluster, retire nodes, and finalize an upgrade.

Without --store or --nodes, these commands connect to ` + cli.DefaultListen + `,
where 'btrlog dev' listens.`,
	}
	cli.Group(cmd)
	var c cli.Connection
	c.Flags(cmd)
	cmd.AddCommand(clusterStatus(&c), clusterOKToStop(&c), clusterRoll(&c), clusterFinalize(&c))
	cmd.AddCommand(clusterDrain(&c), clusterUndrain(&c), clusterReplace(&c), clusterRetire(&c), clusterRebalance(&c))
	cmd.AddCommand(clusterRestore(&c), clusterName(&c))
	return cmd
}

func clusterStatus(c *cli.Connection) *cobra.Command {
	var check, all, asJSON bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show node health and list under-protected logs",
		Long:  clusterStatusLong,
		Example: `  btrlog cluster status
  btrlog cluster status --check > /dev/null    # exit code 1 when something is wrong
  btrlog cluster status --json | jq -r '.under_protected[].log'`,
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	f.BoolVar(&check, "check", false,
		"exit with code 1 on a warning or a critical finding about a node, a log, credentials or the store")
	f.BoolVar(&all, "all", false,
		fmt.Sprintf("list all logs that are under-protected, not only the first %d", admin.FirstLogs))
	cli.JSONFlag(cmd, &asJSON, "one JSON object, with the protection of all logs")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		done := cli.SlowNotice(cmd.ErrOrStderr(), "asking the nodes")
		rep, err := admin.Assess(cmd, c, cli.OrElse(all || asJSON, admin.Listed, admin.Recent))
		done()
		if err != nil {
			return err
		}
		if rep.OutOfReach != "" { // the report would call a healthy cluster critical
			return cli.Hint(errors.New("the cluster cannot be assessed from this host"), rep.OutOfReach)
		}
		if asJSON {
			err = cli.PrintJSON(cmd.OutOrStdout(), rep)
		} else {
			err = rep.Print(cmd.OutOrStdout(), all)
		}
		err = cmp.Or(err, rep.Outage)
		if wrong := rep.Wrong(); err == nil && check && wrong != "" {
			err = cli.Hint(errors.New(wrong), "see the table for details")
		}
		return err
	}
	return cmd
}

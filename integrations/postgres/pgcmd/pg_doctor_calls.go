//go:build !nopg

package pgcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

// checkCalls finds the hooks and settings that still name a cluster from which the log has moved.
func checkCalls(ctx context.Context, calls []postgres.Call) (findings []postgres.Finding) {
	for _, call := range calls {
		const check = "hook_cluster"
		about := fmt.Sprintf("%s runs 'btrlog pg %s'", call.Where, call.Command)
		log, err := logOfCall(ctx, call)
		switch {
		case err != nil:
			findings = append(findings, postgres.Finding{
				Severity: postgres.Unchecked,
				Check:    check,
				Message:  fmt.Sprintf("%s on a cluster that this check cannot ask: %s", about, cli.Message(err)),
				Fix:      "run this check on that host, as the server's user",
			})
		case log.Role != btrlog.Writable:
			findings = append(findings, postgres.Finding{
				Severity: cli.OrElse(call.Command == "promote", postgres.Problem, postgres.Warning),
				Check:    check,
				Message: fmt.Sprintf("%s on a read-only copy of log %q, which may be behind; its home is %s",
					about, log.Name, cmp.Or(log.Home, "still moving there")),
				Fix: "give that command the home, or both clusters, as in --context east,west",
			})
		}
	}
	return slices.Compact(findings)
}

// logOfCall returns the log as a call would find it. It returns the zero value if the call leaves
// the cluster to its environment, which this process cannot see.
func logOfCall(ctx context.Context, call postgres.Call) (btrlog.LogInfo, error) {
	root := cli.BareRoot()
	root.SetErr(io.Discard) // its warnings would pass for the doctor's own
	pg, options := commandWithOptions()
	root.AddCommand(pg)

	cmd, rest, err := root.Find(call.Args)
	if err == nil {
		err = cmd.ParseFlags(rest)
	}
	if err != nil {
		return btrlog.LogInfo{}, err
	}
	if !slices.ContainsFunc([]string{cli.ContextName, cli.ConfigName, "nodes", "store"}, cmd.Flags().Changed) {
		return btrlog.LogInfo{}, nil
	}

	if err := cli.ApplySettings(cmd); err != nil {
		return btrlog.LogInfo{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, cli.ReplyTimeout)
	defer cancel()
	client, err := options.Connect(ctx, cmd)
	if err != nil {
		return btrlog.LogInfo{}, err
	}
	defer func() { _ = client.Close() }() // it has only read
	return client.Info(ctx, options.log)
}

//go:build !nopg

package pgcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

func pgInit(o *pgOptions) *cobra.Command {
	var config postgres.InitConfig
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "init [DSN]",
		Short: "Create the log, the role and the slot, and print the remaining steps",
		Long: `Create the log, a replication role and a replication slot, unless they exist. Then print
the lines for pg_hba.conf, and the commands to run next. If the role does not exist yet,
you must connect as a superuser.

A new role gets a random password, which is saved in a private file. The command changes
no password, privilege or server setting, so you can run it again at any time.

The server is bound to the log, and the receivers of other logs refuse it. With --move,
the command takes the server from its former log, and disconnects that log's receivers.
If the new log is a copy of the former one, it also gets the WAL that has come since.
Commits then wait until a receiver of the new log runs.

The slot retains WAL on the server from now on. Start 'btrlog pg run' soon afterwards.`,
		Example: `  btrlog pg init 'host=db1 user=postgres'
  btrlog pg init --log orders --passfile orders.pgpass 'host=db1,db2 user=postgres'
  btrlog pg init --log moved --move 'host=db1,db2 user=postgres'`,
		Args: optionalDSN, ValidArgsFunction: cobra.NoFileCompletions,
	}
	f := cmd.Flags()
	slotFlags(f, &config.Slot, &config.Name)
	f.StringVar(&config.Role, "role", postgres.DefaultName, "`name` of the role for receivers and backups")
	f.StringVar(&config.PasswordFile, "passfile", "",
		"`file` to create for a new role's password (default ~/.config/btrlog/LOG.pgpass)")
	f.BoolVar(&config.Move, "move", false, "take the server from the log that it is bound to")
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		config.DSN, config.Log = dsnOf(args), o.log
		if config.PasswordFile != "" {
			config.PasswordFile = cli.Absolute(config.PasswordFile)
		} else if dir, err := os.UserConfigDir(); err == nil {
			config.PasswordFile = filepath.Join(dir, "btrlog", o.log+".pgpass")
		}
		return cli.AsUsage(config.Check())
	}
	cmd.RunE = o.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		result, err := postgres.Init(ctx, client, config)
		if err != nil {
			return err
		}
		if asJSON {
			return cli.PrintJSON(cmd.OutOrStdout(), result)
		}
		_, err = io.WriteString(cmd.OutOrStdout(), initSummary(config, result)+initSteps(cmd, o, config.DSN, result))
		return err
	})
	return cmd
}

func initSummary(config postgres.InitConfig, r *postgres.InitResult) string {
	verb := func(created bool) string { return cli.OrElse(created, "created", "kept") }
	moved := fmt.Sprintf("moved the server from log %s, which gets no more commits; "+
		"name the new log in every job and hook\n", r.MovedFrom)
	if !r.FormerLogKnows {
		moved += "could not record the move in that log; its receiver does so before it exits, " +
			"so start one if none was running, or delete that log\n"
	}
	return fmt.Sprintf("%s log %s for %v\n", verb(r.CreatedLog), config.Log, r.Identity) +
		fmt.Sprintf("%s role %s; its password is %s\n", verb(r.CreatedRole), config.Role,
			cli.OrElse(r.CreatedRole, "in "+r.PasswordFile, "unchanged")) +
		fmt.Sprintf("%s slot %s on %s; it retains WAL until a receiver has stored it\n",
			verb(r.CreatedSlot), config.Slot, r.Server) +
		cli.OrElse(r.MovedFrom != "", moved, "") +
		fmt.Sprintf("the receivers' DSN is: %s\n", r.DSN)
}

// initSteps lists the next steps in a safe order. The server must be protected before the backup,
// or a restored server would acknowledge commits without the log.
func initSteps(cmd *cobra.Command, o *pgOptions, adminDSN string, r *postgres.InitResult) string {
	command := func(name, dsn string, flags ...string) string {
		words := slices.Concat([]string{"btrlog", "pg", name}, o.Given(cmd, append([]string{"log"}, flags...)...))
		if dsn != "" {
			words = append(words, dsn)
		}
		return postgres.ShellLine(words...)
	}
	var b strings.Builder
	if r.PasswordFile == "" {
		b.WriteString("\nIf the role has a password file, add passfile=FILE to each DSN below,\n" +
			"or repeat this command with --passfile FILE.\n")
	}
	if len(r.Findings) > 0 {
		b.WriteString("\nResolve these problems first. The steps below do not fix them.\n" + findingLines(r.Findings))
	}
	for i, step := range [][]string{
		append([]string{"Add these lines at the top of pg_hba.conf, likewise for each receiver's host, and reload:"},
			r.HBA...),
		{"Start a receiver, preferably on two hosts:", command("run", r.DSN, "slot", "name")},
		{"Make commits wait for the log. This needs a superuser:", command("protect", adminDSN, "slot", "name")},
		{"Take a base backup, with your own tool or with:", command("backup", r.DSN, "name")},
		{"Check the result:", command("doctor", r.DSN, "slot", "name")},
	} {
		fmt.Fprintf(&b, "\n%d. %s\n", i+1, strings.Join(step, "\n     "))
	}
	return b.String()
}

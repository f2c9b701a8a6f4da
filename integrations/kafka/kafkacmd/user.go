//go:build !nokafka

package kafkacmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

const userLong = `Manage the users who log in at a gateway with a password, by SCRAM-SHA-256 or SCRAM-SHA-512.
A password does not expire. The gateways keep a salted verifier of it in their catalog, and
apply each change at once, also to open connections.

These commands need credentials with the admin operation, or --store. If the gateways have
--name or --key-file, give the same here.`

const userRights = `The rights apply to the names of topics and consumer groups as they do to those of logs.
` + cli.GrantHelp

// userCommands holds what the subcommands share.
type userCommands struct {
	conn *cli.Connection
	name string // of the gateways
}

func userCommand(conn *cli.Connection) *cobra.Command {
	u := &userCommands{conn: conn}
	conn.LogOf = func(*cobra.Command) string { return kafka.CatalogLog(u.name) }
	cmd := &cobra.Command{Use: "user", Short: "Manage the gateways' users and their passwords", Long: userLong}
	cli.Group(cmd)
	f := cmd.PersistentFlags()
	f.StringVar(&u.name, "name", "kafka", "`name` of the cluster of gateways")
	cli.RefuseZero(f, "name")
	cli.Section(f, "kafka")
	cmd.AddCommand(u.add(), u.grant(), u.password(), u.list(), u.delete(), u.resetACLs())
	return cmd
}

// run connects, and calls work. The nodes cannot tell a change of a user from other changes of the
// catalog, so the right to make it is checked here.
func (u *userCommands) run(cmd *cobra.Command, work func(context.Context, kafka.Users) error) error {
	return u.conn.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		if !u.conn.Has(auth.Admin) {
			return cli.Hint(fmt.Errorf("%w: managing users needs the admin operation", btrlog.ErrDenied),
				"give an administrator's credentials with --credentials")
		}
		defer cli.SlowNotice(cmd.ErrOrStderr(), "the gateways' catalog")()
		logger := cli.DaemonLogger(cmd, u.conn.Verbose, false, slog.LevelWarn)
		err := work(ctx, kafka.Users{Client: client, Name: u.name, Logger: logger})
		switch {
		case errors.Is(err, kafka.ErrNoUser):
			return cli.Hint(err, "'btrlog kafka user list' shows the users")
		case errors.Is(err, kafka.ErrUserExists):
			return cli.Hint(err, "change it with 'btrlog kafka user grant' or 'btrlog kafka user password'")
		case errors.Is(err, kafka.ErrOpenTransactions):
			return cli.Hint(err, "stop the user's producers first; with --force, its transactions hold consumers "+
				"back until their timeout, and are then aborted")
		case errors.Is(err, kafka.ErrUnrestricted):
			return cli.Hint(err, "'btrlog kafka user list' marks the restricted users")
		case errors.Is(err, btrlog.ErrNotFound):
			return cli.Hint(err, "start a gateway first, or give its --name")
		}
		return err
	})(cmd, nil)
}

func aboutOneUser(use, short, long, example string) *cobra.Command {
	return &cobra.Command{
		Use:               use + " NAME",
		Short:             short,
		Long:              long,
		Example:           "  btrlog kafka user " + example,
		Args:              cli.OneArg("the user's name"),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
}

func defineRights(cmd *cobra.Command, flags *cli.GrantFlags) {
	flags.Define(cmd)
	cli.RefuseZero(cmd.Flags(), "tenant", "prefix", "ops", "class")
}

func rightsOf(cmd *cobra.Command, flags *cli.GrantFlags) (kafka.Rights, error) {
	g, err := flags.Parse(cmd)
	return kafka.Rights{Tenant: g.Tenant, Prefix: g.Prefix, Ops: g.Ops.String(), Class: g.Class}, err
}

// passwordFlag is the file with a password, or empty for a random one.
type passwordFlag string

func (p *passwordFlag) define(cmd *cobra.Command) {
	cmd.Flags().StringVar((*string)(p), "password-file", "",
		"take the password from this `file`, or from standard input with -, instead of printing a random one")
	cli.RefuseZero(cmd.Flags(), "password-file")
}

// set passes the password to store, and then prints it if it is a random one.
func (p *passwordFlag) set(cmd *cobra.Command, store func(password string) error) error {
	if *p == "" {
		password := rand.Text()
		if err := store(password); err != nil {
			return err
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), password)
		return err
	}
	var raw []byte
	var err error
	if *p == "-" {
		raw, err = io.ReadAll(io.LimitReader(cmd.InOrStdin(), 1<<16))
	} else {
		raw, err = input.ReadRaw(string(*p))
	}
	if err != nil {
		return err
	}
	text, err := input.Text(raw)
	if err = errors.Join(err, input.NoZeros(text)); err != nil {
		return cli.Usagef("--password-file: %w", err)
	}
	password := strings.TrimRight(string(text), "\n")
	if password == "" || strings.Contains(password, "\n") || strings.TrimSpace(password) != password {
		return cli.Usagef("--password-file must hold one line, with the password and no spaces around it")
	}
	return store(password)
}

func (u *userCommands) add() *cobra.Command {
	var flags cli.GrantFlags
	var password passwordFlag
	cmd := aboutOneUser("add", "Create a user, and print its password",
		"Create a user, and print its random password. The password cannot be shown again.\n\n"+userRights,
		"add billing --tenant acme")
	defineRights(cmd, &flags)
	password.define(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rights, err := rightsOf(cmd, &flags)
		if err != nil {
			return err
		}
		return password.set(cmd, func(password string) error {
			return u.run(cmd, func(ctx context.Context, users kafka.Users) error {
				return users.Add(ctx, args[0], password, rights)
			})
		})
	}
	return cmd
}

func (u *userCommands) grant() *cobra.Command {
	var flags cli.GrantFlags
	cmd := aboutOneUser("grant", "Replace a user's rights",
		"Replace a user's rights. A user that one of Kafka's tools has created has none before that.\n\n"+userRights,
		"grant billing --tenant acme --ops read")
	defineRights(cmd, &flags)
	var everywhere, force bool
	cmd.Flags().BoolVar(&force, "force", false,
		"change the tenant or prefix even if the user may have open transactions")
	cmd.Flags().BoolVar(&everywhere, "all-topics", false, "let a user who had a tenant or a prefix lose it")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rights, err := rightsOf(cmd, &flags)
		if err != nil {
			return err
		}
		return u.run(cmd, func(ctx context.Context, users kafka.Users) error {
			if rights.Tenant == "" && rights.Prefix == "" && !everywhere {
				if err := refuseWidening(ctx, users, args[0]); err != nil {
					return err
				}
			}
			users.Force = force
			return users.Grant(ctx, args[0], rights)
		})
	}
	return cmd
}

// refuseWidening keeps a forgotten --tenant from opening all topics to a user.
func refuseWidening(ctx context.Context, users kafka.Users, name string) error {
	all, err := users.List(ctx)
	for _, user := range all {
		if user.Name == name && (user.Tenant != "" || user.Prefix != "") {
			return cli.Usagef("these rights would let %s reach the topics of all tenants; repeat its --tenant or "+
				"--prefix, or add --all-topics", name)
		}
	}
	return err
}

func (u *userCommands) password() *cobra.Command {
	var password passwordFlag
	cmd := aboutOneUser("password", "Give a user a new password",
		"Give a user a new random password, and print it. The connections that have used the old\none are closed.",
		"password billing")
	password.define(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return password.set(cmd, func(password string) error {
			return u.run(cmd, func(ctx context.Context, users kafka.Users) error {
				return users.SetPassword(ctx, args[0], password)
			})
		})
	}
	return cmd
}

func (u *userCommands) delete() *cobra.Command {
	cmd := aboutOneUser("delete", "Delete a user",
		"Delete a user, and close its connections. Its topics, groups and ACLs stay.", "delete billing")
	cmd.Annotations = cli.Traits(cli.SuggestsList)
	var dryRun bool
	cli.ForecastFlags(cmd, &dryRun)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return u.run(cmd, func(ctx context.Context, users kafka.Users) error {
			if !dryRun {
				return users.Delete(ctx, args[0])
			}
			user, err := users.CheckDelete(ctx, args[0])
			if err != nil {
				return err
			}
			if cli.WantsJSON(cmd) {
				step := cli.Step{Action: "delete", Name: args[0]}
				return cli.Forecast(cmd, step, "delete user %s, and close its connections", args[0])
			}

			out := cmd.OutOrStdout()
			if _, err := fmt.Fprintln(out, "would delete this user, and close its connections:"); err != nil {
				return err
			}
			return printUsers(out, []kafka.User{user}, false)
		})
	}
	return cmd
}

const resetLong = `Delete a user's ACLs, and give it all rights of its login back. Once a user has had an ACL, it
may do only what its ACLs allow, even after Kafka's tools have deleted the last one. NAME may
also be the subject of a certificate or a token.`

func (u *userCommands) resetACLs() *cobra.Command {
	cmd := aboutOneUser("reset-acls", "Free a user from its ACLs", resetLong, "reset-acls billing")
	var dryRun bool
	cli.ForecastFlags(cmd, &dryRun)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return u.run(cmd, func(ctx context.Context, users kafka.Users) error {
			acls, err := users.ResetACLs(ctx, strings.TrimPrefix(args[0], "User:"), dryRun)
			if err != nil {
				return err
			}
			if cli.WantsJSON(cmd) {
				step := cli.Step{Action: "reset-acls", Name: args[0], Affects: acls}
				return cli.Forecast(cmd, step, "give %s all rights of its login again", args[0])
			}

			var lines []string
			for _, acl := range acls {
				lines = append(lines, cli.OrElse(dryRun, "would delete ", "deleted ")+acl)
			}
			lines = append(lines, args[0]+cli.OrElse(dryRun, " would have", " has")+" all rights of its login again")
			_, err = fmt.Fprintln(cmd.OutOrStdout(), strings.Join(lines, "\n"))
			return err
		})
	}
	return cmd
}

func (u *userCommands) list() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "Show the users and their rights",
		Long:    "Show the users, their rights, and when their passwords were set.",
		Example: "  btrlog kafka user list",
		Args:    cli.NoArgs,
	}
	cli.JSONFlag(cmd, &asJSON, "one line of JSON per user")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return u.run(cmd, func(ctx context.Context, users kafka.Users) error {
			all, err := users.List(ctx)
			if err != nil {
				return err
			}
			return printUsers(cmd.OutOrStdout(), all, asJSON)
		})
	}
	return cmd
}

func printUsers(w io.Writer, all []kafka.User, asJSON bool) error {
	if asJSON {
		for _, user := range all {
			if err := cli.PrintJSON(w, user); err != nil {
				return err
			}
		}
		return nil
	}
	if len(all) == 0 {
		_, err := fmt.Fprintln(w, "there are no users")
		return err
	}
	rows := [][]string{{"USER", "TENANT", "PREFIX", "OPS", "CLASS", "MECHANISMS", "PASSWORD SET", "ACLS"}}
	for _, user := range all {
		if len(user.Mechanisms) == 0 { // its rights are in its certificate or token
			rows = append(rows, []string{user.Name, "-", "-", "-", "-", "-", "-", "restricted"})
			continue
		}
		rows = append(rows, []string{
			user.Name, cli.OrDash(user.Tenant), cli.OrDash(user.Prefix), cli.OrElse(user.Ops != "", user.Ops, "none"),
			cli.OrDash(user.Class), strings.Join(user.Mechanisms, ","), cli.Stamp(user.PasswordSet),
			cli.OrElse(user.Restricted, "restricted", "-"),
		})
	}
	return cli.PrintRows(w, rows)
}

//go:build !nopg

package pgcmd

import (
	"context"
	"errors"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

const pgServeLong = `Stream the log's WAL to standbys and to pg_receivewal, as a primary would. Point a
standby's primary_conninfo at --listen. It gets committed WAL only, from the archive and
then live, and follows every new timeline. It costs the primary nothing and needs no slot.
The command keeps no state, so you may run it on several hosts.

Clients log in with SCRAM. Each line of the file --users has the form NAME:PASSWORD. In
place of the password, it may have a SCRAM verifier from pg_authid. A line with an md5
verifier is skipped with a warning. With --ssl-cert and --ssl-key, TLS is required. All
three files are read again for each connection.

The WAL of an encrypted log is sent decrypted. Without TLS, --listen must be a loopback
address, unless you give --insecure.`

func pgServe(o *pgOptions) *cobra.Command {
	var config postgres.SenderConfig
	var listen string
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "serve",
		Short:   "Stream WAL from the log to standbys",
		Long:    pgServeLong,
		Example: `  btrlog pg serve --listen :5440 --users /etc/btrlog/pg-users --ssl-cert tls.crt --ssl-key tls.key`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Logger = cli.DaemonLogger(cmd, o.Verbose, asJSON, slog.LevelWarn)
			config.Log = o.log
			config.Logger = cli.DaemonLogger(cmd, o.Verbose, asJSON, slog.LevelInfo)
			if err := cli.CheckHostPort(listen); err != nil {
				return cli.Usagef("--listen: %w", err)
			}
			sender, err := postgres.NewSender(config)
			if err != nil {
				return cli.AsUsage(err)
			}
			listener, err := sender.Listen(listen)
			if errors.Is(err, postgres.ErrExposed) {
				return cli.Hint(err, "add --ssl-cert and --ssl-key; on a trusted network, --insecure runs without")
			} else if err != nil {
				return cli.Hint(err, "choose another address for --listen")
			}
			defer func() { _ = listener.Close() }() // Serve closes it too.
			return o.With(func(ctx context.Context, _ *cobra.Command, client *btrlog.Client, _ []string) error {
				if _, err := client.Info(ctx, o.log); err != nil {
					return err
				}
				config.Logger.Info("serving WAL", "address", listener.Addr().String(), "tls", config.CertFile != "")
				return sender.Serve(ctx, client, listener)
			})(cmd, args)
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", "127.0.0.1:5440", "`address` (host:port) to which standbys connect")
	f.StringVar(&config.UsersFile, "users", "", "`file` with a line NAME:PASSWORD for each user")
	f.BoolVar(&config.Insecure, "no-login", false, "let everybody who reaches --listen read the whole database")
	f.StringVar(&config.CertFile, "ssl-cert", "", "`file` with the server's certificate and its chain, as PEM")
	f.StringVar(&config.KeyFile, "ssl-key", "", "`file` with the certificate's key, as PEM")
	f.BoolVar(&config.PlainText, "insecure", false, "run without TLS even if other hosts can reach --listen")
	f.IntVar(&config.MaxClients, "max-clients", postgres.DefaultMaxClients, "highest `number` of sessions at once")
	cli.RefuseZero(f, "listen", "users", "ssl-cert", "ssl-key", "max-clients")
	cli.JSONFlag(cmd, &asJSON, "log messages as lines of JSON")
	return cmd
}

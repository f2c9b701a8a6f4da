//go:build !nokafka

package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/protocol"
)

const long = `Run a gateway for Kafka's clients. Each partition is a log, and an acknowledgement means
that a quorum has the batch on disk. The gateway keeps nothing on its own disk. Gateways with
the same --name and different --id share the partitions, and take over from each other.

With --credentials from 'btrlog cert issue --gateway', clients need TLS, and a password, a
token or a certificate. Without, the gateway listens only on loopback. integrations/kafka/README.md says
what is supported.`

// Command returns the command 'btrlog kafka'.
func Command() *cobra.Command {
	var cfg kafka.Config
	var conn cli.Connection
	cmd := &cobra.Command{Use: "kafka", Short: "Run a gateway for Kafka's clients", Long: long, Args: cli.NoArgs,
		Example: `  btrlog kafka
  btrlog kafka --id 2 --listen 10.0.0.2:9092 --credentials /etc/btrlog/kafka`}
	f := cmd.Flags()
	f.StringVar(&cfg.Name, "name", "kafka", "`name` of this cluster of gateways, and of its logs")
	f.Int32Var(&cfg.ID, "id", 0, "broker id; each gateway needs its own")
	f.StringVar(&cfg.Listen, "listen", cli.DefaultKafka, "`host:port` for clients; port 0 picks a free one")
	f.StringVar(&cfg.Advertise, "advertise", "", "`host` or host:port by which clients reach --listen")
	f.StringVar(&cfg.Metrics, "metrics", "", "serve /metrics and /readyz at this `host:port`")
	f.BoolVar(&cfg.Insecure, "insecure", false, "run without credentials even if other hosts can reach --listen")
	f.BoolVar(&cfg.AllowTLS12, "allow-tls12", false, "also accept TLS 1.2, with its modern ciphers only")
	f.StringVar(&cfg.TokenAudience, "token-audience", auth.DefaultAudience,
		"the `name` that the nodes have for this flag")
	cfg.TokenMaxLife = auth.DefaultTokenLife
	f.Var((*cli.LongDuration)(&cfg.TokenMaxLife), "token-max-life", "the value that the nodes have for this flag")
	f.StringVar((*string)(&cfg.Survive), "survive", "", "`profile` of new logs, as in 'btrlog log create'")
	f.IntVar(&cfg.Replicas, "replicas", 0, "least nodes of each new log (default 3, or as --survive says)")
	f.Int32Var(&cfg.Partitions, "partitions", 1, "partitions of a topic whose creator does not say")
	f.BoolVar(&cfg.NoAutoCreate, "no-auto-create", false, "do not create a topic because a client asks about it")
	f.DurationVar(&cfg.Takeover, "takeover", 2*time.Second, "silence after which another gateway is replaced")
	f.DurationVar(&cfg.MaintainEvery, "maintain-every", 5*time.Minute, "interval of retention and compaction")
	f.DurationVar(&cfg.MaxTransactionTimeout, "max-transaction-timeout", time.Hour,
		"highest transaction.timeout.ms that a producer may ask for")
	cli.RefuseZero(f, "name", "listen", "partitions", "takeover", "maintain-every", "max-transaction-timeout",
		"token-max-life")
	cli.AllowZero(f, "id", "advertise", "metrics", "survive", "replicas", "token-audience")
	cli.Section(f, "kafka")
	conn.Flags(cmd)
	cli.FollowsLogs(cmd)
	cmd.AddCommand(userCommand(&conn))
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkAddresses(&cfg); err != nil {
			return err
		}
		signal.Ignore(syscall.SIGPIPE) // keep serving if nobody reads the output
		cfg.Logger = cli.DaemonLogger(cmd, conn.Verbose, false, slog.LevelWarn)
		cli.SpoolOutput(cmd)
		cfg.Credentials = conn.Credentials.Dir
		if err := checkContexts(cmd); err != nil {
			return err
		}
		cfg.AtHome = useCredentialsOf
		conn.Logger = slog.New(quiet{cfg.Logger.Handler()})
		cfg.Ready = func(address string) {
			_, _ = fmt.Fprintf(cmd.OutOrStdout(), "btrlog kafka: gateway %d serves at %s\n", cfg.ID, address)
		}
		return conn.With(func(ctx context.Context, _ *cobra.Command, client *btrlog.Client, _ []string) (err error) {
			if cfg.Issuers, err = issuersOf(cfg.Credentials, cfg.Logger); err != nil {
				return err
			}
			return explain(kafka.Run(ctx, client, cfg), "--credentials", "--listen or --metrics")
		})(cmd, args)
	}
	return cmd
}

// checkContexts refuses a gateway that would ask its clients for a login in only some of its homes.
func checkContexts(cmd *cobra.Command) error {
	contexts, err := cli.SeveralContexts(cmd)
	for _, x := range contexts {
		if (x.Credentials == "") != (contexts[0].Credentials == "") {
			return cli.Usagef("only one of the contexts %s and %s has credentials; a gateway needs them in all or none",
				contexts[0].Name, x.Name)
		}
	}
	return err
}

// useCredentialsOf makes a gateway trust the authority of its home, whose revocations it reads.
func useCredentialsOf(home btrlog.Cluster, cfg *kafka.Config) (err error) {
	cfg.Credentials = home.Credentials.Dir
	cfg.Issuers, err = issuersOf(cfg.Credentials, cfg.Logger)
	return err
}

// checkAddresses reports a malformed address by the name of its flag, and normalises --advertise.
func checkAddresses(cfg *kafka.Config) error {
	if err := cli.CheckHostPort(cfg.Listen); err != nil {
		return cli.Usagef("--listen: %w", err)
	}
	if err := cli.CheckHostPort(cfg.Metrics); err != nil && cfg.Metrics != "" {
		return cli.Usagef("--metrics: %w", err)
	}
	// A port alone would pass for the name of a host.
	if _, err := strconv.ParseUint(cfg.Advertise, 10, 16); err == nil {
		return cli.Usagef("--advertise %q lacks a host; write HOST or HOST:PORT", cfg.Advertise)
	}
	if strings.HasPrefix(cfg.Advertise, "[") && strings.HasSuffix(cfg.Advertise, "]") {
		cfg.Advertise = strings.Trim(cfg.Advertise, "[]") // an IPv6 address without a port
	}
	return nil
}

// quiet drops the client's warnings about fenced writers. Gateways fence each other all the time.
type quiet struct{ slog.Handler }

func (q quiet) WithAttrs(attrs []slog.Attr) slog.Handler { return quiet{q.Handler.WithAttrs(attrs)} }

func (q quiet) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		err, _ := a.Value.Any().(error)
		if errors.Is(err, protocol.ErrFenced) && !q.Enabled(ctx, slog.LevelDebug) {
			return nil
		}
	}
	return q.Handler.Handle(ctx, r)
}

// explain adds a hint to an error of the gateway. The flags differ between kafka and dev.
func explain(err error, secureFlag, listenFlag string) error {
	switch {
	case errors.Is(err, kafka.ErrExposed):
		return cli.Hint(err, "add "+secureFlag+"; on a trusted network, --insecure runs without")
	case errors.Is(err, syscall.EADDRINUSE):
		return cli.Hint(err, "choose another port with "+listenFlag)
	}
	return err
}

// Dev runs the gateway of a development cluster until ctx ends.
func Dev(
	ctx context.Context, to btrlog.Config, listen, advertise string, insecure bool, nodes int, ready func(string),
) error {
	to.Logger = slog.New(quiet{to.Logger.Handler()})
	client, err := btrlog.Connect(ctx, to)
	if err != nil {
		return err
	}
	cfg := kafka.Config{Listen: listen, Credentials: to.Credentials.Dir, Insecure: insecure, Logger: to.Logger,
		Replicas: cli.OrElse(nodes < 3, nodes, 0), MaintainEvery: 10 * time.Second, Ready: ready, Advertise: advertise}
	err = explain(kafka.Run(ctx, client, cfg), "--secure", "--kafka-listen")
	return errors.Join(err, client.Close())
}

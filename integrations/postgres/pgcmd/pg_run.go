//go:build !nopg

package pgcmd

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/hostguard"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/metrics"
)

const pgRunLong = `Act as a synchronous standby. Append the primary's WAL to the log, and confirm it once a
quorum of nodes has it on disk. Run the same command on two hosts. One receiver streams,
and the other takes over when the first becomes silent.

If the DSN names several hosts, the receiver follows the primary and keeps a slot on each
standby. Once started, it survives failures of servers, nodes and the object store. It
exits on Ctrl-C or SIGTERM, or on an error that needs an operator's decision; see
'btrlog pg --help'.

A receiver changes no setting; 'btrlog pg protect' makes commits wait for it. While they
do not, it logs the reason, and /readyz fails.

With --servers FILE, one process runs receivers for many servers. Each line of the file
has a log's name, optional flags in the form --flag=value, and a DSN. The flags of the
command line are the defaults. Lines that start with '#' are comments.

  orders   host=db1,db2 user=btrlog passfile=/etc/btrlog/orders.pgpass
  billing  --slot=wal --accept-timeline=3 postgres://btrlog@db3/postgres

If one receiver stops on an error that needs an operator's decision, it stays stopped
until you restart the process. The other receivers continue.`

type pgRunOptions struct {
	*pgOptions
	receiver         postgres.ReceiverConfig
	servers, metrics string
	json             bool
}

func pgRun(shared *pgOptions) *cobra.Command {
	o := &pgRunOptions{pgOptions: shared}
	cmd := &cobra.Command{
		Use:   "run [DSN]",
		Short: "Receive WAL as a synchronous standby",
		Long:  pgRunLong,
		Example: `  btrlog pg run 'host=db1,db2 user=btrlog sslmode=verify-full'
  btrlog pg run --servers /etc/btrlog/servers --metrics 127.0.0.1:4470`,
		Args: optionalDSN, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: o.run,
	}
	cli.FollowsLogs(cmd)
	f := cmd.Flags()
	receiverFlags(f, &o.receiver)
	f.StringVar(&o.servers, "servers", "", "`file` that lists logs and their servers, in place of --log and the DSN")
	f.StringVar(&o.metrics, "metrics", "",
		"`address` (host:port) that serves /readyz and Prometheus metrics at /metrics")
	cli.AllowZero(f, "metrics", "servers") // none
	cli.JSONFlag(cmd, &o.json, "log messages as lines of JSON")
	return cmd
}

// receiverFlags defines the flags that a line of --servers may also set.
func receiverFlags(f *pflag.FlagSet, c *postgres.ReceiverConfig) {
	slotFlags(f, &c.Slot, &c.Name)
	f.DurationVar(&c.TakeoverAfter, "takeover-after", postgres.DefaultTakeoverAfter,
		"replace a receiver that has been silent this long, even if it is still connected to the server")
	f.BoolVar(&c.AcceptGaps, "accept-gaps", false,
		"continue if the server has removed WAL that the log needs; you must then take a base backup")
	asynchronousFlag(f, &c.Asynchronous)
	f.Func("accept-timeline", "follow this `timeline` (a number, or 'any') even if it abandons commits in the log",
		func(value string) error {
			value = input.Word(value)
			n, err := input.Uint(value, 32)
			if value != "any" && (err != nil || n == 0) {
				return errors.New("a timeline's number or 'any' is needed")
			}
			c.AcceptTimeline, c.AcceptAnyTimeline = postgres.Timeline(n), value == "any"
			return nil
		})
}

func (o *pgRunOptions) run(cmd *cobra.Command, args []string) error {
	o.Logger = cli.DaemonLogger(cmd, o.Verbose, o.json, slog.LevelWarn)
	o.receiver.DSN, o.receiver.Log = dsnOf(args), o.log
	o.receiver.Logger = cli.DaemonLogger(cmd, o.Verbose, o.json, slog.LevelInfo)
	configs, err := o.configs(cmd)
	if err == nil {
		err = postgres.CheckGroup(configs)
	}
	if err == nil && o.metrics != "" {
		_, _, err = net.SplitHostPort(o.metrics)
	}
	if err != nil {
		return cli.AsUsage(err)
	}
	ctx := cmd.Context()
	client, err := o.Connect(ctx, cmd)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer client.Close() // all confirmed WAL is already durable
	receivers, err := postgres.NewGroup(client, configs)
	if err != nil {
		return err
	}
	if o.metrics != "" {
		collect := func() []metrics.Family { return append(receivers.Metrics(), client.Metrics()...) }
		server, err := o.serveMetrics(collect, receivers.Problems)
		if err != nil {
			return err
		}
		defer server.Close()
	}
	return receivers.Run(ctx)
}

func (o *pgRunOptions) serveMetrics(collect func() []metrics.Family, problems func() []string) (io.Closer, error) {
	listener, err := net.Listen("tcp", o.metrics)
	if err != nil {
		return nil, cli.Hint(err, "choose another address for --metrics")
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", metrics.ContentType)
		_ = metrics.Write(w, collect()) // fails only if the scraper has gone
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if lines := problems(); len(lines) > 0 {
			http.Error(w, strings.Join(lines, "\n"), http.StatusServiceUnavailable)
		} else {
			_, _ = io.WriteString(w, "ready\n")
		}
	})
	guarded := hostguard.For(listener, o.metrics).Wrap(mux)
	server := &http.Server{Handler: guarded, ReadTimeout: time.Minute, WriteTimeout: time.Minute}
	o.receiver.Logger.Info("serving metrics", "address", listener.Addr().String())
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			o.Logger.Error("no longer serving metrics", "error", err)
		}
	}()
	return server, nil
}

func (o *pgRunOptions) configs(cmd *cobra.Command) (configs []postgres.ReceiverConfig, err error) {
	if o.servers == "" {
		return []postgres.ReceiverConfig{o.receiver}, nil
	}
	if o.receiver.DSN != "" || cmd.Flag("log").Changed || o.receiver.AcceptTimeline != 0 {
		return nil, errors.New("with --servers, each DSN, log and timeline number belongs in the file")
	}
	text, err := input.ReadFile(o.servers)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(string(text), "\n") {
		if line = input.Trim(line); line == "" || line[0] == '#' {
			continue
		}
		config, err := parseServerLine(line, o.receiver)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", o.servers, i+1, err)
		}
		configs = append(configs, config)
	}
	if len(configs) == 0 {
		return nil, fmt.Errorf("%s lists no server", o.servers)
	}
	return configs, nil
}

var serverLine = regexp.MustCompile(`^([\w.-]+)((?:\s+--\S+)*)\s+(\w.*)$`)

func parseServerLine(line string, defaults postgres.ReceiverConfig) (config postgres.ReceiverConfig, err error) {
	if err := input.NoZeros(line); err != nil {
		return config, err
	}
	parts := serverLine.FindStringSubmatch(line)
	if parts == nil || strings.Contains(strings.Join(strings.Fields(parts[3]), " "), " --") {
		return config, errors.New("the line must have the form LOG [--flag=value ...] DSN")
	}
	if dsnPassword.MatchString(parts[3]) {
		return config, errors.New("the DSN contains a password; name a password file with passfile=FILE")
	}
	f := pflag.NewFlagSet("", pflag.ContinueOnError)
	f.SetOutput(io.Discard)
	receiverFlags(f, &config)
	cli.ReadAsTyped(f)
	config = defaults
	config.Log, config.DSN = parts[1], parts[3]
	err = f.Parse(strings.Fields(parts[2]))
	return config, err
}

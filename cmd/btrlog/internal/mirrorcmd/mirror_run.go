package mirrorcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os/signal"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/hostguard"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/metrics"
	"github.com/btrlog/btrlog/own"
)

const runLong = `Follow logs into another cluster, where each gets a read-only copy with the same id, LSNs and
stored bytes. New logs are picked up by themselves. The objects that records need are copied
before those records. Trims and deletions reach the copies only after --delay.

Run the mirror in the region of the copies, on two machines: they stand by for each other.
It needs the right mirror in the logs' home, and never holds up a writer there. In the other
cluster it needs the right admin, to carry the home's revocations over. It also copies with the
rights mirror, append, create, trim and delete, but you must then repeat each revocation there.

A mirror copies only the logs whose home is its source. So run one in each direction, and a
switch reverses the flow by itself. With --both-ways, this process does both.

Each flag of this command is also a setting, such as mirror.from; see 'btrlog config'. The
path /readyz answers with 200 while the mirror stands by, or has listed its source and reports.`

// reconnectPause is the wait for a cluster that does not answer at the start.
const reconnectPause = 2 * time.Second

// running holds the flags of 'mirror run'.
type running struct {
	*group
	cfg      mirror.Config
	bothWays bool
	metrics  string
	mirrors  atomic.Pointer[[]*mirror.Mirror] // nil until both clusters have answered
}

func (g *group) run() *cobra.Command {
	r := &running{group: g}
	cmd := &cobra.Command{
		Use:   "run [LOG...]",
		Short: "Copy logs into another cluster, and keep the copies up to date",
		Long:  runLong,
		Example: `  btrlog mirror run --from east --to west
  btrlog mirror run --nodes east-1:4460 --to-nodes west-1:4460 shop 'kafka-*'`,
		ValidArgsFunction: g.conn.CompleteName,
		Args:              cobra.ArbitraryArgs,
		RunE:              r.serve,
	}
	f := cmd.Flags()
	f.BoolVar(&r.bothWays, "both-ways", false, "also copy the logs whose home is the other cluster into this one")
	f.DurationVar(&r.cfg.Delay, "delay", mirror.DefaultDelay, "how long trims and deletions wait")
	f.DurationVar(&r.cfg.Interval, "interval", mirror.DefaultInterval,
		"least time between two rounds for one log; each round costs requests to the source's object store")
	f.DurationVar(&r.cfg.ScanEvery, "scan-every", mirror.DefaultScanEvery,
		"how often to look for trims, holds, base backups and proofs")
	f.DurationVar(&r.cfg.TakeoverAfter, "takeover-after", own.DefaultTakeoverAfter,
		"silence after which another mirror of the same name is replaced")
	f.StringVar(&r.cfg.Name, "name", "",
		"`name` of the mirror's own log in the other cluster (default btrlog-mirror- and the source's id)")
	f.StringVar(&r.metrics, "metrics", "", "serve /metrics and /readyz at this `host:port`")
	f.StringSliceVar(&r.cfg.Logs, "logs", nil, "comma-separated names or patterns, if there are no arguments")
	// These two are settings only here, and only commands that read borrow them. A switch must
	// never take its direction from a file.
	f.StringVar(&g.fromContext, "from", "", "`context` of the logs' home")
	f.StringVar(&g.toContext, "to", "", "`context` of the cluster that gets the copies")
	cli.RefuseZero(f, "delay", "interval", "scan-every", "takeover-after", "name", "logs", "from", "to")
	cli.AllowZero(f, "metrics")
	g.other.ClusterFlags(cmd)
	cli.Section(f, "mirror")
	return cmd
}

func (r *running) serve(cmd *cobra.Command, logs []string) error {
	signal.Ignore(syscall.SIGPIPE) // keep copying if nobody reads the output
	if len(logs) > 0 {
		r.cfg.Logs = logs
	}
	r.cfg.Formats = r.formats
	r.cfg.Logger = cli.DaemonLogger(cmd, r.conn.Verbose, false, slog.LevelInfo)
	// The mirror reports for the clients, whose writers are fenced at each switch.
	r.conn.Logger = cli.DaemonLogger(cmd, r.conn.Verbose, false, slog.LevelError)
	if r.metrics != "" {
		stop, err := r.serveMetrics()
		if err != nil {
			return err
		}
		defer stop()
	}
	// A mirror must survive a restart while its source is away, because it seals that source later.
	ctx := cmd.Context()
	for warned := false; ; warned = true {
		err := r.attempt(ctx, cmd)
		if ctx.Err() != nil {
			return nil
		}
		r.mirrors.Store(nil)
		switch {
		case errors.Is(err, mirror.ErrOtherCluster):
			r.cfg.Logger.Warn("starting anew", "error", err)
		case !own.IsOutage(err):
			return err
		case !warned:
			r.cfg.Logger.Warn("waiting until both clusters answer", "error", err)
		}
		_ = retry.Sleep(ctx, reconnectPause) // the next attempt checks ctx
	}
}

func (r *running) attempt(ctx context.Context, cmd *cobra.Command) error {
	s, err := r.connectBoth(ctx, cmd)
	if err != nil {
		return err
	}
	defer s.close()
	directions := []sides{s}
	if r.bothWays {
		directions = append(directions, sides{from: s.to, to: s.from})
	}
	var mirrors []*mirror.Mirror
	for _, d := range directions {
		cfg := r.cfg
		cfg.From = d.from
		cfg.To = d.to
		m, err := mirror.New(ctx, cfg)
		if err != nil {
			return err
		}
		mirrors = append(mirrors, m)
	}
	r.mirrors.Store(&mirrors)
	return runAll(ctx, mirrors)
}

// runAll ends all mirrors when one has ended.
func runAll(ctx context.Context, mirrors []*mirror.Mirror) (err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error)
	for _, m := range mirrors {
		go func() { ended <- m.Run(ctx) }()
	}
	for range mirrors {
		err = errors.Join(err, <-ended)
		stop()
	}
	return err
}

func (r *running) serveMetrics() (stop func(), _ error) {
	if err := cli.CheckHostPort(r.metrics); err != nil {
		return nil, cli.Usagef("--metrics: %w", err)
	}
	listener, err := net.Listen("tcp", r.metrics)
	if err != nil {
		return nil, fmt.Errorf("--metrics: %w", err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, _ *http.Request) {
		var list metrics.List
		if mirrors := r.mirrors.Load(); mirrors != nil {
			for _, m := range *mirrors {
				m.AddMetrics(&list)
			}
		}
		w.Header().Set("Content-Type", metrics.ContentType)
		_ = metrics.Write(w, list.Families()) // it fails only if the scraper has left
	})
	mux.HandleFunc("GET /readyz", r.serveReadiness)
	guarded := hostguard.For(listener, r.metrics).Wrap(mux)
	server := &http.Server{Handler: guarded, ReadTimeout: cli.ReplyTimeout, WriteTimeout: cli.ReplyTimeout}
	r.cfg.Logger.Info("serving metrics", "address", listener.Addr().String())
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			r.cfg.Logger.Warn("no longer serving metrics", "error", err)
		}
	}()
	return func() { _ = server.Close() }, nil
}

func (r *running) serveReadiness(w http.ResponseWriter, _ *http.Request) {
	mirrors := r.mirrors.Load()
	switch {
	case mirrors == nil:
		http.Error(w, "waiting until both clusters answer", http.StatusServiceUnavailable)
	case slices.ContainsFunc(*mirrors, func(m *mirror.Mirror) bool { return !m.Ready() }):
		http.Error(w, "it has not listed its source yet, or cannot store its reports", http.StatusServiceUnavailable)
	default:
		_, _ = io.WriteString(w, "ready\n") // it fails only if the caller has left
	}
}

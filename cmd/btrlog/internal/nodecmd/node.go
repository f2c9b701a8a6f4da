// Package nodecmd implements 'btrlog node' and 'btrlog dev'.
package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/discover"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/objstore"
)

const nodeLong = `Run one log node until SIGINT or SIGTERM.

The node keeps its data in a dedicated directory. Metadata and the archive are in the
cluster's object store. Give all nodes of a cluster the same store. The first node to
start creates the cluster. The --store flag has no default, because nodes with separate
stores would silently form separate clusters.

A new node refuses a directory or a store that is in memory, on a network file system or
mounted without flushes, and it refuses MinIO. A new log is refused on such a node, and if
one machine would have a write quorum of it. --accept-unsafe allows each of these by name.

` + nodeDisksHelp + `

` + nodeSecurityHelp + `

You can also set every flag except --json in the environment or in the configuration file.
For example, --listen becomes BTRLOG_NODE_LISTEN or node.listen. See 'btrlog config
--help'.

The node prints one line when it is ready. After a signal, it exits with code 0. If it
cannot start or fails later, it prints one line on standard error and exits with code 1.
With either exit code, acknowledged records are on disk.`

type nodeFlags struct {
	prices   string
	profile  string
	cfg      node.Config
	security securityFlags
	id       string
	store    string
	compress string
	pin      string
	accepted []string
	segment  cli.ByteSize
	budget   cli.ByteSize
	memory   cli.ByteSize
	gc       int
	verbose  bool
	json     bool

	archiveCache cli.ByteSize
}

// Command returns the command 'btrlog node'.
func Command() *cobra.Command {
	var o nodeFlags
	cmd := &cobra.Command{
		Use:   "node",
		Short: "Run a log node",
		Long:  nodeLong,
		Example: `  btrlog node --id n1 --dir /var/lib/btrlog --listen 10.0.0.1:4460 --store s3://my-bucket/btrlog \
    --credentials /etc/btrlog/node
  btrlog node --id n2 --dir ./n2 --listen 127.0.0.1:4470 --store file:///tmp/btrlog/store \
    --accept-unsafe one-machine,tmpfs`,
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&o.id, "id", "",
		"name of the node in its cluster; stays the same if the disk is replaced (default: the host name)")
	f.StringVar(&o.cfg.Dir, "dir", "./btrlog-node", "data directory; created if missing")
	f.StringArrayVar(&o.cfg.ExtraDirs, "extra-dir", nil, "data `directory` on a further disk; repeat the flag for "+
		"each, or separate them with colons in the environment and the configuration file")
	f.StringVar(&o.cfg.Listen, "listen", cli.DefaultListen,
		"host:port for UDP and HTTP; each additional shard uses the next UDP port; port 0 picks free ports")
	f.StringVar(&o.cfg.Advertise, "advertise", "",
		"host or host:port at which clients reach the node (default: same as --listen)")
	f.IntVar(&o.cfg.MTU, "mtu", 0, "largest IP packet for replies by UDP, in `bytes`; raise it only if every path to "+
		"the clients carries it (default: 1500, or the interface's MTU if that is smaller)")
	f.StringVar(&o.cfg.Zone, "zone", "", "the node's failure domain, used when placing logs")
	f.IntVar(&o.cfg.Shards, "shards", 1, "number of shards that accept new logs; each has its own thread, port and "+
		"directory. Each --extra-dir adds one to the default; auto picks one for every two cores, 1 to 4 for each disk")
	cli.Speaks(f, "shards", fmt.Sprint(cli.Auto), "auto")
	f.IntVar(&o.cfg.MaxLogs, "max-logs", node.DefaultMaxLogs,
		"number of logs in one shard from which the node takes no new ones; the healer may still bring more")
	f.StringVar(&o.store, "store", "", "the cluster's object store, as a URL such as file:///var/lib/btrlog/store "+
		"(environment: "+cli.EnvStore+"); required")
	f.StringVar(&o.cfg.Root, "root", "", "prefix of the cluster's keys in the store (environment: "+cli.EnvRoot+")")
	f.StringSliceVar(&o.accepted, "accept-unsafe", nil, "`names` of the unsafe set-ups to allow, for trials and "+
		"benchmarks: one-machine, tmpfs, nobarrier, nfs or minio")
	healFlags(f, &o.cfg)
	engineFlag(f, &o.cfg.Engine)
	o.security.flags(cmd, &o.cfg)
	storageFlags(cmd, &o.cfg.Buffered, &o.segment)
	f.Var(&o.budget, "disk-budget", "limit on the total size of segment files, such as 100GiB, on all disks "+
		"together; shards get equal shares, and takeovers may exceed each by three files (default: the whole disk)")
	f.Var(&o.memory, "memory-budget",
		"total memory for caching recent records; older records are read from disk (default 64MiB)")
	f.Var(&o.archiveCache, "archive-cache", "memory that the cache may add while busy logs fill segments, to archive "+
		"them without disk reads; 32MiB for each such log (default 256MiB, or none if --memory-budget is set)")
	f.DurationVar(&o.cfg.PackEvery, "pack-every", 40*time.Second,
		"minimum interval between packs (objects that combine the short tails of many logs); negative disables packs")
	f.DurationVar(&o.cfg.CollectEvery, "collect-every", 10*time.Minute,
		"interval at which the node applies retention and deletes garbage; give all nodes the same one")
	f.DurationVar(&o.cfg.BalanceEvery, "balance-every", time.Second,
		"how often the shards' loads are compared, to hand busy logs over to less busy shards; 0 disables that")
	f.Var((*cli.ByteSize)(&o.cfg.BalanceAbove), "balance-above",
		"load per second below which a shard keeps its logs; an append counts as its size plus 4KiB (default 1MiB)")
	f.StringVar(&o.compress, "compress", "none", "compression of archived records: none or zstd. "+
		"To read zstd archives, your programs must import github.com/btrlog/btrlog/compress/zstd")
	f.DurationVar(&o.cfg.Spin, "spin", 0,
		"how long an idle shard polls for datagrams before it sleeps, at most 10ms; keeps one CPU per shard busy")
	f.IntVar(&o.cfg.TraceEvery, "trace-every", 0,
		"trace the latency of every Nth append to each log; 0 means 1024, negative disables tracing")
	f.StringVar(&o.prices, "prices", "",
		"`file` with the prices for the dashboard's bill; see 'btrlog cost prices' (default: the built-in table)")
	f.StringVar(&o.pin, "pin-cpus", "",
		"CPUs to pin the shard threads to, in shard order, such as 2,3 (default: not pinned)")
	f.IntVar(&o.gc, "gc-percent", defaultGCPercent, "heap growth, in percent, that triggers garbage collection; "+
		"GOGC overrides the default, and GOMEMLIMIT still applies")
	f.StringVar(&o.profile, "cpu-profile", "",
		"new `file` for a CPU profile of the whole run, for 'go tool pprof'; it is complete when the node has stopped")
	f.DurationVar(&o.cfg.StartTimeout, "start-timeout", 30*time.Second,
		"maximum wait for each answer of the object store at startup")
	f.BoolVarP(&o.verbose, "verbose", "v", false, "log routine activity to standard error, besides warnings and events")
	cli.RefuseZero(f, "engine", "max-logs", "collect-every")
	cli.AllowZero(f, "accept-unsafe")
	cli.AllowZero(f, "extra-dir", "mtu", "archive-cache", "balance-every", "balance-above", "cpu-profile")
	cli.Configurable(f, "node", "store", "root")
	cli.JSONFlag(cmd, &o.json, "the ready message as a JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return o.run(cmd.Context(), cmd) }
	return cmd
}

// defaultGCPercent trades memory for fewer garbage collections. Appends produce no garbage; only
// heartbeats, archiving and queries do. The live heap is small, so doubling Go's default halves the
// number of shard pauses, and costs only a few tens of megabytes.
const defaultGCPercent = 200

// setGC applies --gc-percent, unless GOGC is set and the flag is not.
func (o *nodeFlags) setGC(cmd *cobra.Command) {
	if _, set := os.LookupEnv("GOGC"); !set || cmd.Flags().Changed("gc-percent") {
		debug.SetGCPercent(o.gc)
	}
}

func storageFlags(cmd *cobra.Command, buffered *bool, segment *cli.ByteSize) {
	cmd.Flags().BoolVar(buffered, "buffered", false,
		"write through the page cache with fdatasync, instead of using direct I/O on preallocated files")
	cmd.Flags().Var(segment, "segment-file",
		"size of each segment file on disk, at least 20MiB, so that the largest record fits (default 64MiB)")
}

// minSegmentFile is twice the largest append, plus a margin. The engine rejects records larger than
// half a file. A node that can never store a valid record would block the log forever.
const minSegmentFile = 20 << 20

// defaultSegmentFile is the storage engine's default file size.
const defaultSegmentFile = 64 << 20

func checkSegmentFile(n cli.ByteSize) error {
	if n != 0 && n < minSegmentFile {
		return cli.Usagef("--segment-file is %d bytes, at least 20MiB are needed for the largest record", int64(n))
	}
	return nil
}

func (o *nodeFlags) run(ctx context.Context, cmd *cobra.Command) error {
	signal.Ignore(syscall.SIGPIPE) // keep running if the output pipe is closed
	o.cfg.SegmentBytes, o.cfg.DiskBudgetBytes, o.cfg.MemoryBudgetBytes =
		int64(o.segment), int64(o.budget), int64(o.memory)
	o.cfg.ArchiveCacheBytes = int64(o.archiveCache)
	o.takeZerosLiterally(cmd.Flags().Changed)
	o.cfg.Logger = serverLogger(cmd, o.verbose, events.LevelNotice)
	o.cfg.DroppedMessages = cli.SpoolErrors(cmd, false).Dropped
	cli.SpoolOutput(cmd)
	if err := checkSegmentFile(o.segment); err != nil {
		return err
	}
	if err := o.settleDisks(cmd); err != nil {
		return err
	}
	if err := o.check(); err != nil {
		return err
	}
	if err := o.security.apply(cmd, &o.cfg); err != nil {
		return err
	}
	prices, err := cli.ReadPrices(o.prices)
	if err != nil {
		return err
	}
	o.cfg.Prices = &prices
	o.cfg.Flags = cli.FlagValues(cmd)
	o.setGC(cmd)
	endProfile, err := profileCPU(o.profile)
	if err != nil {
		return err
	}
	defer func() {
		if err := endProfile(); err != nil {
			o.cfg.Logger.Warn("the CPU profile may be incomplete", "error", err)
		}
	}()
	raiseMaxProcs(o.cfg.Shards + spareProcs)
	// A node of an existing cluster refuses a new store. If it created one first, moving the real
	// directory back would put that directory inside the new one.
	if node.Claimed(o.cfg.Dir) || slices.ContainsFunc(o.cfg.ExtraDirs, node.Claimed) {
		if err := cli.CheckStoreExists(o.store); err != nil {
			return err
		}
	}
	store, err := objstore.Open(ctx, o.store)
	if err != nil {
		return cli.Interrupted(ctx, err)
	}
	defer store.Close() // runs after the node has finished its requests, so nothing can be lost
	o.cfg.Store, o.cfg.FetchKeys = store, discover.Keys
	mover.Enable(&o.cfg)
	prepared := cli.SlowNotice(cmd.ErrOrStderr(), fmt.Sprintf("preparing node %s in %s", o.id, cli.Absolute(o.cfg.Dir)))
	n, err := node.Start(ctx, o.cfg)
	prepared()
	if err != nil {
		return cli.Interrupted(ctx, explainStart(err))
	}
	r := readinessOf(n, &o.cfg)
	if o.json {
		_ = cli.PrintJSON(cmd.OutOrStdout(), r) // keep serving even if nobody reads the output
	} else {
		fmt.Fprintln(cmd.OutOrStdout(), r.line())
	}
	limited, stop := context.WithCancel(ctx)
	defer stop()
	go limitMemory(limited, n.ExpectedMemory)
	go useHugePages(n)
	reported := make(chan struct{})
	go func() {
		defer close(reported)
		supervise(limited, r.Address, n.Healthy, o.cfg.Logger)
	}()
	err = n.Wait(ctx)
	stop()
	select {
	case <-reported:
	case <-time.After(cli.ReplyTimeout): // a report blocks while systemd does not read its socket
	}
	if err != nil {
		return err
	}
	cli.Stopped(cmd.ErrOrStderr())
	return nil
}

// takeZerosLiterally keeps a 0 that the user gave from selecting a default of node.Config.
func (o *nodeFlags) takeZerosLiterally(given func(string) bool) {
	const nextToNothing = 1 // byte
	if given("archive-cache") {
		o.cfg.ArchiveCacheBytes = max(o.cfg.ArchiveCacheBytes, nextToNothing)
	}
	if given("balance-above") {
		o.cfg.BalanceAbove = max(o.cfg.BalanceAbove, nextToNothing)
	}
	if o.cfg.BalanceEvery == 0 {
		o.cfg.BalanceEvery = -1
	}
}

func (o *nodeFlags) check() error {
	if o.store == "" {
		return cli.Usagef("--store is missing: all nodes of a cluster share one object store, " +
			"for example file:///var/lib/btrlog/store")
	}
	if err := cli.CheckStoreURL(o.store); err != nil {
		return err
	}
	if err := cli.CheckHostPort(o.cfg.Listen); err != nil {
		return cli.Usagef("--listen: %w", err)
	}
	if o.cfg.MaxLogs > node.HighestMaxLogs {
		return cli.Usagef("--max-logs is %d; at most %d are allowed", o.cfg.MaxLogs, node.HighestMaxLogs)
	}
	if o.id == "" {
		host, err := os.Hostname()
		if err != nil {
			return cli.Usagef("--id is missing, and the host name is unavailable: %w", err)
		}
		o.id = host
	}
	var err error
	if o.cfg.Compression, err = archive.ParseCompression(o.compress); err != nil {
		return cli.Usagef("--compress: %w", err)
	}
	if o.cfg.Refuse, err = hazard.AllBut(o.accepted); err != nil {
		return cli.Usagef("--accept-unsafe: %w", err)
	}
	if o.cfg.Spin < 0 || o.cfg.Spin > 10*time.Millisecond {
		return cli.Usagef("--spin is %v; 0 to 10ms are allowed", o.cfg.Spin)
	}
	if o.cfg.MTU != 0 && (o.cfg.MTU < 576 || o.cfg.MTU > 65536) {
		return cli.Usagef("--mtu is %d; 576 to 65536 are allowed", o.cfg.MTU)
	}
	if o.gc < 10 {
		return cli.Usagef("--gc-percent is %d; at least 10 are needed", o.gc)
	}
	if o.cfg.PinCPUs, err = parseCPUs(o.pin); err != nil {
		return cli.Usagef("--pin-cpus: %w", err)
	}
	if o.cfg.StartTimeout <= 0 {
		return cli.Usagef("--start-timeout is %v; it must be positive", o.cfg.StartTimeout)
	}
	if err := meta.CheckName(o.id); err != nil {
		return cli.Usagef("--id: %w", err)
	}
	if host, _, _ := net.SplitHostPort(o.cfg.Listen); o.cfg.Advertise == "" { // it was just checked
		if ip := net.ParseIP(host); host == "" || (ip != nil && ip.IsUnspecified()) {
			return cli.Usagef(
				"--listen %s is a wildcard address; --advertise must give the host or host:port at which "+
					"clients reach the node", o.cfg.Listen)
		}
	}
	file := o.segment
	if file == 0 {
		file = defaultSegmentFile
	}
	// An existing directory may have more shards and need a larger budget. node.Start checks that.
	if least := cli.ByteSize(max(o.cfg.Shards, 1)) * 3 * file; o.budget > 0 && o.budget < least {
		return cli.Usagef("--disk-budget is %v; each shard needs three segment files, so at least %v are needed%s",
			&o.budget, &least, cli.OrElse(file > minSegmentFile, ", or a smaller --segment-file", ""))
	}
	o.cfg.ID = protocol.NodeID(o.id)
	return checkHealFlags(&o.cfg)
}

// parseCPUs parses a comma-separated list of CPU numbers.
func parseCPUs(text string) (cpus []int, err error) {
	for _, f := range input.List(text) {
		n, err := input.Int(f, 64)
		if err != nil || n < 0 || n > 1023 {
			return nil, fmt.Errorf("%q is not a CPU number; the form is 2,3", f)
		}
		cpus = append(cpus, int(n))
	}
	return cpus, nil
}

// serverLogger logs to standard error from the given level up. With verbose, it logs all levels.
func serverLogger(cmd *cobra.Command, verbose bool, level slog.Level) *slog.Logger {
	if verbose {
		level = slog.LevelDebug
	}
	name := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.LevelKey && a.Value.Any() == events.LevelNotice {
			a.Value = slog.StringValue("NOTICE")
		}
		return a
	}
	out := cli.SpoolErrors(cmd, false)
	return slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level, ReplaceAttr: name}))
}

// explainStart adds advice to common startup errors.
func explainStart(err error) error {
	var damage *lst.Corruption
	switch {
	case errors.Is(err, node.ErrNoCredentials):
		return cli.Hint(err, "give --credentials a directory from 'btrlog cert issue --node NAME', with the cluster's "+
			"own CA; only a cluster without one needs 'btrlog cert init' first; on a trusted network, --insecure "+
			"runs without")
	case errors.Is(err, syscall.EADDRINUSE):
		return cli.Hint(err, "stop the process that has the port, or choose another with --listen")
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return cli.Hint(err, "--listen must name an address of this host")
	case errors.Is(err, syscall.EACCES), errors.Is(err, syscall.EPERM), errors.Is(err, syscall.EROFS):
		return cli.Hint(err, "run it as the user who owns the directory, or choose another with --dir")
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, lst.ErrNoSpace):
		return cli.Hint(err, "free space in the file system of --dir, or choose another")
	case errors.Is(err, objstore.ErrBrokenCondition):
		return cli.Hint(err, doctor.AdviceOnConditions)
	case errors.As(err, &damage):
		return cli.Hint(
			err, fmt.Sprintf("'btrlog lst verify %s' finds all damage; start with a new, empty --dir, "+
				"and let each log adopt it ('btrlog cluster replace'); keep this directory until "+
				"'btrlog cluster status --check' succeeds, because it may hold the last copy of a record",
				filepath.Dir(damage.File)),
		)
	}
	return err
}

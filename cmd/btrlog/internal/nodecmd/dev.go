package nodecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/mover"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst/vfs"
	"github.com/btrlog/btrlog/objstore/localdir"
)

// devPackEvery is far below a node's default, which saves requests to a bucket. A local directory
// charges nothing for them, and every trim and copy would keep its user waiting for a pack.
const devPackEvery = 5 * time.Second

const devLong = `Run a development cluster in one process. The cluster has log nodes n1, n2, … and an
object store in a local directory. It needs no configuration. All data is kept in one
directory and is reused at the next start.

The nodes run the same code as 'btrlog node', with the same durability. They share one
process and one disk, however, so use this cluster only for development and tests.

By default, the cluster has no authentication, so it listens only on a loopback address.
With --secure, it creates a CA in the subdirectory ca, requires credentials, and prints how
to connect. You can issue more credentials from that CA.

In a container, give --insecure, a wildcard --listen, and in --advertise the first node's
outer address. Map one port per shard and node, in order, for TCP and UDP. Clients inside
the container work only if the ports are equal on both sides. Whoever reaches those ports
can read, change and delete every log. With a wildcard --kafka-listen, the gateway
advertises the same host, and its ports must be equal.`

type devFlags struct {
	nodes    int
	zones    int
	dir      string
	listen   string
	shards   int
	buffered bool
	segment  cli.ByteSize
	collect  time.Duration
	secure   bool
	insecure bool
	verbose  bool
	json     bool
	kafka    devKafka

	advertise    string
	inner, outer portRun // from listen and advertise; outer is zero without that flag
}

const devDefaultNodes = 3

// DevCommand returns the command 'btrlog dev'.
func DevCommand(gateway Gateway) *cobra.Command {
	o := devFlags{kafka: devKafka{run: gateway}}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a development cluster in one process",
		Long:  devLong,
		Example: `  btrlog dev
  btrlog dev --nodes 5 --dir /tmp/five --listen 127.0.0.1:0
  btrlog dev --nodes 6 --zones 3
  btrlog dev --kafka
  btrlog dev --secure
  btrlog dev --insecure --listen 0.0.0.0:4460 --advertise 127.0.0.1:4460    # in a container`,
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	f.IntVar(&o.nodes, "nodes", 0, "number of log nodes (default 3, or the number already in --dir)")
	f.IntVar(&o.zones, "zones", 0,
		"spread the nodes over this many zones, named a, b, … (default none, or the number already in --dir)")
	f.StringVar(&o.dir, "dir", "./btrlog-dev", "directory of the cluster; created if missing")
	f.StringVar(&o.listen, "listen", cli.DefaultListen,
		"host:port of the first node; the other nodes use consecutive ports; port 0 picks free ports")
	f.StringVar(&o.advertise, "advertise", "",
		"`host` or host:port at which clients reach the first node, if that is not --listen")
	f.IntVar(&o.shards, "shards", 1, "number of shards that each node uses for new logs")
	f.BoolVar(&o.secure, "secure", false, "create certificates, encrypt all traffic, and require credentials")
	f.BoolVar(&o.insecure, "insecure", false, "run without credentials even if other hosts can reach --listen")
	f.BoolVar(&o.kafka.wanted, "kafka", false, "also run a gateway for Kafka's clients; see 'btrlog kafka'")
	f.StringVar(&o.kafka.listen, "kafka-listen", cli.DefaultKafka, "host:port of that gateway")
	storageFlags(cmd, &o.buffered, &o.segment)
	f.DurationVar(&o.collect, "collect-every", 10*time.Minute,
		"interval at which the nodes apply retention and delete garbage from the archive; 0 turns that off")
	cli.Speaks(f, "collect-every", "0", "never")
	f.BoolVarP(&o.verbose, "verbose", "v", false, "log routine activity to standard error, in addition to warnings")
	cli.RefuseZero(f, "kafka-listen")
	cli.AllowZero(f, "zones", "collect-every", "advertise")
	cli.Configurable(f, "dev")
	cli.JSONFlag(cmd, &o.json, "the connection details as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return o.run(cmd.Context(), cmd) }
	return cmd
}

func (o *devFlags) run(ctx context.Context, cmd *cobra.Command) error {
	signal.Ignore(syscall.SIGPIPE) // keep running if the output pipe is closed
	if err := errors.Join(o.check(cmd), checkSegmentFile(o.segment), o.kafka.loadKeys(cmd)); err != nil {
		return err
	}
	lock, err := o.claim(cmd.Flags().Changed("nodes"))
	if err != nil {
		return explainStart(err)
	}
	defer lock.Close()
	if err := o.keepZones(cmd.Flags().Changed("zones")); err != nil {
		return err
	}
	if o.secure {
		if err := o.certify(); err != nil {
			return err
		}
	}
	store, err := localdir.Open(filepath.Join(o.dir, cli.DevStore), localdir.Options{})
	if err != nil {
		return explainStart(err)
	}
	defer store.Close() // runs after the nodes have finished their requests
	base := node.Config{
		Flags:        cli.FlagValues(cmd),
		Shards:       o.shards,
		Store:        store,
		Insecure:     o.insecure,
		Shortcuts:    o.shortcuts(),
		Buffered:     o.buffered,
		SegmentBytes: int64(o.segment),
		CollectEvery: cmp.Or(o.collect, -1),
		PackEvery:    devPackEvery,
		Logger:       serverLogger(cmd, o.verbose, slog.LevelWarn),
	}
	prepared := cli.SlowNotice(cmd.ErrOrStderr(),
		fmt.Sprintf("preparing %s in %s", cli.Plural(int64(o.nodes), "node"), cli.Absolute(o.dir)))
	raiseMaxProcs(o.nodes*o.shards + spareProcs)
	nodes, ready, err := o.start(ctx, base)
	prepared()
	if errors.Is(err, node.ErrNoCredentials) {
		return cli.Hint(err, "--secure creates credentials; on a trusted network, --insecure runs without")
	}
	if err != nil {
		return cli.Interrupted(ctx, explainStart(err))
	}
	failed := make(chan error, len(nodes)+1)
	stopKafka, err := o.startKafka(ctx, base, failed)
	if err != nil {
		_ = closeAll(nodes) // report the original failure
		return cli.Interrupted(ctx, err)
	}
	if o.json {
		_ = cli.PrintJSON(cmd.OutOrStdout(), o.connection(ready)) // keep serving even if nobody reads the output
	} else {
		o.print(cmd.OutOrStdout(), ready)
	}
	for _, n := range nodes {
		go func() { failed <- <-n.Failed() }() // until the process ends
	}
	select {
	case <-ctx.Done():
		stopKafka()
		if err := closeAll(nodes); err != nil {
			return err
		}
		cli.Stopped(cmd.ErrOrStderr())
		return nil
	case err := <-failed:
		stopKafka()
		_ = closeAll(nodes) // report the original failure
		return err
	}
}

func (o *devFlags) check(cmd *cobra.Command) error {
	if o.nodes < 1 && cmd.Flags().Changed("nodes") || o.nodes > protocol.MaxEnsemble {
		return cli.Usagef("--nodes is %d; 1 to %d are allowed", o.nodes, protocol.MaxEnsemble)
	}
	if o.zones < 0 || o.zones > protocol.MaxEnsemble || o.nodes > 0 && o.zones > o.nodes {
		return cli.Usagef("--zones is %d; 0 to %d are allowed, because each zone needs a node", o.zones,
			cmp.Or(o.nodes, protocol.MaxEnsemble))
	}
	if err := cli.CheckHostPort(o.kafka.listen); err != nil {
		return cli.Usagef("--kafka-listen: %w", err)
	}
	if o.secure && o.insecure {
		return cli.Usagef("--secure and --insecure cannot be combined")
	}
	return o.readAddresses()
}

func (o *devFlags) authority() *ca.Authority {
	return &ca.Authority{Dir: cli.Absolute(filepath.Join(o.dir, devCA))}
}

// certify creates the CA at the first start. It issues new certificates at every start, so that
// they do not expire.
func (o *devFlags) certify() error {
	a := o.authority()
	if !cli.Exists(a.Dir, cli.CAKeyFile) {
		if err := a.Create(ca.DefaultCALife); err != nil {
			return err
		}
	}
	_, err := a.Issue(a.Path(cli.AdminDir), ca.AdminRequest)
	for i := 1; i <= o.nodes && err == nil; i++ {
		name := "n" + strconv.Itoa(i)
		_, err = a.Issue(a.Path(ca.NodesDir, name), auth.Request{Subject: name, Node: true, Life: ca.DefaultCertLife})
	}
	return err
}

const (
	devLock = "LOCK"
	devCA   = "ca"
)

var devNodeDir = regexp.MustCompile(`^n([1-9][0-9]{0,3})$`)

// claim locks the directory for this process and determines the number of nodes.
func (o *devFlags) claim(chosen bool) (io.Closer, error) {
	if err := os.MkdirAll(o.dir, 0o755); err != nil {
		return nil, fmt.Errorf("directory %s: %w", o.dir, err)
	}
	entries, err := os.ReadDir(o.dir)
	if err != nil {
		return nil, fmt.Errorf("directory %s: %w", o.dir, err)
	}
	have := 0
	for _, e := range entries {
		m := devNodeDir.FindStringSubmatch(e.Name())
		switch {
		case m != nil:
			n, _ := strconv.Atoi(m[1]) // at most four digits
			have = max(have, n)
		case e.Name() != devLock && e.Name() != cli.DevStore && e.Name() != devCA && e.Name() != devZones:
			return nil, cli.Hint(
				fmt.Errorf("directory %s holds %s, which is not part of a development cluster",
					cli.Absolute(o.dir), e.Name()),
				"give the cluster a directory of its own with --dir",
			)
		}
	}
	switch {
	case !chosen:
		o.nodes = have
		if have == 0 {
			o.nodes = max(devDefaultNodes, o.zones)
		}
	case o.nodes < have:
		// Starting fewer nodes would leave logs under-protected or unavailable. A smaller --nodes
		// must not do that silently.
		return nil, cli.Hint(fmt.Errorf("directory %s holds %d nodes, --nodes is %d", cli.Absolute(o.dir), have,
			o.nodes),
			"leave --nodes out, or choose another directory with --dir")
	}
	lock, err := vfs.OS.Lock(filepath.Join(o.dir, devLock))
	if errors.Is(err, vfs.ErrLocked) {
		return nil, cli.Hint(fmt.Errorf("directory %s is in use by another 'btrlog dev'", cli.Absolute(o.dir)),
			"use that one, stop it, or choose another directory with --dir and another port with --listen")
	}
	if err != nil {
		return nil, fmt.Errorf("lock of directory %s: %w", cli.Absolute(o.dir), err)
	}
	return lock, nil
}

// start starts all nodes concurrently. If one fails, start stops the others.
func (o *devFlags) start(ctx context.Context, base node.Config) ([]*node.Node, []readiness, error) {
	nodes, ready, errs := make([]*node.Node, o.nodes), make([]readiness, o.nodes), make([]error, o.nodes)
	var wg sync.WaitGroup
	for i := range nodes {
		cfg := base
		name := "n" + strconv.Itoa(i+1)
		cfg.ID, cfg.Dir = protocol.NodeID(name), filepath.Join(o.dir, name)
		cfg.Logger = base.Logger.With("node", name)
		if o.secure {
			cfg.Credentials = o.authority().Path(ca.NodesDir, name)
		}
		cfg.Host = name // each node stands for a machine
		if o.zones > 0 {
			cfg.Zone = string(rune('a' + i%o.zones))
		}
		mover.Enable(&cfg)
		cfg.Listen = o.inner.of(i)
		if o.advertise != "" {
			cfg.Advertise = o.outer.of(i)
		}
		wg.Go(func() {
			if nodes[i], errs[i] = node.Start(ctx, cfg); errs[i] == nil {
				ready[i] = readinessOf(nodes[i], &cfg)
			}
		})
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			_ = closeAll(nodes) // report the original failure
			return nil, nil, fmt.Errorf("node n%d: %w", i+1, err)
		}
	}
	return nodes, ready, nil
}

// closeAll closes all non-nil nodes.
func closeAll(nodes []*node.Node) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		if n != nil {
			wg.Go(func() { errs[i] = n.Close() })
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

// devConnection says how to reach the cluster.
type devConnection struct {
	Addresses []string    `json:"addresses"`
	Store     string      `json:"store"`
	Dir       string      `json:"dir"`
	PID       int         `json:"pid"`
	Nodes     []readiness `json:"nodes"`
	// Dashboard is the URL of the dashboard. With --secure it is empty; use 'btrlog dashboard'.
	Dashboard string `json:"dashboard,omitempty"`
	// Kafka is the gateway's address, with --kafka.
	Kafka string `json:"kafka,omitempty"`
	// With --secure, CA is the CA directory, and Credentials is the administrator's directory.
	CA          string `json:"ca,omitempty"`
	Credentials string `json:"credentials,omitempty"`
}

func (o *devFlags) connection(ready []readiness) devConnection {
	abs := cli.Absolute(o.dir)
	u := url.URL{Scheme: "file", Path: filepath.Join(abs, cli.DevStore)}
	c := devConnection{Store: u.String(), Dir: abs, PID: os.Getpid(), Nodes: ready, Kafka: o.kafka.address}
	for _, r := range ready {
		c.Addresses = append(c.Addresses, r.Address)
	}
	if o.secure {
		c.CA, c.Credentials = o.authority().Dir, o.authority().Path(cli.AdminDir)
	} else {
		c.Dashboard = "http://" + c.Addresses[0] + dashboard.Path
	}
	return c
}

func (o *devFlags) print(w io.Writer, ready []readiness) {
	c := o.connection(ready)
	fmt.Fprintf(w, "btrlog dev: %s ready in %s; durability %s, file system %s\n",
		cli.Plural(int64(len(ready)), "node"), c.Dir, ready[0].Durability, ready[0].FileSystem)
	for _, r := range ready {
		_, _ = fmt.Fprintf(w, "  %s at %s%s, incarnation %s\n", r.Node, r.Address,
			cli.OrElse(r.Zone != "", ", zone "+r.Zone, ""), r.Incarnation)
	}
	flag := ""
	if c.Addresses[0] != cli.DefaultListen {
		flag = " --nodes " + c.Addresses[0]
	}
	quoted := make([]string, len(c.Addresses))
	for i, a := range c.Addresses {
		quoted[i] = strconv.Quote(a)
	}
	var export, field, tenant string
	if o.secure {
		export = fmt.Sprintf("  export %s=%s\n", cli.EnvCredentials, cli.ShellWord(c.Credentials))
		field = fmt.Sprintf(",\n    Credentials: btrlog.Credentials{Dir: %q}", c.Credentials)
		tenant = fmt.Sprintf("Those credentials have all rights. To get a tenant's credentials:\n"+
			"  btrlog token issue app --ca %s --tenant acme --out ./app\n", cli.ShellWord(c.CA))
	}
	if warning := admin.AuthWarning(ready[0].Auth); warning != "" {
		fmt.Fprintf(w, "WARNING: each node %s\n", warning)
	}
	fmt.Fprintf(w, `
On the command line:
%[3]s  btrlog log%[1]s create hello
  echo world | btrlog log%[1]s append hello
  btrlog log%[1]s cat --lines hello
In a browser:
  %[6]s
In Go:
  client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{%[2]s}%[4]s})
%[7]s%[5]s
Ctrl-C stops the cluster; its data stays.
`, flag, strings.Join(quoted, ", "), export, field, tenant, cmp.Or(c.Dashboard, "btrlog dashboard"+flag),
		o.kafka.advice(o.secure))
}

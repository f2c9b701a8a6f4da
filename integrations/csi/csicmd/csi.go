//go:build linux && !nomount && !nocsi

package csicmd

import (
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/integrations/csi"
	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
)

const csiLong = `Be a storage class of Kubernetes, by the Container Storage Interface. Each volume is a log
that 'btrlog mount' could serve, and each snapshot or clone is a fork.

The Helm chart runs these commands if csi.enabled is true; see integrations/csi/README.md. They need
no credentials of their own. Each call brings those of the storage class's Secret.`

const nodeLong = `Mount volumes for the pods of one machine. It needs root and FUSE. Each volume gets a daemon
that outlives this command, so stopping or upgrading it fails no request.

With --pod-template, each daemon is a pod of its own, and a pod whose volume's daemon has
died or hangs is deleted. Without it, each daemon is a process, which suits only a plugin that runs
outside a container.`

// The defaults leave room for several volumes above a kubelet's limit of 15% for free space.
const (
	defaultCacheBytes = 4 << 30
	defaultKeepFree   = 20
)

// defaultFailoverAfter is less than Kubernetes takes to find a machine unreachable.
const defaultFailoverAfter = 30 * time.Second

// Command returns the command 'btrlog csi'.
func Command() *cobra.Command {
	cmd := &cobra.Command{Use: "csi", Short: "Serve logs as the volumes of Kubernetes' pods", Long: csiLong}
	cli.Group(cmd)
	cmd.AddCommand(controllerCommand(), failoverCommand(), nodeCommand(), volumeCommand())
	return cmd
}

// plugin has the flags that the controller and the node share.
type plugin struct {
	socket, name string
	nodes        []string
	verbose      bool
}

func (p *plugin) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.socket, "socket", "/csi/csi.sock", "the Unix socket's `file`, as /path or unix:///path")
	cli.RefuseZero(cmd.Flags(), "socket")
	p.clusterFlags(cmd)
}

func (p *plugin) clusterFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&p.name, "name", csi.DefaultName, "the driver's name in Kubernetes")
	f.StringSliceVar(&p.nodes, "nodes", []string{cli.DefaultListen}, "comma-separated addresses of the cluster's nodes")
	f.BoolVarP(&p.verbose, "verbose", "v", false, "show more log messages")
	cli.RefuseZero(f, "name", "nodes")
}

func (p *plugin) config(cmd *cobra.Command) (csi.Config, csi.Cluster, error) {
	for _, node := range p.nodes {
		if err := cli.CheckHostPort(node); err != nil {
			return csi.Config{}, csi.Cluster{}, cli.AsUsage(err)
		}
	}
	cfg := csi.Config{
		Socket:  p.socket,
		Name:    p.name,
		Version: cli.ReadVersions().Version,
		Logger:  cli.DaemonLogger(cmd, p.verbose, false, slog.LevelInfo),
	}
	return cfg, csi.Cluster{Nodes: p.nodes}, nil
}

func controllerCommand() *cobra.Command {
	var p plugin
	var controller csi.Controller
	cmd := &cobra.Command{
		Use:   "controller",
		Short: "Create, expand and delete volumes and snapshots",
		Long: "Create, expand and delete volumes and snapshots. It keeps no state, so it may be killed at any\n" +
			"time. During a call, the credentials lie in $TMPDIR, which should be in memory.",
		Example: "  btrlog csi controller --nodes btrlog.btrlog.svc:4460",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, cluster, err := p.config(cmd)
			if err != nil {
				return err
			}
			controller.Cluster = cluster
			controller.Logger = cfg.Logger
			cfg.Controller = &controller
			return csi.Serve(cmd.Context(), cfg)
		},
	}
	p.flags(cmd)
	cmd.Flags().StringVar(&controller.CacheDir, "cache", "/var/tmp",
		"local `directory` for a volume's latest changes while it is forked")
	cmd.Flags().StringVar(&controller.Credentials, "list-credentials", "",
		"`directory` with credentials that may read all volumes, for the listings that bring no Secret")
	cli.RefuseZero(cmd.Flags(), "cache", "list-credentials")
	return cmd
}

const failoverLong = `Delete the pods of unreachable machines by force, so that Kubernetes starts them elsewhere.
It takes only a pod that has a controller, and whose volumes are all this driver's and have
been silent for --after. It deletes no pod while the volume's log nodes or the object store
do not answer. Run it in two pods on different machines.`

func failoverCommand() *cobra.Command {
	var p plugin
	var failover csi.Failover
	cmd := &cobra.Command{
		Use:     "failover",
		Short:   "Have the pods of unreachable machines replaced",
		Long:    failoverLong,
		Example: "  btrlog csi failover --nodes btrlog.btrlog.svc:4460 --after 30s",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, cluster, err := p.config(cmd)
			if err != nil {
				return err
			}
			failover.Cluster = cluster
			failover.Name = cfg.Name
			failover.Logger = cfg.Logger
			return failover.Run(cmd.Context())
		},
	}
	p.clusterFlags(cmd)
	cmd.Flags().DurationVar(&failover.After, "after", defaultFailoverAfter,
		"silence that each volume of a pod must have")
	cli.RefuseZero(cmd.Flags(), "after")
	return cmd
}

// nodeOptions has the flags of 'btrlog csi node'.
type nodeOptions struct {
	plugin
	node        csi.Node
	cacheSize   cli.ByteSize
	podTemplate string
}

func nodeCommand() *cobra.Command {
	o := &nodeOptions{cacheSize: defaultCacheBytes}
	cmd := &cobra.Command{
		Use:     "node",
		Short:   "Mount volumes for the pods of one machine",
		Long:    nodeLong,
		Example: "  btrlog csi node --nodes btrlog.btrlog.svc:4460 --machine worker-1 --pod-template pod.json",
		Args:    cli.NoArgs,
		RunE:    o.run,
	}
	o.flags(cmd)
	f := cmd.Flags()
	f.StringVar(&o.node.Machine, "machine", "", "this machine's name in Kubernetes; required")
	f.StringVar(&o.node.Dir, "dir", "/run/btrlog-csi",
		"`directory` for the volumes' mounts and credentials; it should be in memory")
	f.StringVar(&o.node.Cache.Dir, "cache", "/var/lib/btrlog-csi", "local `directory` for the volumes' caches")
	f.Var(&o.cacheSize, "cache-size", "limit on the cache of each volume")
	f.IntVar(&o.node.Cache.KeepFree, "keep-free", defaultKeepFree,
		"`share` of the caches' disk that they leave free, such as 20%; "+
			"keep it above the kubelet's limit for evictions")
	f.StringVar(&o.podTemplate, "pod-template", "", "`file` with the JSON of a daemon's pod")
	cli.RefuseZero(f, "machine", "dir", "cache", "cache-size", "pod-template")
	cli.AllowZero(f, "keep-free")
	return cmd
}

func (o *nodeOptions) run(cmd *cobra.Command, _ []string) error {
	cfg, cluster, err := o.config(cmd)
	if err != nil {
		return err
	}
	if o.node.Machine == "" {
		return cli.Usagef("--machine is missing")
	}
	o.node.Cluster = cluster
	o.node.Dir = cli.Absolute(o.node.Dir)
	o.node.Cache.Dir = cli.Absolute(o.node.Cache.Dir)
	o.node.Cache.Bytes = int64(o.cacheSize)
	o.node.Logger = cfg.Logger
	if o.node.Daemons, err = o.daemons(cfg.Logger); err != nil {
		return err
	}
	cfg.Node = &o.node
	return csi.Serve(cmd.Context(), cfg)
}

func (o *nodeOptions) daemons(logger *slog.Logger) (csi.Daemons, error) {
	if o.podTemplate != "" {
		template, err := input.ReadFile(o.podTemplate)
		if err != nil {
			return nil, err
		}
		return csi.InPods(template, o.node.Machine, logger)
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return csi.AsProcesses([]string{program, "csi", "volume"}, logger), os.MkdirAll(o.node.Cache.Dir, 0o700)
}

func volumeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "volume DIR",
		Short: "Serve one volume; only 'btrlog csi node' starts this",
		Long: "Serve the volume that 'btrlog csi node' has described in DIR, until that command unpublishes\n" +
			"it. It ignores SIGTERM, because a volume must outlast its database when a machine is drained.",
		Example: "  btrlog csi volume /run/btrlog-csi/3f29c1d07b5e8a44-k2m7q4xw5d",
		Args:    cli.OneArg("the directory"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return csi.RunDaemon(args[0], cli.DaemonLogger(cmd, false, false, slog.LevelInfo))
		},
	}
}

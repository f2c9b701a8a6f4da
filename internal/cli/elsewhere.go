package cli

import (
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
)

// Elsewhere holds the flags by which a second connection differs from the first.
type Elsewhere struct {
	store       string
	nodes       []string
	root        string
	credentials string
	keyFile     string
	// context is nil unless UseContext has chosen the cluster.
	context *Context
}

// Flags defines them. They are no settings, unless the command makes them so.
func (e *Elsewhere) Flags(cmd *cobra.Command) {
	e.ClusterFlags(cmd)
	cmd.Flags().StringVar(&e.keyFile, "to-key-file", "", "encrypt the copy with the keys in this `file`")
	RefuseZero(cmd.Flags(), "to-key-file")
}

// IsOtherCluster reports whether a flag names another cluster.
func (e *Elsewhere) IsOtherCluster() bool { return e.store != "" || len(e.nodes) > 0 || e.root != "" }

// ClusterFlags is like Flags, for a command that uses no keys.
func (e *Elsewhere) ClusterFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&e.store, "to-store", "", "`URL` of the other cluster's object store")
	f.StringSliceVar(&e.nodes, "to-nodes", nil, "comma-separated addresses of the other cluster's nodes")
	f.StringVar(&e.root, "to-root", "", "`prefix` of the other cluster's keys in its store")
	f.StringVar(&e.credentials, "to-credentials", "",
		"`directory` with the credentials for the other cluster; empty if it needs none")
	RefuseZero(f, "to-store", "to-nodes", "to-root")
	AllowZero(f, "to-credentials")
}

// UseContext chooses the cluster by the context that a flag names. Call it after ApplySettings.
func (e *Elsewhere) UseContext(cmd *cobra.Command, flag string) error {
	for _, other := range []string{"to-store", "to-nodes"} {
		f := cmd.Flag(other)
		if f.Changed && (KeyOf(f) == "" || SourceOf(cmd, other).Rank == FromFlag) {
			return Usagef("--%s and --%s both name a cluster; use only one of them", flag, other)
		}
	}
	x, err := contextOf(cmd, cmd.Flag(flag).Value.String(), "--"+flag)
	if err != nil {
		return err
	}
	e.context = &x
	e.store = x.Store
	e.nodes = x.Nodes
	e.root = cmp.Or(e.root, x.Root)
	return nil
}

// ConnectElsewhere opens a second client. The caller closes it.
func (c *Connection) ConnectElsewhere(ctx context.Context, cmd *cobra.Command, e Elsewhere) (*btrlog.Client, error) {
	cfg, err := c.Config(cmd)
	if err != nil {
		return nil, err
	}
	if err := e.check(); err != nil {
		return nil, err
	}
	if e.store != "" || len(e.nodes) > 0 {
		cfg.StoreURL = e.store
		cfg.Nodes = e.nodes
		cfg.Root = ""
	}
	cfg.Root = cmp.Or(e.root, cfg.Root)
	if e.context != nil {
		cfg.Credentials = e.context.cluster().Credentials
	}
	if cmd.Flags().Changed("to-credentials") {
		cfg.Credentials = btrlog.Credentials{Dir: e.credentials}
	}
	if keyFile := cmp.Or(e.keyFile, c.KeyFile); keyFile != "" {
		if cfg.Keys, err = btrlog.LoadKeyRing(keyFile); err != nil {
			return nil, err
		}
	}
	client, err := btrlog.Connect(ctx, cfg)
	if errors.Is(err, btrlog.ErrDenied) && e.context != nil {
		return nil, Hint(err, "check the credentials of context "+e.context.Name+" with 'btrlog context list'")
	}
	if errors.Is(err, btrlog.ErrDenied) {
		return nil, Hint(err, "on that side, the flag is --to-credentials, and --to-credentials= means none")
	}
	return client, err
}

func (e *Elsewhere) check() error {
	for _, node := range e.nodes {
		if err := CheckHostPort(node); err != nil {
			return AsUsage(err)
		}
	}
	switch {
	case e.store == "":
		return nil
	case len(e.nodes) > 0:
		return Usagef("--to-store and --to-nodes are given; use only one of them")
	}
	return cmp.Or(CheckStoreURL(e.store), CheckStoreExists(e.store))
}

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
}

// Flags defines them. They are never read from the environment or a file.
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
	if cmd.Flags().Changed("to-credentials") {
		cfg.Credentials = btrlog.Credentials{Dir: e.credentials}
	}
	if keyFile := cmp.Or(e.keyFile, c.KeyFile); keyFile != "" {
		if cfg.Keys, err = btrlog.LoadKeyRing(keyFile); err != nil {
			return nil, err
		}
	}
	client, err := btrlog.Connect(ctx, cfg)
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

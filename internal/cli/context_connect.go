package cli

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
)

// This file connects to contexts that have not filled in the flags: a further one, or several.

// followsMark names the annotation of FollowsLogs.
const followsMark = "btrlog_follows_logs"

// FollowsLogs declares that a command can use a client of several clusters.
func FollowsLogs(cmd *cobra.Command) {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[followsMark] = "yes"
}

// FirstArgument is the Connection.LogOf of commands that begin with the name of a log.
func FirstArgument(cmd *cobra.Command) string { return cmd.Flags().Arg(0) }

// ConnectContext opens a client of the named context, whatever cluster the flags select. Of those,
// it uses only the ones that no context has, such as --timeout, and it loads no keys. The text
// askedBy, such as "--copy", begins the error for an unknown name. The caller closes the client.
func (c *Connection) ConnectContext(
	ctx context.Context, cmd *cobra.Command, name, askedBy string,
) (*btrlog.Client, error) {
	x, err := contextOf(cmd, name, askedBy)
	if err != nil {
		return nil, err
	}
	cfg, err := c.listing(cmd, x)
	if err != nil {
		return nil, err
	}
	client, err := btrlog.Connect(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("context %s: %w", name, err)
	}
	return client, nil
}

func contextOf(cmd *cobra.Command, name, askedBy string) (Context, error) {
	file, err := configOf(cmd)
	if err != nil {
		return Context{}, err
	}
	return file.context(name, askedBy)
}

// listing returns the configuration of a client that lists contexts.
func (c *Connection) listing(cmd *cobra.Command, contexts ...Context) (btrlog.Config, error) {
	cfg, err := c.clientConfig(cmd)
	if err != nil {
		return cfg, err
	}
	for _, x := range contexts {
		cluster := x.cluster()
		login := Login{Credentials: cluster.Credentials}
		err := cmp.Or(login.Load(), CheckStoreExists(x.Store))
		if err != nil {
			return cfg, fmt.Errorf("context %s: %w", x.Name, err)
		}
		cfg.Clusters = append(cfg.Clusters, cluster)
	}
	return cfg, nil
}

// SeveralContexts returns the selected contexts if there are several, or else nil.
func SeveralContexts(cmd *cobra.Command) ([]Context, error) {
	names := severalContexts(cmd)
	if names == nil {
		return nil, nil
	}
	file, err := configOf(cmd)
	if err != nil {
		return nil, err
	}
	return file.selected(cmd, names, SourceOf(cmd, ContextName))
}

// connectSeveral returns a client of all contexts if the command follows logs, and otherwise one of
// its log's home.
func (c *Connection) connectSeveral(ctx context.Context, cmd *cobra.Command) (*btrlog.Client, error) {
	follows := cmd.Annotations[followsMark] != ""
	if !follows && (c.LogOf == nil || c.LogOf(cmd) == "") {
		return nil, needsOneCluster(cmd, severalContexts(cmd))
	}
	contexts, err := SeveralContexts(cmd)
	if err != nil {
		return nil, err
	}
	cfg, err := c.listing(cmd, contexts...)
	if err == nil && c.KeyFile != "" {
		cfg.Keys, err = btrlog.LoadKeyRing(c.KeyFile)
	}
	if err != nil {
		return nil, err
	}
	client, err := btrlog.Connect(ctx, cfg)
	if err != nil || follows {
		return client, err
	}
	home, err := c.settleAtHome(ctx, cmd, client, contexts)
	if err != nil {
		_ = client.Close() // it has only read
		return nil, err
	}
	return home, nil
}

// settleAtHome makes the rest of the command run as if only the home's context had been selected.
func (c *Connection) settleAtHome(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, contexts []Context,
) (*btrlog.Client, error) {
	home, err := client.Home(ctx, c.LogOf(cmd))
	if err != nil {
		return nil, err
	}
	for _, x := range contexts {
		if x.Name == home.Cluster().Name {
			err = fill(cmd, x, SourceOf(cmd, ContextName))
		}
	}
	c.Files = nil // they may be those of the file's own settings
	return home, cmp.Or(err, c.Load())
}

// Package mover gives the healer the client library. It is a package of its own because the node
// must not import the client, whose tests start nodes.
package mover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node"
)

// Enable makes the node that cfg describes take part in healing. Call it when cfg is otherwise
// complete.
func Enable(cfg *node.Config) {
	c := btrlog.Config{
		Store: cfg.Store, Root: cfg.Root, Logger: cfg.Logger, Opener: fmt.Sprintf("the healer on node %s", cfg.ID),
		Credentials: btrlog.Credentials{Dir: cfg.Credentials},
	}
	shortcuts := cfg.Shortcuts
	cfg.Heal.Connect = func(ctx context.Context) (heal.Client, error) {
		inner, err := btrlog.Connect(hostnet.WithShortcuts(ctx, shortcuts), c)
		return client{inner}, err
	}
}

type client struct{ *btrlog.Client }

func (c client) Move(ctx context.Context, log string, nodes []string, qw int, silentFor time.Duration) error {
	err := c.MoveLog(ctx, log, btrlog.MoveOptions{Nodes: nodes, WriteQuorum: qw, IfSilentFor: silentFor})
	if errors.Is(err, btrlog.ErrWriterActive) {
		return heal.ErrWriterActive
	}
	return err
}

func (c client) RetireNode(ctx context.Context, name string) error {
	err := c.Client.RetireNode(ctx, name)
	if e := (*btrlog.Error)(nil); errors.As(err, &e) && e.Kind == btrlog.ErrInvalid {
		return heal.Invalid(fmt.Sprintf("%v; 'btrlog cluster drain' moves them", e.Err))
	}
	return err
}

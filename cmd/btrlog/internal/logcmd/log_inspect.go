package logcmd

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/meta"
)

// inspect gathers what 'log info' shows. It asks for all parts at once, so that a silent node or a
// slow store costs one wait. With a description, the error says which part of it is missing.
func inspect(cmd *cobra.Command, c *cli.Connection, client *btrlog.Client, name string) (*description, error) {
	var others sync.WaitGroup
	defer others.Wait()
	ctx, cancel := context.WithCancel(meta.Once(cmd.Context()))
	defer cancel()

	var registered []btrlog.NodeInfo
	var nodesErr error
	others.Go(func() { registered, nodesErr = client.Nodes(ctx) })
	reader, err := client.AcceptingLag().OpenReader(ctx, name)
	if failed := new(btrlog.Error); errors.As(err, &failed) {
		failed.Op = "info" // the user knows of no reader
	}
	if err != nil {
		return nil, err
	}
	info := reader.Info()
	d := describe(info)

	defer cli.SlowNotice(cmd.ErrOrStderr(), "asking the nodes, and listing the archive")()
	size := scale{client: client, reader: reader, log: info, viaSecureNodes: usesSecureNodes(cmd, c)}
	var sizeErr, tailErr error
	others.Go(func() { sizeErr = withinTimeout(ctx, c, size.list) })
	others.Go(func() { d.Protection = admin.ProtectionOf(ctx, c, client, &info) })
	others.Go(func() { d.Archived, _ = known(reader.Archived(ctx)) }) // the tail's error has the cause
	others.Go(func() { d.belongings = wholeFinder{}.find(ctx, client, info) })
	d.Tail, tailErr = known(reader.Tail(ctx))
	others.Wait()
	if nodesErr == nil {
		d.compare(registered)
	}
	if sizeErr == nil {
		sizeErr = withinTimeout(ctx, c, func(ctx context.Context) (err error) {
			d.Size, err = known(size.weigh(ctx, &d))
			return err
		})
	}
	if sizeErr != nil {
		d.SizeUnknown = cli.OneLine(cli.Message(sizeErr))
	}
	return &d, errors.Join(tailErr, nodesErr)
}

// known returns nil for the result of a call that has failed.
func known[T any](value T, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	return &value, nil
}

// withinTimeout limits a step towards the size even while it makes progress. In an emergency, a
// large archive must not hold up the rest of the report.
func withinTimeout(ctx context.Context, c *cli.Connection, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	err := step(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("it was not found within the --timeout of %v", c.Timeout)
	}
	return err
}

func usesSecureNodes(cmd *cobra.Command, c *cli.Connection) bool {
	return c.Files != nil && !cli.UsesStore(cmd)
}

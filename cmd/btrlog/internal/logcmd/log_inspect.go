package logcmd

import (
	"context"
	"errors"
	"sync"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/admin"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/meta"
)

// inspect gathers what 'log info' shows. It asks for all parts at once, so that a silent node or a
// slow store costs one wait. With a description, the error says which part of it is missing.
func inspect(ctx context.Context, c *cli.Connection, client *btrlog.Client, name string) (*description, error) {
	var others sync.WaitGroup
	defer others.Wait()
	ctx, cancel := context.WithCancel(meta.Once(ctx))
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

	others.Go(func() { d.Protection = admin.ProtectionOf(ctx, c, client, &info) })
	tail, tailErr := reader.Tail(ctx)
	others.Wait()
	if tailErr == nil {
		d.Tail = &tail
	}
	if nodesErr == nil {
		d.compare(registered)
	}
	return &d, errors.Join(tailErr, nodesErr)
}

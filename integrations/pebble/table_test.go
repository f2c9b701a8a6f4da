//go:build table

// This test needs the command. ".ci/checks run pebble-table" runs it.

package pebblewal_test

import (
	"context"
	"flag"
	"testing"

	"github.com/btrlog/btrlog"
	pebblewal "github.com/btrlog/btrlog/integrations/pebble"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/table"
	"github.com/btrlog/btrlog/own/owntest"
)

var command = flag.String("btrlog", "btrlog", "the path of the command")

func TestPebbleWithEveryTool(t *testing.T) {
	newHost := func(h owntest.Host) owntest.Engine {
		return &started{owner: &owner{client: h.Client.As(btrlog.Mark{Kind: pebblewal.Kind}), log: h.Log}}
	}
	table.RunEngine(t, *command, table.Program{Kind: "pebble", Main: "db", Refusals: table.OfObjects},
		func(*testing.T) func(owntest.Host) owntest.Engine { return newHost })
}

// started runs an owner between Start and Kill.
type started struct {
	*owner
	stop  context.CancelFunc
	ended context.Context // has the error of Run as its cause
}

func (s *started) Start(ctx context.Context) error {
	running, stop := context.WithCancel(context.Background())
	ended, end := context.WithCancelCause(context.Background())
	s.stop, s.ended = stop, ended
	go func() { end(s.Run(running)) }()
	return wait.Poll(ctx, "the database to open", func() (bool, error) {
		_, standby := s.Entries(ctx)
		return standby == nil, context.Cause(ended)
	})
}

func (s *started) Kill() {
	s.stop()
	<-s.ended.Done()
}

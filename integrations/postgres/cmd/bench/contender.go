package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// targetRival is the rival that the targets refer to. Like BtrLog, it waits for 2 of 3 copies.
const targetRival = "three pg_receivewal"

var rivalNames = map[string]string{"three": targetRival, "one": "one pg_receivewal", "standby": "a standby server"}

// contender is a primary with one kind of synchronous standby. Each has its own primary, so that no
// standby must catch up with the WAL of another contender's blocks.
type contender struct {
	name     string
	primary  *pgtest.Server
	programs []*drill.Program
	standby  *pgtest.Server // nil unless the standby is a server
	pids     []int          // all processes except those of the primary
}

// withContenders passes BtrLog first, and then the rivals.
func (b *bench) withContenders(ctx context.Context, measure func([]*contender) error) (err error) {
	site, err := drill.Start(ctx, b.server(), 1)
	if err != nil {
		return err
	}
	defer func() { err = site.Close(err) }()
	all := []*contender{{name: "btrlog", primary: site.Server, programs: site.Programs()}}
	for rival := range strings.SplitSeq(b.rivals, ",") {
		c := &contender{name: rivalNames[rival]}
		if c.primary, err = drill.StartServer(ctx, b.server()); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, c.close()) }()
		switch all = append(all, c); rival {
		case "three":
			err = c.startReceiveWAL(ctx, "ANY 2 (r0, r1, r2)", 3)
		case "one":
			err = c.startReceiveWAL(ctx, "r0", 1)
		case "standby":
			err = c.startStandby(ctx)
		}
		if err != nil {
			return err
		}
	}
	for _, c := range all {
		for _, p := range c.programs {
			c.pids = append(c.pids, p.Process.Pid)
		}
		if _, err := c.primary.Query(ctx, createTable); err != nil {
			return err
		}
		if err := c.signal(syscall.SIGSTOP); err != nil {
			return err
		}
	}
	return measure(all)
}

func (c *contender) startReceiveWAL(ctx context.Context, names string, copies int) error {
	for i := range copies {
		name := fmt.Sprint("r", i)
		dir, err := pgtest.MkdirTemp(c.primary.Home)
		if err != nil {
			return err
		}
		if err := c.createSlot(ctx, name); err != nil {
			return err
		}
		p := drill.NewProgram("pg_receivewal "+name, func() *exec.Cmd {
			return pgserver.Command(ctx, "pg_receivewal", "--synchronous", "--no-loop", "--slot", name,
				"--directory", dir, "--dbname", c.primary.DSN()+" application_name="+name)
		})
		c.programs = append(c.programs, p)
		if err := p.Start(); err != nil {
			return err
		}
	}
	return drill.Synchronize(ctx, c.primary, names, copies)
}

func (c *contender) createSlot(ctx context.Context, name string) error {
	_, err := c.primary.Query(ctx, "SELECT pg_create_physical_replication_slot('"+name+"', true)")
	return err
}

func (c *contender) startStandby(ctx context.Context) (err error) {
	if err := c.createSlot(ctx, "standby"); err != nil {
		return err
	}
	if c.standby, err = c.primary.Clone(ctx); err != nil {
		return err
	}
	err = errors.Join(c.standby.Follow(c.primary.Port), c.standby.Configure("primary_slot_name = standby"))
	if err != nil {
		return err
	}
	if err := c.standby.Start(ctx); err != nil {
		return err
	}
	if err := drill.Synchronize(ctx, c.primary, "standby", 1); err != nil {
		return err
	}
	pids, err := c.standby.Query(ctx, "SELECT pid FROM pg_stat_activity WHERE backend_type <> 'client backend'")
	for text := range strings.FieldsSeq(pids) {
		pid, err := strconv.Atoi(text)
		if err != nil {
			return err
		}
		c.pids = append(c.pids, pid)
	}
	return err
}

func (c *contender) signal(signal syscall.Signal) error {
	for _, pid := range c.pids {
		if err := syscall.Kill(pid, signal); err != nil {
			return fmt.Errorf("signal process %d of %s: %w", pid, c.name, err)
		}
	}
	return nil
}

func (c *contender) close() error {
	err := drill.Kill(c.programs...)
	if c.standby != nil {
		err = errors.Join(err, c.standby.Close())
	}
	return errors.Join(err, c.primary.Close())
}

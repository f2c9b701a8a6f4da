package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

const ledgerClients = 4

type demo struct {
	options
	began   time.Time
	site    *drill.Site
	pgbench *drill.Program
	ledger  drill.Clients
	events  []string // of the current round

	finished, lost               int
	nodesKilled, receiversKilled int
	longestRestore               time.Duration
}

func (d *demo) prepare(ctx context.Context) error {
	server := d.site.Server
	d.say("btrlog node        three log nodes are running")
	d.say("btrlog pg init     created the role, the replication slot and the log")
	d.say("btrlog pg run      one receiver is the synchronous standby, and a second one stands by")
	d.pgbench = drill.NewProgram("pgbench", func() *exec.Cmd {
		return pgserver.Command(ctx, "pgbench", "--no-vacuum", "--client=2", "--time=3600", server.DSN())
	})
	if _, err := pgserver.Run(ctx, "pgbench", "--initialize", server.DSN()); err != nil {
		return err
	}
	return d.backUp(ctx)
}

func (d *demo) backUp(ctx context.Context) error {
	if _, err := d.site.Run(ctx, "pg", "backup", "--fast", "--keep", "2", d.site.DSN()); err != nil {
		return err
	}
	d.say("btrlog pg backup   stored a base backup in the object store")
	return nil
}

// round runs the faults under load. It then destroys, restores and checks the server.
func (d *demo) round(ctx context.Context, faults func(context.Context) error) error {
	began, before := time.Now(), d.ledger.Acknowledged()
	d.events = nil
	if err := d.loadAndDestroy(ctx, faults); err != nil {
		return err
	}
	if err := d.restore(ctx); err != nil {
		return err
	}
	if err := d.verify(ctx); err != nil {
		return err
	}
	if d.finished++; d.rounds > 0 {
		fmt.Printf("round %3d  %4.1f s  acknowledged=%-5d lost=%d  %s\n", d.finished, time.Since(began).Seconds(),
			d.ledger.Acknowledged()-before, d.lost, strings.Join(d.events, ", "))
	}
	return nil
}

func (d *demo) loadAndDestroy(ctx context.Context, faults func(context.Context) error) (err error) {
	d.heading("Put it under load, and break things")
	defer func() { err = errors.Join(err, drill.Kill(d.pgbench)) }()
	for _, p := range append(d.site.Programs(), d.pgbench) {
		if err := p.Start(); err != nil {
			return err
		}
	}
	defer d.ledger.Start(ctx, d.site.Server, ledgerClients)()
	// A round without acknowledgements proves nothing, so it must not pass.
	if err := d.ledger.AwaitMore(ctx, d.site, 1); err != nil {
		return fmt.Errorf("nothing was acknowledged: %w", err)
	}
	d.say("pgbench is running, and %d more clients record each acknowledged commit", ledgerClients)
	if err := faults(ctx); err != nil {
		return err
	}
	if err := errors.Join(d.pgbench.Check(), d.site.Server.Kill()); err != nil {
		return err
	}
	d.events = append(d.events, "kill server")
	d.say("kill -9 every process of the server")
	d.say("rm -rf %s", d.site.Server.Dir)
	return os.RemoveAll(d.site.Server.Dir)
}

func (d *demo) restore(ctx context.Context) error {
	d.heading("Restore it, with the node still down")
	// Start only as many nodes as a quorum needs.
	for i := d.finished; len(drill.Started(d.site.Nodes)) < 2; i++ {
		if err := d.site.Nodes[i%len(d.site.Nodes)].Start(); err != nil {
			return err
		}
	}
	if err := d.site.AwaitNodes(ctx); err != nil {
		return err
	}
	server, began := d.site.Server, time.Now()
	if _, err := d.site.Run(ctx, "pg", "restore", "--no-start", server.Dir); err != nil {
		return err
	}
	d.say("btrlog pg restore  filled a new data directory")
	if err := server.Start(ctx); err != nil {
		return err
	}
	if err := server.AwaitPrimary(ctx); err != nil {
		return err
	}
	d.longestRestore = max(d.longestRestore, time.Since(began))
	d.say("btrlog pg wal-get  supplied the WAL, and the server has finished its recovery")
	return nil
}

func (d *demo) verify(ctx context.Context) (err error) {
	d.heading("Ask the restored server")
	if d.lost, err = d.ledger.Lost(ctx, d.site.Server); err != nil {
		return err
	}
	d.say("it has %d of the %d acknowledged commits", d.ledger.Acknowledged()-d.lost, d.ledger.Acknowledged())
	transfers, err := d.site.Server.Query(ctx, `SELECT count(*) FROM pgbench_history
		HAVING coalesce(sum(delta), 0) = ALL (VALUES ((SELECT sum(abalance) FROM pgbench_accounts)),
			((SELECT sum(tbalance) FROM pgbench_tellers)), ((SELECT sum(bbalance) FROM pgbench_branches)))`)
	if err != nil {
		return err
	}
	if transfers == "" {
		return errors.New("pgbench's balances do not match its history on the restored server")
	}
	d.say("pgbench's balances match its %s transactions\n", transfers)
	return d.site.Check()
}

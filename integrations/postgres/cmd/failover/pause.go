package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// A paused Patroni runs no hook when an operator promotes a server by hand, and leaves the old
// primary running. These steps follow the advice that the commands then give.

func (c *cluster) patronictl(ctx context.Context, m *member, args ...string) error {
	program := filepath.Join(filepath.Dir(c.patroni), "patronictl")
	out, err := c.site.Command(ctx, program, append([]string{"-c", m.config}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("patronictl %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

func (c *cluster) promoteCommand(ctx context.Context, m *member) (string, error) {
	dsn := fmt.Sprintf("host=127.0.0.1 port=%d user=btrlog passfile=%s/btrlog.pgpass", m.Port, c.site.Dir)
	return c.site.Run(ctx, "pg", "promote", m.Dir, dsn)
}

// promoteWithoutTheLog promotes the replica while the primary goes on, and then takes that back.
func (c *cluster) promoteWithoutTheLog(ctx context.Context, primary, replica *member) error {
	stop := c.ledger.Start(ctx, primary.Server, ledgerClients)
	defer stop()
	return inOrder(
		func() error { return c.patronictl(ctx, primary, "pause", "--wait") },
		func() error { return replica.promote(ctx) },
		func() error { return c.ledger.AwaitMore(ctx, c.site, 100) },
		func() error {
			stop()
			_, err := c.promoteCommand(ctx, replica)
			if err == nil || !strings.Contains(err.Error(), "'patronictl reinit'") {
				return errors.Join(errors.New("a server that lacks commits got no advice to reinitialize it"), err)
			}
			c.say("pg_ctl promote     under a pause has left db1 committing, and 'btrlog pg promote' refuses db2")
			return c.patronictl(ctx, primary, "reinit", "--force", "--wait", "orders", "db2")
		},
		func() error { return c.patronictl(ctx, primary, "resume", "--wait") },
		func() error { return replica.awaitCopyOf(ctx, primary) },
		func() error {
			c.say("patronictl reinit  has made db2 a replica again")
			return errors.Join(c.checkLedger(ctx, primary.Server), c.checkLedger(ctx, replica.Server))
		},
	)
}

// promoteByHand fails over under a pause, while the old primary still commits.
func (c *cluster) promoteByHand(ctx context.Context, old, next *member) error {
	stop := c.ledger.Start(ctx, old.Server, ledgerClients)
	defer stop()
	return inOrder(
		func() error { return c.patronictl(ctx, old, "pause", "--wait") },
		func() error { return c.ledger.AwaitMore(ctx, c.site, 100) },
		func() error {
			_, err := c.promoteCommand(ctx, next)
			return err
		},
		func() error { return next.promote(ctx) },
		func() error { return pgCtl(ctx, old, "stop", "-m", "immediate") },
		func() error {
			stop()
			c.say("btrlog pg promote  and pg_ctl have made db2 the primary under a pause, and db1 is stopped")
			return next.awaitSays(ctx, "PAUSE: no action. I am (db2), the leader")
		},
		func() error { return c.patronictl(ctx, next, "resume", "--wait") },
		func() error { return c.goOn(ctx, next) },
		func() error { return old.awaitCopyOf(ctx, next) },
	)
}

// promote holds Patroni still meanwhile. If it looked while the signal file is gone and recovery
// has not ended, it would restart the server as a standby, and the steps would have to be repeated.
func (m *member) promote(ctx context.Context) error {
	if err := m.patroni.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return errors.Join(pgCtl(ctx, m, "promote"), m.awaitPrimary(ctx), m.patroni.Process.Signal(syscall.SIGCONT))
}

func pgCtl(ctx context.Context, m *member, args ...string) error {
	_, err := pgserver.Run(ctx, "pg_ctl", append(args, "-D", m.Dir)...)
	return err
}

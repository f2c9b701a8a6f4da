package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func (d *demo) runPatroni(ctx context.Context) (err error) {
	c := &cluster{demo: d}
	defer func() { err = c.close(err) }()
	if c.patroni, err = exec.LookPath(c.patroni); err != nil {
		return err
	}
	if c.etcd, err = exec.LookPath(c.etcd); err != nil {
		return err
	}
	if err := c.startEtcd(ctx); err != nil {
		return err
	}
	first, errFirst := c.newMember(ctx, "db1", 0)
	second, err := c.newMember(ctx, "db2", 0)
	if err := errors.Join(errFirst, err); err != nil {
		return err
	}
	steps := []func() error{
		func() error { return c.setUp(ctx, first, second) },
		func() error { return c.failOver(ctx, first, second) },
		func() error { return c.rejoin(ctx, first, second) },
	}
	if d.all {
		steps = append(steps,
			func() error { return c.switchOver(ctx, second, first) },
			func() error { return c.promoteWithoutTheLog(ctx, first, second) },
			func() error { return c.promoteByHand(ctx, first, second) },
			func() error { return c.standbyCluster(ctx, second) },
			func() error { return c.rebuild(ctx, first.Port) },
		)
	}
	return inOrder(steps...)
}

func (c *cluster) btrlog(ctx context.Context, args ...string) error {
	_, err := c.site.Run(ctx, args...)
	return err
}

func (c *cluster) setUp(ctx context.Context, primary, replica *member) error {
	c.site.Server = primary.Server
	c.site.Ports = []int{primary.Port, replica.Port}
	return inOrder(
		primary.patroni.Start,
		func() error { return primary.awaitSays(ctx, "initialized a new cluster") },
		func() error {
			c.say("Patroni has created db1, whose commits wait for BtrLog")
			return c.site.Receive(ctx, 2)
		},
		func() error {
			c.say("btrlog pg run      one receiver streams, and a second one stands by")
			_, err := primary.Query(ctx, drill.CreateTable)
			return errors.Join(err, c.btrlog(ctx, "pg", "backup", "--fast", "--compress", c.site.DSN()))
		},
		replica.patroni.Start,
		func() error { return replica.awaitSays(ctx, "replica has been created using from_log") },
		func() error {
			defer c.say("btrlog pg restore  has created the replica db2 for Patroni")
			return replica.awaitCopyOf(ctx, primary)
		},
	)
}

func (c *cluster) failOver(ctx context.Context, old, replica *member) error {
	stop := c.ledger.Start(ctx, old.Server, ledgerClients)
	defer stop()
	err := inOrder(
		func() error { return c.ledger.AwaitMore(ctx, c.site, 200) },
		func() error { return stopSenders(ctx, old, "db2") },
		func() error { return c.ledger.AwaitMore(ctx, c.site, 1000) },
		func() error { // The old primary also gets WAL that nobody else has, so it needs pg_rewind.
			err := stopSenders(ctx, old, "btrlog")
			_, errCommit := old.Query(ctx, "SET synchronous_commit = local", "CREATE TABLE unconfirmed ()")
			return errors.Join(err, errCommit)
		},
		old.kill,
	)
	stop()
	if err != nil {
		return err
	}
	missing, err := c.ledger.Lost(ctx, replica.Server)
	if err != nil || missing == 0 {
		return errors.Join(errors.New("the replica does not lag"), err)
	}
	c.say("kill -9 db1 and its Patroni, while db2 lacks %d of %d acknowledged commits", missing,
		c.ledger.Acknowledged())
	if err := replica.awaitPrimary(ctx); err != nil {
		return err
	}
	c.say("btrlog pg promote  ran when Patroni's lock had expired, and db2 is the primary")
	return c.goOn(ctx, replica)
}

func stopSenders(ctx context.Context, m *member, name string) error {
	pids, err := m.Senders(ctx, name)
	for _, pid := range pids {
		err = errors.Join(err, syscall.Kill(pid, syscall.SIGSTOP))
	}
	return err
}

// goOn checks that a new primary commits, and has every earlier commit.
func (c *cluster) goOn(ctx context.Context, primary *member) error {
	stop := c.ledger.Start(ctx, primary.Server, ledgerClients)
	err := c.ledger.AwaitMore(ctx, c.site, 100)
	stop()
	if err := errors.Join(err, c.checkLedger(ctx, primary.Server)); err != nil {
		return err
	}
	c.failovers++
	c.say("the receivers have followed it, and it has all %d acknowledged commits", c.ledger.Acknowledged())
	return nil
}

func (c *cluster) rejoin(ctx context.Context, old, primary *member) error {
	return inOrder(
		old.patroni.Start,
		func() error { return old.awaitSays(ctx, "pg_rewind exit code=0") },
		func() error { return old.awaitCopyOf(ctx, primary) },
		func() error {
			return errors.Join(c.checkLedger(ctx, old.Server), c.btrlog(ctx, "pg", "doctor", c.site.DSN()))
		},
		func() error {
			c.say("db1 is back as a replica after pg_rewind, and 'btrlog pg doctor' finds no problem")
			return nil
		},
	)
}

func (c *cluster) switchOver(ctx context.Context, old, next *member) error {
	defer c.ledger.Start(ctx, old.Server, ledgerClients)()
	return inOrder(
		func() error { // Patroni refuses until the member has announced itself.
			return pgtest.Poll(ctx, "a switchover", func() (bool, error) {
				out, _ := c.site.Command(ctx, filepath.Join(filepath.Dir(c.patroni), "patronictl"), "-c", old.config,
					"switchover", "--force", "--candidate", "db1").CombinedOutput()
				role, _ := next.Query(ctx, "SELECT pg_is_in_recovery()")
				return role == "f" || strings.Contains(string(out), "Successfully"), nil
			})
		},
		func() error {
			c.say("patronictl has switched back to db1 under load")
			return errors.Join(next.awaitPrimary(ctx), c.goOn(ctx, next))
		},
		func() error { return old.awaitCopyOf(ctx, next) },
	)
}

func (c *cluster) standbyCluster(ctx context.Context, primary *member) error {
	port, err := pgtest.FreePort()
	if err != nil {
		return err
	}
	users := filepath.Join(c.site.Dir, "users")
	far, err := c.newMember(ctx, "far1", 0, "scope: orders", "scope: far", "    ttl: 20", fmt.Sprintf(
		"    standby_cluster: {host: 127.0.0.1, port: %d, create_replica_methods: [from_log]}\n    ttl: 20", port))
	if err != nil {
		return err
	}
	return inOrder(
		func() error { return os.WriteFile(users, []byte("replicator:change-me-too\n"), 0o644) },
		func() error {
			return c.startProgram("serve", func() *exec.Cmd {
				return c.site.Btrlog(ctx, "pg", "serve", "--users", users, "--listen", fmt.Sprint("127.0.0.1:", port))
			})
		},
		far.patroni.Start,
		func() error { return far.awaitSays(ctx, "the standby leader with the lock") },
		func() error { return far.awaitCopyOf(ctx, primary) },
		func() error {
			c.say("btrlog pg serve    streams to a standby cluster")
			return c.checkLedger(ctx, far.Server)
		},
	)
}

// rebuild loses every member, and bootstraps a new cluster on a port that the receivers know.
func (c *cluster) rebuild(ctx context.Context, port int) error {
	for _, m := range c.members {
		if err := errors.Join(m.kill(), os.RemoveAll(m.Dir)); err != nil {
			return err
		}
	}
	m, err := c.newMember(ctx, "db3", port, "scope: orders", "scope: again", "# method:", "method:")
	if err != nil {
		return err
	}
	return inOrder(
		m.patroni.Start,
		func() error { return m.awaitSays(ctx, "initialized a new cluster") },
		func() error {
			c.say("all members were deleted, and Patroni has bootstrapped db3 from the log")
			return c.goOn(ctx, m)
		},
	)
}

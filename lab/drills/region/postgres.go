package region

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/ledger"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// postgres is a server whose commits wait for 'btrlog pg run'. Beside the ledger, it has pgbench.
type postgres struct {
	*site
	pgbench *process.Process
}

// restoreScript stays after the restore, because the server would end with it.
const restoreScript = `"$@" && touch restored && exec sleep infinity`

// balanced is what each transaction of pgbench keeps true.
const balanced = `SELECT (SELECT sum(abalance) FROM pgbench_accounts) =
	(SELECT coalesce(sum(delta), 0) FROM pgbench_history)`

var backupID = regexp.MustCompile(`\d{8}T\d{6}Z-`)

func (p *postgres) dsn() string { return "user=postgres host=" + p.Path() }

func (p *postgres) create(ctx context.Context) error {
	if err := p.InitPostgres(ctx, p.Path("wal")); err != nil {
		return err
	}
	if err := p.StartPostgres(context.WithoutCancel(ctx), nil); err != nil {
		return err
	}
	if _, err := p.Run(ctx, "pgbench", "--initialize", "--quiet"); err != nil {
		return err
	}
	return inOrder(ctx,
		p.region.Does("pg", "init", "--role", "postgres", p.dsn()),
		p.startReceiver,
		p.executes("CREATE EXTENSION amcheck", "CREATE TABLE ledger (id bigint PRIMARY KEY, value text)",
			"ALTER SYSTEM SET synchronous_standby_names = 'btrlog'", "SELECT pg_reload_conf()"),
		p.awaitProtection,
		p.region.Does("pg", "backup", "--fast", "--compress", p.dsn()))
}

func (p *postgres) executes(statements ...string) Step {
	return func(ctx context.Context) error {
		_, err := p.Psql(ctx, statements...)
		return err
	}
}

// expect fails unless a query returns true.
func (p *postgres) expect(ctx context.Context, query string) error {
	out, err := p.Psql(ctx, query)
	if err == nil && out != "t" {
		err = fmt.Errorf("%s returns %q", query, out)
	}
	return err
}

func (p *postgres) startReceiver(context.Context) error {
	_, err := p.start(p.daemon("pg", "run", p.dsn()))
	return err
}

func (p *postgres) awaitProtection(ctx context.Context) error {
	return p.Await(ctx, "commits to wait for the log", func() error {
		return p.expect(ctx, "SELECT sync_state = 'sync' FROM pg_stat_replication")
	})
}

// restore starts a server from the log, checks it, and returns its rows.
func (p *postgres) restore(ctx context.Context) (string, error) {
	server, err := dbhost.Find("postgres")
	if err != nil {
		return "", err
	}
	cmd := p.Command(context.WithoutCancel(ctx), "sh", "-c", restoreScript, "sh",
		p.region.btrlog, "pg", "restore", p.Path("data"),
		"--nodes", p.region.Addresses(), "--pg-bin", filepath.Dir(server), "--set", "listen_addresses=",
		"--set", "unix_socket_directories="+p.Path(), "--set", "dynamic_shared_memory_type=mmap")
	err = p.Serve(ctx, cmd, func() error {
		_, err := os.Stat(p.Path("restored"))
		return err
	})
	if err != nil {
		return "", err
	}
	if _, err := p.Run(ctx, "pg_amcheck", "--heapallindexed", "postgres"); err != nil {
		return "", err
	}
	if err := p.expect(ctx, balanced); err != nil {
		return "", err
	}
	return p.Psql(ctx, "SELECT id, value FROM ledger")
}

func (p *postgres) resume(ctx context.Context, _ arrival) (string, error) {
	rows, err := p.restore(ctx)
	if err != nil {
		return "", err
	}
	return rows, inOrder(ctx, p.startReceiver, p.awaitProtection)
}

// readCopy first waits for the base backup, which follows the records.
func (p *postgres) readCopy(ctx context.Context) (string, error) {
	err := wait.Poll(ctx, "the copy of the base backup", func() (bool, error) {
		list, err := p.region.outputOf(ctx, p.region.Command("pg", "backup", "--list"))
		return backupID.MatchString(list), err
	})
	if err != nil {
		return "", err
	}
	return p.restore(ctx)
}

func (p *postgres) connect(ctx context.Context) (_ ledger.Put, err error) {
	rate := fmt.Sprint("--rate=", 1/p.region.writeEvery().Seconds())
	p.pgbench, err = p.start(p.Command(ctx, "pgbench", "--no-vacuum", "--client=2", rate, "--time=7200"))
	if err != nil {
		return nil, err
	}
	// psql prints the row only after the commit.
	return p.startWriter(p.Postgres().Shell(ctx), "INSERT INTO ledger VALUES (%d, '%s') RETURNING 1;")
}

func (p *postgres) confirm(context.Context) error {
	if p.pgbench.Exited() {
		return fmt.Errorf("pgbench has ended: %s", p.pgbench.Tail())
	}
	return nil
}

//go:build linux

package main

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

// postgres keeps pg_wal on the mount. Its backup is a base backup without any WAL.
type postgres struct{ *site }

// page chooses small segments, so that each round fills, recycles and deletes some. A killed server
// would leave shared memory of the default type behind.
func (d postgres) page() page {
	text, err := recipe.Find(guide, "pg_basebackup -D")
	server, errServer := dbhost.Find("postgres")
	return page{d.site, text, cmp.Or(err, errServer), "PATH=" + filepath.Dir(server) + `:$PATH
		initdb() { command initdb "$@" -U postgres --no-sync --wal-segsize=1; }
		pg_basebackup() { command pg_basebackup "$@" --checkpoint=fast --no-sync; }
		postgres() { exec postgres "$@" -k "$PWD" -h '' -c min_wal_size=2MB -c max_wal_size=8MB \
			-c dynamic_shared_memory_type=mmap -c synchronous_commit=` + d.mode.pick("on", "off") + "; }"}
}

func (d postgres) start(ctx context.Context, step string) error {
	return d.page().serve(ctx, step, func() error { return d.IsPrimary(ctx) })
}

func (d postgres) create(ctx context.Context) error {
	if err := d.start(ctx, "run"); err != nil {
		return err
	}
	_, err := d.Psql(ctx, "CREATE TABLE ledger (id bigint PRIMARY KEY, value text)")
	return err
}

func (d postgres) connect(ctx context.Context) (ledger.Session, error) {
	// psql prints the row only after the commit.
	return newShell(d.Postgres().Shell(ctx), "INSERT INTO ledger VALUES (%d, '%s') RETURNING 1;")
}

func (d postgres) save(ctx context.Context) error { return d.page().run(ctx, "back up") }

func (d postgres) deleteLogs(ctx context.Context) error {
	_, err := d.Psql(ctx, "SELECT pg_switch_wal()", "CHECKPOINT")
	return err
}

func (d postgres) restore(ctx context.Context) error {
	if err := d.start(ctx, "restore"); err != nil {
		return err
	}
	output, err := os.ReadFile(d.Path("server.out"))
	d.fromHistory += strings.Count(string(output), "restored log file")
	return err
}

func (d postgres) rows(ctx context.Context) (string, error) {
	return d.Psql(ctx, "SELECT id, value FROM ledger")
}

//go:build linux

package main

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/dbhost"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

// wholeFlags make checkpoints, evictions and collections happen all the time.
const wholeFlags = "--checkpoints --checkpoint-every=50ms --cache-size=32MiB --keep-for=1s"

// wholeKinds have their whole directory on the mount. Their rows method also runs the database's
// own integrity check.
var wholeKinds = []kind{
	library("sqlite", "import sqlite3; print(sqlite3.sqlite_version)", 2),
	library("lmdb", "import lmdb; print(*lmdb.version(), sep='.')", 2),
	library("rocksdb", "import importlib.metadata as m; print(m.version('rocksdict'))", 1),
	whole("mongodb", "mongod", func(s *site) directory { return mongodb{scripted{s, "mongodb"}} }),
	whole("postgresql-whole", "postgres", func(s *site) directory { return wholePostgres{postgres{s}} }),
	whole("mariadb-whole", "mariadbd", func(s *site) directory { return wholeMariaDB{mariadb{s}} }),
	whole("valkey", "valkey-server", func(s *site) directory { return valkey{redis{s}} }),
}

// directory is a database that needs no backup.
type directory interface {
	create(context.Context) error
	connect(context.Context) (ledger.Session, error)
	deleteLogs(context.Context) error
	restore(context.Context) error
	rows(context.Context) (string, error)
}

type withoutBackup struct{ directory }

func (withoutBackup) save(context.Context) error { return nil }

func whole(name, server string, open func(*site) directory) kind {
	return kind{name: name, version: []string{server, "--version"}, largeBytes: 20 << 10, flags: wholeFlags,
		new: func(s *site) database { return withoutBackup{open(s)} }}
}

func library(name, version string, processes int) kind {
	k := whole(name, "", func(s *site) directory { return scripted{s, name} })
	k.version = []string{python, "-c", version}
	k.clients = processes
	return k
}

// noteCheckpoint counts the hosts that die while their mount is writing a checkpoint.
func (s *site) noteCheckpoint(ctx context.Context) error {
	var status struct{ Stored struct{ Running bool } }
	out, err := exec.CommandContext(ctx, s.binary, "mount", "--status", "--json", s.Path("log")).Output()
	err = cmp.Or(err, json.Unmarshal(out, &status))
	if status.Stored.Running {
		s.duringCheckpoint++
	}
	return err
}

// launch runs a server's command from the table in integrations/mount/README.md.
func (s *site) launch(ctx context.Context, prelude, command string, err error, ready func() error) error {
	text := "# run\n" + strings.ReplaceAll(command, "/mnt/db", "/mnt/log")
	return page{s, text, err, prelude}.serve(ctx, "run", ready)
}

const python = dbhost.Extras + "/python"

//go:embed clients.py
var clients string

// scripted is a database that clients.py opens. A library's processes outlive their mount, but can
// then acknowledge nothing.
type scripted struct {
	*site
	name string
}

func (d scripted) args(action string) []string {
	path := d.Path("log", "data")
	if d.name == "mongodb" {
		path = d.Path("mongodb-27017.sock")
	}
	return []string{"-c", clients, d.name, path, d.mode.pick("synced", "unsynced"), action}
}

func (d scripted) create(ctx context.Context) error {
	_, err := d.rows(ctx)
	return err
}

func (d scripted) connect(ctx context.Context) (ledger.Session, error) {
	return newShell(d.Command(ctx, python, d.args("put")...), "%d %s")
}

func (scripted) deleteLogs(context.Context) error { return nil }
func (scripted) restore(context.Context) error    { return nil }

func (d scripted) rows(ctx context.Context) (string, error) {
	return d.Run(ctx, python, d.args("rows")...)
}

type mongodb struct{ scripted }

func (d mongodb) create(ctx context.Context) error { return d.restore(ctx) }

func (d mongodb) restore(ctx context.Context) error {
	command, err := recipe.Find(guide, "mongod --dbpath")
	return d.launch(ctx, `mongod() { exec mongod "$@" --unixSocketPrefix "$PWD" --wiredTigerCacheSizeGB 0.25`+
		d.mode.pick(" --syncdelay 1", "")+"; }", command, err, func() error {
		_, err := d.Run(ctx, "grep", "-q", "Waiting for connections", d.Path("server.out"))
		return err
	})
}

type wholePostgres struct{ postgres }

func (d wholePostgres) create(ctx context.Context) error {
	server := d.Postgres()
	server.Dir = d.Path("log", "data")
	if err := server.Init(ctx, "--wal-segsize=1", "--data-checksums"); err != nil {
		return err
	}
	if err := d.restore(ctx); err != nil {
		return err
	}
	_, err := d.Psql(ctx, "CREATE TABLE ledger (id bigint PRIMARY KEY, value text)", "CHECKPOINT")
	return err
}

func (d wholePostgres) restore(ctx context.Context) error {
	command, err := recipe.Find(guide, "postgres -D /mnt/db/data -c")
	return d.launch(ctx, d.page().prelude, command, err, func() error { return d.IsPrimary(ctx) })
}

func (d wholePostgres) rows(ctx context.Context) (string, error) {
	if _, err := d.Run(ctx, "pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check"); err != nil {
		return "", err
	}
	return d.postgres.rows(ctx)
}

type wholeMariaDB struct{ mariadb }

func (d wholeMariaDB) create(ctx context.Context) error {
	if err := d.install(ctx, d.Path("log", "data")); err != nil {
		return err
	}
	if err := d.restore(ctx); err != nil {
		return err
	}
	return d.createLedger(ctx)
}

func (d wholeMariaDB) restore(ctx context.Context) error {
	command, err := recipe.Find(guide, "mariadbd --datadir")
	return d.launch(ctx, `mariadbd() { exec mariadbd --no-defaults "$@" --socket "$PWD/socket" --skip-networking `+
		smallRedoLog+d.mode.pick("", " --innodb-flush-log-at-trx-commit=0")+"; }", command, err, func() error {
		_, err := d.query(ctx, "SELECT 1")
		return err
	})
}

func (wholeMariaDB) deleteLogs(context.Context) error { return nil }

func (d wholeMariaDB) rows(ctx context.Context) (string, error) {
	verdict, err := d.query(ctx, "CHECK TABLE drill.ledger EXTENDED")
	if err != nil || !strings.HasSuffix(verdict, "status\tOK\n") {
		return "", cmp.Or(err, fmt.Errorf("CHECK TABLE: %s", verdict))
	}
	return d.mariadb.rows(ctx)
}

type valkey struct{ redis }

func (d valkey) create(ctx context.Context) error { return d.restore(ctx) }

func (d valkey) restore(ctx context.Context) error {
	command, err := recipe.Find(guide, "valkey-server --dir")
	prelude := strings.ReplaceAll(d.page().prelude, "redis-server", "valkey-server")
	return d.launch(ctx, prelude, command, err, func() error {
		_, err := d.cli(ctx, "HLEN", "ledger")
		return err
	})
}

// rows checks each file by itself. Given the manifest, the checker of Valkey 9.1 rejects every
// snapshot, on any file system.
func (d valkey) rows(ctx context.Context) (string, error) {
	const check = `cd log/appendonlydir
		while read -r _ f _; do valkey-check-${f##*.} $f >&2; done <appendonly.aof.manifest`
	if _, err := d.Run(ctx, "bash", "-ec", check); err != nil {
		return "", err
	}
	return d.redis.rows(ctx)
}

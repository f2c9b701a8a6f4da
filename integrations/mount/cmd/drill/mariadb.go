//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

// mariadb keeps its binary log on the mount. Its backup is a dump. InnoDB's redo log stays local:
// it is overwritten in a circle, so it cannot bring an old backup up to date.
type mariadb struct{ *site }

func (d mariadb) client(args ...string) []string {
	return append([]string{"--no-defaults", "--socket", d.Path("socket"), "--user=root"}, args...)
}

func (d mariadb) query(ctx context.Context, statements string) (string, error) {
	return d.Run(ctx, "mariadb", d.client("--batch", "--skip-column-names", "-e", statements)...)
}

const smallRedoLog = "--innodb-log-file-size=8M"

// page takes the position and the files that a restore replays.
func (d mariadb) page(position string, files ...string) page {
	text, err := recipe.Find(guide, "mariadb-dump --single", "shop", "drill",
		"POSITION", position, "FILES", strings.Join(files, " "))
	return page{d.site, text, err, `client=(--no-defaults --socket "$PWD/socket" --user=root)
		mariadb() { command mariadb "${client[@]}" "$@"; }
		mariadb-dump() { command mariadb-dump "${client[@]}" "$@"; }
		mariadb-binlog() { command mariadb-binlog --no-defaults "$@"; }
		mariadbd() { exec mariadbd --no-defaults "$@" --datadir "$PWD/data" --socket "$PWD/socket" --skip-networking \
			--max-binlog-size=1M ` + smallRedoLog + d.mode.pick("", " --sync-binlog=0") + "; }"}
}

func (d mariadb) install(ctx context.Context, dir string) error {
	_, err := d.Run(ctx, "mariadb-install-db", "--no-defaults", "--datadir="+dir, "--skip-test-db",
		"--auth-root-authentication-method=normal", smallRedoLog, "--debug-no-sync")
	return err
}

// start starts a server with an empty data directory.
func (d mariadb) start(ctx context.Context) error {
	if err := d.install(ctx, d.Path("data")); err != nil {
		return err
	}
	return d.page("").serve(ctx, "run", func() error {
		_, err := d.query(ctx, "SELECT 1")
		return err
	})
}

func (d mariadb) create(ctx context.Context) error {
	if err := d.start(ctx); err != nil {
		return err
	}
	return d.createLedger(ctx)
}

func (d mariadb) createLedger(ctx context.Context) error {
	_, err := d.query(ctx, "CREATE DATABASE drill; CREATE TABLE drill.ledger (id bigint PRIMARY KEY, value text)")
	return err
}

func (d mariadb) connect(ctx context.Context) (ledger.Session, error) {
	// In batch mode, the client exits at the first error.
	cmd := d.Command(ctx, "mariadb", d.client("--batch", "--skip-column-names", "--unbuffered", "--skip-reconnect")...)
	return newShell(cmd, "INSERT INTO drill.ledger VALUES (%d, '%s'); SELECT 1;")
}

func (d mariadb) save(ctx context.Context) error { return d.page("").run(ctx, "back up") }

func (d mariadb) deleteLogs(ctx context.Context) error {
	_, err := d.query(ctx, "FLUSH BINARY LOGS; DO SLEEP(0.1); PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
	return err
}

var dumpPosition = regexp.MustCompile(`MASTER_LOG_FILE='binlog\.(\d+)', MASTER_LOG_POS=(\d+)`)

// binlogs returns the files that follow the dump, and the position in the first one.
func (d mariadb) binlogs() (files []string, position string, err error) {
	dump, err := os.ReadFile(d.backup + "/dump.sql")
	if err != nil {
		return nil, "", err
	}
	match := dumpPosition.FindSubmatch(dump)
	if match == nil {
		return nil, "", errors.New("the dump does not name its position in the binary log")
	}
	var number int
	if _, err := fmt.Sscanf(string(match[1]), "%d", &number); err != nil {
		return nil, "", err
	}
	for ; ; number++ {
		name := fmt.Sprintf("binlog.%06d", number)
		if live, _ := filepath.Glob(d.Path("log", name)); len(live) > 0 {
			files = append(files, live...)
		} else if deleted, _ := filepath.Glob(d.Path("log", ".history", name)); len(deleted) > 0 {
			files = append(files, deleted...)
			d.fromHistory++
		} else {
			return files, string(match[2]), nil
		}
	}
}

func (d mariadb) restore(ctx context.Context) error {
	files, position, err := d.binlogs()
	if err != nil {
		return err
	}
	if err := d.start(ctx); err != nil {
		return err
	}
	// The restore itself is not logged. Otherwise the next restore from this dump would repeat it.
	return d.page(position, files...).run(ctx, "restore")
}

func (d mariadb) rows(ctx context.Context) (string, error) {
	return d.query(ctx, "SELECT id, value FROM drill.ledger")
}

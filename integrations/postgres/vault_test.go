package postgres

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/objstore"
)

// vault is a protected server with a table t, for the tests of backups and recovery. Its commands
// reach the object store through the nodes.
type vault struct {
	*pgtest.Cluster
	t        *testing.T
	ctx      context.Context
	client   *btrlog.Client
	db       *pgtest.DB // the current primary
	unfollow func()
	followed bool // a receiver is running for db
}

const vaultLog, vaultRoot = "postgres", "some/root"

// vaultWindow is small, so that the nodes soon drop their copies of archived records.
const vaultWindow = 32

func newVault(t *testing.T, o pgtest.Options) *vault {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 5*pgtest.Patience)
	t.Cleanup(cancel)
	v := &vault{t: t, ctx: ctx, unfollow: func() {}}
	v.Cluster = pgtest.NewCluster(t, func(c *node.Config) { c.Root = vaultRoot })
	v.client = v.Client(func(c *btrlog.Config) { c.Root = vaultRoot })
	_, err := v.client.Create(ctx, vaultLog, btrlog.LogOptions{Positions: true, SegmentBytes: 1 << 20,
		Window: vaultWindow})
	v.check(err)
	o.Settings = append([]string{
		"synchronous_standby_names = 'btrlog'", "wal_keep_size = 1GB", "unix_socket_directories = ''",
	}, o.Settings...)
	v.follow(pgtest.StartDB(t, o))
	v.db.SQL("CREATE TABLE t (n int)")
	return v
}

func (v *vault) check(err error) { v.t.Helper(); pgtest.Check(v.t, err) }

func (v *vault) fails(err, want error) {
	v.t.Helper()
	if !errors.Is(err, want) {
		v.t.Fatalf("got the error %v, want %v", err, want)
	}
}

func (v *vault) says(text any, want string) {
	v.t.Helper()
	if !strings.Contains(fmt.Sprint(text), want) {
		v.t.Fatalf("%q is missing from: %v", want, text)
	}
}

// follow replaces the receiver with one that accepts db, whatever its history. It does not query
// the settings, because that would take snapshots, which keep a vacuum from its work.
func (v *vault) follow(db *pgtest.DB) {
	v.t.Helper()
	v.unfollow()
	r, err := NewReceiver(v.client, ReceiverConfig{Asynchronous: true,
		DSN: db.DSN(), Log: vaultLog,
		AcceptAnyTimeline: true, AcceptGaps: true, Logger: pgtest.Logger(v.t, slog.LevelError)})
	v.check(err)
	ctx, cancel := context.WithCancel(v.ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := r.Run(ctx); err != nil {
			v.t.Error(err)
		}
	})
	v.db, v.followed = db, true
	v.unfollow = func() { cancel(); wg.Wait(); v.followed = false }
	v.t.Cleanup(v.unfollow)
	db.Await("SELECT state FROM pg_stat_replication WHERE application_name = 'btrlog'", "streaming")
}

// insert commits a row and returns an LSN after the commit.
func (v *vault) insert(n int) LSN {
	v.t.Helper()
	lsn, err := ParseLSN(v.db.SQL(fmt.Sprintf("INSERT INTO t VALUES (%d)", n), "SELECT pg_current_wal_flush_lsn()"))
	v.check(err)
	v.db.Await(fmt.Sprintf("SELECT flush_lsn >= '%v' FROM pg_stat_replication WHERE sync_priority > 0", lsn), "t")
	return lsn
}

// write commits about the given amount of WAL, in records that span pages.
func (v *vault) write(mebibytes int) {
	v.t.Helper()
	v.db.SQL(fmt.Sprintf("SELECT count(pg_logical_emit_message(true, 'x', repeat(md5(n::text), 1024))) "+
		"FROM generate_series(1, %d) n", 32*mebibytes))
}

func (v *vault) snapshot() *Snapshot {
	v.t.Helper()
	s, err := OpenSnapshot(v.ctx, v.client, vaultLog)
	v.check(err)
	return s
}

func (v *vault) backupConfig() BackupConfig {
	return BackupConfig{DSN: v.db.DSN(), Log: vaultLog, Fast: true, Logger: pgtest.Logger(v.t, slog.LevelWarn)}
}

func (v *vault) backup() Backup {
	v.t.Helper()
	b, err := TakeBackup(v.ctx, v.client, v.backupConfig())
	v.check(err)
	return b
}

// keys returns the object store's keys that contain the text.
func (v *vault) keys(text string) (keys []string) {
	for object, err := range objstore.All(v.ctx, v.Store.Store, "") {
		if v.check(err); strings.Contains(object.Key, text) {
			keys = append(keys, object.Key)
		}
	}
	return keys
}

// exits runs btrlog in a directory, checks its exit code and returns its output.
func (v *vault) exits(code int, dir string, args ...string) string {
	v.t.Helper()
	cmd := v.Command(args...)
	cmd.Dir = dir
	output, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != code {
		v.t.Fatalf("%q exited with %d, want %d: %s", args, got, code, output)
	}
	return string(output)
}

func (v *vault) tool(name string, args ...string) string {
	v.t.Helper()
	output, err := pgserver.Run(v.ctx, name, args...)
	v.check(err)
	return output
}

func (v *vault) read(path ...string) string {
	v.t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	v.check(err)
	return string(content)
}

func (v *vault) restoreCommand(flags string) string {
	return fmt.Sprintf("restore_command = '%s pg wal-get --nodes %s %s %%f %%p'",
		v.Command().Path, v.Addresses(), flags)
}

// besidePrimary adds --copy to the flags of a restore that would otherwise refuse to run.
func (v *vault) besidePrimary(flags []string) []string {
	mayRun := func(flag string) bool { return strings.HasPrefix(flag, "--to") || flag == "--standby" }
	if !v.followed || slices.ContainsFunc(flags, mayRun) && !slices.Contains(flags, "latest") {
		return flags
	}
	if _, err := v.db.Query(v.ctx, "SELECT 1"); err != nil {
		return flags
	}
	return append(slices.Clip(flags), "--copy")
}

// unpack restores the files of a server.
func (v *vault) unpack(flags ...string) (db *pgtest.DB, output string) {
	v.t.Helper()
	db = pgtest.BlankDB(v.t)
	return db, v.exits(0, "/", append([]string{"pg", "restore", db.Dir, "--no-start"}, v.besidePrimary(flags)...)...)
}

// recovers starts a server, and checks its rows once it is a primary.
func (v *vault) recovers(db *pgtest.DB, rows string) *pgtest.DB {
	v.t.Helper()
	db.Start().AwaitPrimary()
	v.hasRows(db, rows)
	return db
}

const vaultRows = "SELECT string_agg(n::text, ' ' ORDER BY n) FROM t"

func (v *vault) hasRows(db *pgtest.DB, want string) {
	v.t.Helper()
	if got := db.SQL(vaultRows); got != want {
		v.t.Fatalf("the server has the rows %q, want %q", got, want)
	}
}

// restores checks the rows that a restore yields, and returns the command's output.
func (v *vault) restores(rows string, flags ...string) string {
	v.t.Helper()
	db, output := v.unpack(flags...)
	v.check(v.recovers(db, rows).Close())
	return output
}

// plainBackup uses pg_basebackup. The copy recovers with wal-get when it starts.
func (v *vault) plainBackup() *pgtest.DB {
	v.t.Helper()
	db := pgtest.BlankDB(v.t)
	v.tool("pg_basebackup", "-d", v.db.DSN(), "-D", db.Dir, "-c", "fast", "-X", "none", "--no-sync")
	v.check(errors.Join(db.Configure(v.restoreCommand("")), db.WriteFile("recovery.signal", "")))
	return db
}

// aborts checks that wal-get stops a server's recovery.
func (v *vault) aborts(db *pgtest.DB) {
	v.t.Helper()
	_ = db.Server.Start(v.ctx) // The server may fail before or after it accepts connections.
	pgtest.Eventually(v.t, "recovery to fail", func() bool { return !db.Running() })
	v.says(db.Log(), "exit code 255")
}

// stall blocks the selected requests to the object store. await waits for the first of them.
func (v *vault) stall(selects func(op, key string) bool) (await, release func()) {
	reached, reach := context.WithCancel(v.ctx)
	released, release := context.WithCancel(v.ctx)
	v.t.Cleanup(reach)
	v.Store.Fail(func(op, key string) bool {
		if selects(op, key) {
			reach()
			<-released.Done()
		}
		return false
	})
	return func() {
		select {
		case <-reached.Done():
			v.Store.Fail(nil)
		case <-time.After(pgtest.Patience):
			v.t.Fatal("the object store did not get the expected request")
		}
	}, release
}

// archived waits until the object store has the WAL up to an LSN.
func (v *vault) archived(lsn LSN) (s *Snapshot) {
	v.write(3)
	pgtest.Eventually(v.t, "the archive", func() bool {
		var err error
		s, err = OpenArchiveSnapshot(v.ctx, v.client, vaultLog)
		if err != nil || s.end.last().End < lsn {
			return false
		}
		// The nodes take turns, so a later segment may be archived before an earlier one.
		for _, err := range s.reader.Scan(v.ctx, 0, s.tail) {
			if err != nil {
				return false
			}
		}
		return true
	})
	return s
}

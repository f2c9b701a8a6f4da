package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// The primary has crashed with WAL that the log lacks, and recovers in its own directory.
func TestWALGetKeepsALongerCopy(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.db.SQL("SELECT pg_switch_wal()")
	end := v.insert(1)
	v.unfollow()
	v.db.SQL("SET synchronous_commit = local", "INSERT INTO t VALUES (2)")
	v.db.Kill()
	name := v.snapshot().Identity().SegmentName(1, end)
	dir := pgtest.TempDir(t)
	own := v.read(v.db.Dir, "pg_wal", name)
	padded := v.walGet(dir, name)
	shorter := own[:100] + strings.Repeat("\x00", len(own)-100)
	recycled := strings.Repeat("x", len(own))
	for i, c := range [][2]string{{own, own}, {shorter, padded}, {recycled, padded}, {own[:100], padded}} {
		v.check(os.WriteFile(filepath.Join(dir, name), []byte(c[0]), 0o644))
		if v.walGet(dir, name) != c[1] {
			t.Errorf("case %d: the worse copy was delivered", i)
		}
	}
	v.check(errors.Join(v.db.Configure(v.restoreCommand("")), v.db.WriteFile("recovery.signal", "")))
	v.recovers(v.db, "1 2")
}

func TestCopyNeverWritesIntoALiveTablespace(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	plain := v.plainBackup()
	space := pgtest.TempDir(t)
	v.insert(1)
	before := v.db.SQL("SELECT now()")
	v.write(2) // The prefetcher reads the next segment.
	v.db.SQL("CREATE TABLESPACE s LOCATION '"+space+"'", "CREATE TABLE money TABLESPACE s AS SELECT 1 n",
		"SELECT pg_create_restore_point('earlier')", "INSERT INTO money SELECT generate_series(2, 5000)", "CHECKPOINT")
	v.write(2)
	v.insert(2)

	v.refuses(1, "overwrite the files of another server", "--to=earlier")
	_, output, err := v.launch()
	v.says(err, "status 1")
	v.says(output, "creates a tablespace in "+space)
	v.aborts(plain)
	v.restores("1", "--to", before)
	v.db.Stop()
	v.db.Start().Await("SELECT count(*) FROM money", "5000")

	// On another host, the directory is empty. A server may also replay the record a second time.
	v.db.Kill()
	v.check(os.RemoveAll(filepath.Join(space, namesIn(space)[0])))
	db, _ := v.unpack()
	v.check(errors.Join(os.Remove(db.Dir+"/recovery.signal"), db.WriteFile("standby.signal", ""),
		db.WriteFile(autoConf, v.restoreCommand("--tail")+"\n")))
	for range 2 {
		db.Start().Await("SELECT count(*) FROM money", "5000")
		db.Kill()
	}
}

func TestTablespaceRecordAcrossTwoSegments(t *testing.T) {
	t.Parallel()
	db := pgtest.StartDB(t, pgtest.Options{Settings: []string{"wal_keep_size = 1GB"}})
	space := pgtest.TempDir(t)
	top := space
	space = filepath.Join(top, strings.Repeat("a", 250), strings.Repeat("b", 250), strings.Repeat("c", 250))
	pgtest.Check(t, errors.Join(os.MkdirAll(space, 0o700), pgserver.Chown(top)))
	create := "CREATE TABLESPACE s LOCATION '" + space + "'"
	id := Identity{SegmentBytes: 1 << 20, PageBytes: 8 << 10}
	db.SQL(create, "DROP TABLESPACE s", "SELECT pg_switch_wal()") // Later changes log no whole pages.
	for attempt := 0; ; attempt++ {
		end, err := ParseLSN(db.SQL(`DO $$ DECLARE room int; BEGIN LOOP
			room := 1048576 - (pg_current_wal_insert_lsn() - '0/0') % 1048576;
			EXIT WHEN room BETWEEN 500 AND 800;
			PERFORM pg_logical_emit_message(false, '', repeat('x', greatest(room / 2 - 1000, 0)));
		END LOOP; END $$`, create, "DROP TABLESPACE s", "SELECT pg_current_wal_flush_lsn()"))
		pgtest.Check(t, err)
		name := id.SegmentName(1, end)
		wal := db.Dir + "/pg_wal"
		created, err := tablespacesIn(name, filepath.Join(wal, name), wal)
		pgtest.Check(t, err)
		if len(created) > 0 && created[0].location == space && created[0].at < id.SegmentStart(end) {
			return
		}
		if attempt == 3 { // A background process may have moved the record.
			t.Fatalf("found %v in %s", created, name)
		}
	}
}

func TestRestoreToBeforeDropDatabase(t *testing.T) {
	v := newVault(t, pgtest.Options{Fresh: true, Settings: []string{"max_prepared_transactions = 2"}})
	v.db.SQL("CREATE DATABASE shop")
	v.backup()
	idle := v.db.SQL("SELECT now()")
	v.insert(1)
	v.db.SQL("BEGIN", "INSERT INTO t VALUES (2)", "PREPARE TRANSACTION 'p'")
	moment := v.db.SQL("SELECT now()")
	v.db.SQL("DROP DATABASE shop", "BEGIN", "INSERT INTO t VALUES (3)", "PREPARE TRANSACTION 'q'")
	xid := v.db.SQL("SELECT transaction::text::int - 1 FROM pg_prepared_xacts WHERE gid = 'q'")
	for _, c := range []struct {
		rows, prepared string
		flags          []string
	}{
		{"1", "p", []string{"--to", moment}}, {"1", "p", []string{"--to", xid, "--before"}},
		{"", "", []string{"--to", idle}},
	} {
		db, _, err := v.launch(c.flags...)
		v.check(err)
		v.hasRows(db, c.rows)
		if got := db.SQL("SELECT gid FROM pg_prepared_xacts"); got != c.prepared {
			t.Errorf("%v: the prepared transactions are %q, want %q", c.flags, got, c.prepared)
		}
		v.tool("psql", "-d", db.DSN()+" dbname=shop", "-c", "SELECT 1")
	}
}

func TestRestoreSkipsARefusedTimeline(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"wal_log_hints = on"}})
	v.backup()
	plain := v.plainBackup()
	refused := v.db.Standby()
	refused.Stop()
	early := v.db.SQL("SELECT now()")
	v.insert(1)
	v.db.Kill()
	v.unfollow()
	refused.Start().Promote()
	refused.SQL("SET synchronous_commit = local", "INSERT INTO t VALUES (99)", "CHECKPOINT")
	v.exits(5, "/", "pg", "run", refused.DSN())
	refused.Stop()

	// A recovery that looks for the latest timeline must not be led to the refused one.
	v.recovers(plain, "1")
	_, output := v.unpack("--to", early)
	v.says(output, "--accept-timeline 3")

	db, _ := v.unpack()
	v.follow(v.recovers(db, "1"))
	v.says(db.Log(), "selected new timeline ID: 3")
	v.insert(2)
	db.SQL("CHECKPOINT")
	v.tool("pg_rewind", "-D", refused.Dir, "--source-server", db.DSN(), "--no-sync")
	v.check(refused.Follow(db.Port))
	refused.Start().Await(vaultRows, "1 2")
	v.restores("1 2")
}

// With the log's history in place of its own, the server would pass for a part of the log's
// timeline.
func TestWALGetKeepsAContradictingHistory(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.fork(v.db.Standby())
	v.insert(1)
	const name = "00000002.history"
	dir := pgtest.TempDir(t)
	theirs := v.read(v.db.Dir, "pg_wal", name)
	for _, own := range []string{theirs, placeholderHistory} {
		v.check(os.WriteFile(filepath.Join(dir, name), []byte(own), 0o644))
		v.says(v.walGet(dir, name), theirs)
	}
	v.check(os.WriteFile(filepath.Join(dir, name), []byte("1\t0/100\tanother promotion\n"), 0o644))
	v.says(v.exits(255, dir, "pg", "wal-get", name, "out"), "another promotion than the log's")
}

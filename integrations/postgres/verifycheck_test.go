package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// cannotCheck verifies a backup that must neither pass nor count as failed.
func (v *vault) cannotCheck(step string, phrases ...string) (output string) {
	v.t.Helper()
	output = v.exits(1, "/", "pg", "verify", "--scratch", pgtest.TempDir(v.t))
	for _, phrase := range append(phrases, "could not check") {
		v.says(output, phrase)
	}
	got, err := v.snapshot().Verifications(v.ctx)
	v.check(err)
	if got.Latest.Failed != step || !got.Latest.Inconclusive || got.Passed == got.Latest {
		v.t.Fatalf("the record is %+v, want the inconclusive step %q", got, step)
	}
	windows, err := v.snapshot().RestoreWindows(v.ctx, 1)
	v.check(err)
	if windows[len(windows)-1].suspect() {
		v.t.Fatalf("the backup is suspect after: %s", output)
	}
	v.doctorFinds("warning verification: the verification at")
	return output
}

// hideRow makes an index miss a row, although all of its pages have right checksums.
func hideRow(index, insert string) []string {
	maintain := "UPDATE pg_index SET indisready = NOT indisready WHERE indexrelid = '" + index + "'::regclass"
	return []string{maintain, insert, maintain}
}

// sqlIn runs statements in another database of the primary.
func (v *vault) sqlIn(database string, statements ...string) {
	v.t.Helper()
	args := []string{"-X", "-v", "ON_ERROR_STOP=1", v.db.DSN() + " dbname=" + database}
	for _, statement := range statements {
		args = append(args, "-c", statement)
	}
	v.tool("psql", args...)
}

func TestVerifyPassesWhateverStandsInItsWay(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"max_prepared_transactions = 5"}})
	v.db.SQL("CREATE DATABASE closed TEMPLATE postgres", "CREATE DATABASE odd TEMPLATE postgres")
	v.sqlIn("closed", "BEGIN; LOCK t; CREATE ROLE r; PREPARE TRANSACTION 'it''s'")
	v.sqlIn("odd", "CREATE FUNCTION no() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END'",
		"CREATE EVENT TRIGGER no ON ddl_command_start EXECUTE FUNCTION no()")
	v.db.SQL("CREATE EXTENSION amcheck VERSION '1.2'", "CREATE EXTENSION pg_visibility VERSION '1.1'",
		"ALTER DATABASE closed ALLOW_CONNECTIONS false",
		"ALTER DATABASE odd SET session_preload_libraries = absent",
		"ALTER DATABASE odd SET default_transaction_read_only = on", "ALTER DATABASE odd SET role = pg_monitor")
	if v.snapshot().Identity().Major < 17 { // Later versions refuse to build such an index.
		v.db.SQL("CREATE FUNCTION inside(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT $1'",
			"CREATE FUNCTION outside(int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT inside($1)'",
			"CREATE INDEX ON t (outside(n))")
	}
	v.db.SQL("BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'one'")
	v.check(v.db.WriteFile(autoConf, v.read(v.db.Dir, autoConf)+"lc_messages = 'xx_YY'\nlc_time = 'xx_YY'\n"))
	v.backup()

	// The backup lacks the files that only the WAL has created.
	v.db.SQL("CREATE TABLE later AS SELECT 1", "CREATE UNLOGGED TABLE scratch (n serial)", "VACUUM FULL pg_am",
		"CREATE DATABASE copied TEMPLATE odd STRATEGY file_copy", "CREATE DATABASE logged TEMPLATE odd")
	v.verifies(0, "", "intact")
}

func TestVerifyTellsWhatItCannotCheckFromDamage(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.insert(1)
	for _, name := range []string{"raises", "unloadable", "exhausts", "dies"} {
		v.db.SQL("CREATE FUNCTION "+name+"(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1; END'",
			"CREATE INDEX "+name+" ON t ("+name+"(n))")
	}
	v.db.SQL("CREATE DATABASE closed TEMPLATE postgres", "CREATE DATABASE foreign_locale TEMPLATE postgres")
	const replace = "CREATE OR REPLACE FUNCTION "
	v.db.SQL(replace+"raises(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN absent($1); END'",
		replace+"exhausts(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RAISE out_of_memory; END'",
		"CREATE FUNCTION die() RETURNS int LANGUAGE plpgsql AS "+
			"$$BEGIN EXECUTE format('COPY (SELECT) TO PROGRAM ''kill -9 %s''', pg_backend_pid()); RETURN 0; END$$",
		"UPDATE pg_proc SET prolang = 13, probin = '$libdir/absent', prosrc = 'f' WHERE proname = 'unloadable'")
	v.db.SQL(replace + "dies(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN public.die(); END'")

	// Without its locale, the order of an index proves nothing.
	v.sqlIn("foreign_locale", "CREATE TABLE words (word text)", "CREATE INDEX sorted ON words (word)")
	v.sqlIn("foreign_locale", hideRow("sorted", "INSERT INTO words VALUES ('a')")...)
	v.db.SQL("UPDATE pg_database SET datcollate = 'xx_YY' WHERE datname = 'foreign_locale'")
	v.backup()
	output := v.cannotCheck(StepCheck, "public.raises in", "public.unloadable in", "public.exhausts in",
		"public.dies in", "public.sorted in")
	if strings.Count(output, " in database ") != 5 {
		t.Fatalf("more than five indexes are unchecked: %s", output)
	}

	v.sqlIn("closed", hideRow("raises", "INSERT INTO t VALUES (2)")...)
	v.db.SQL("ALTER DATABASE closed ALLOW_CONNECTIONS false")
	v.backup()
	v.verifies(9, StepCheck, `take a full backup: public.raises in database "closed"`)

	// A later attempt that finds nothing out does not make anybody forget the damage.
	v.exits(1, "/", "pg", "verify", "--scratch", pgtest.TempDir(t), "--set", "shared_preload_libraries=absent")
	v.doctorFinds("problem verification: the verification at")
	v.says(v.exits(0, "/", "pg", "backup", "--list"), "FAILED")
}

func TestVerifyDoesNotBlameABackupForAServerThatCannotRun(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	for setting, phrase := range map[string]string{
		"shared_preload_libraries = absent":                                "install that library",
		"include 'absent.conf'":                                            "absent.conf",
		"max_locks_per_transaction = 2000000000\nmax_connections = 200000": "FATAL",
	} {
		v.check(v.db.WriteFile(autoConf, setting+"\n"))
		v.backup()
		v.cannotCheck(StepReplay, phrase)
	}
}

// backUpAsBefore takes the backup that release 0.6.0 would, which disregards the server's warnings.
func (v *vault) backUpAsBefore() {
	v.t.Helper()
	j, err := planBackup(v.ctx, v.client, v.backupConfig())
	v.check(err)
	j.conn.close()
	j.conn.host.config.RuntimeParams["client_min_messages"] = "error"
	j.conn, err = j.conn.host.connect(v.ctx, modePhysical, toolName)
	v.check(err)
	v.check(errors.Join(j.takeLease(v.ctx), j.run(v.ctx)))
}

func TestVerifyFindsWhatAnEarlierReleaseHasLeftOut(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.db.SQL("CREATE DATABASE shop TEMPLATE postgres", "CREATE INDEX hashed ON t USING hash (n)")
	v.insert(1)
	file := func(relation string) string { return v.db.SQL("SELECT pg_relation_filepath('" + relation + "')") }
	for _, c := range []struct {
		path, step, phrase string
		code               int
	}{
		{"base/" + v.db.SQL("SELECT oid FROM pg_database WHERE datname = 'shop'"), StepCheck, `database "shop"`, 9},
		{filepath.Dir(file("t")), StepCheck, "does not exist", 9},
		{file("t"), StepCheck, "public.t in", 9},
		{file("hashed"), StepCheck, "public.hashed in", 9},
		{"pg_xact", StepRestore, "lacks pg_xact", 9},
		{"pg_xact/0000", StepReplay, "status of transaction", 1},
		{"global", StepRestore, "global/pg_control", 1},
	} {
		undo := v.linkAway(v.db.Dir, c.path)
		v.backUpAsBefore()
		undo()
		v.verifies(c.code, c.step, c.phrase)
		windows, err := v.snapshot().RestoreWindows(v.ctx, 1)
		v.check(err)
		if !windows[len(windows)-1].suspect() {
			t.Errorf("the backup without %s is not suspect", c.path)
		}
	}

	// Recovery creates the file again, with only the page that has changed.
	v.db.SQL("CREATE TABLE wide AS SELECT generate_series(1, 1000) n")
	v.linkAway(v.db.Dir, file("wide"))
	v.backUpAsBefore()
	v.db.SQL("INSERT INTO wide VALUES (0)")
	v.verifies(9, StepCheck, "the backup lacks its file "+file("wide"))
}

func TestFaultsOfTheHostProveNoDamage(t *testing.T) {
	for _, e := range []*pgconn.PgError{
		{Code: "53100", File: "md.c"}, {Code: "58030", File: "md.c"}, {Code: "53200", File: "mcxt.c"},
		{Code: stateInternal, File: "md.c", Message: "could not extend file: Disk quota exceeded"},
		{Code: stateInternal, File: "rmgr.c"}, {Code: stateFileRemoved, File: "tablespace.c"},
	} {
		if provesDamage(e) {
			t.Errorf("%+v proves damage", e)
		}
	}
	for _, errno := range []error{syscall.ENOSPC, syscall.EIO, syscall.EFBIG, syscall.EMFILE, syscall.EROFS} {
		if blamesBackup(judgeUnpacking(t.TempDir(), &os.PathError{Op: "write", Path: "base/5/1", Err: errno})) {
			t.Errorf("%v counts against a backup", errno)
		}
	}
}

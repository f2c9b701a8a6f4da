package postgres

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// launch lets restore start the server. It runs as the test's own user, who may be root.
func (v *vault) launch(flags ...string) (db *pgtest.DB, output string, err error) {
	db = pgtest.BlankDB(v.t)
	v.t.Cleanup(func() { _, _ = pgserver.Run(context.Background(), "pg_ctl", "stop", "-m", "immediate", "-D", db.Dir) })
	flags = v.besidePrimary(flags)
	cmd := v.Command(append([]string{"pg", "restore", db.Dir, "--port", fmt.Sprint(db.Port)}, flags...)...)
	cmd.SysProcAttr = nil
	cmd.Path = cmd.Path + `'s 100%p \` + fmt.Sprint(db.Port) // restore_command must quote this.
	v.check(os.Link(cmd.Args[0], cmd.Path))
	text, err := cmd.CombinedOutput()
	v.t.Log(string(text))
	return db, string(text), err
}

func (v *vault) refuses(code int, message string, flags ...string) {
	v.t.Helper()
	dir := pgtest.TempDir(v.t)
	port, err := pgtest.FreePort()
	v.check(err)
	flags = v.besidePrimary(flags)
	v.says(v.exits(code, "/", append([]string{"pg", "restore", dir, "--port", fmt.Sprint(port)}, flags...)...), message)
	v.check(CheckEmpty(dir))
}

func TestRestoreStartsAServerWithEveryCommit(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.check(v.db.Configure("recovery_target_name = 'stale'", "recovery_min_apply_delay = 1h",
		"recovery_target_action = pause", "data_directory = '"+v.db.Dir+"'"))
	v.db.SQL("ALTER SYSTEM SET recovery_target_timeline = 7", "ALTER SYSTEM SET restore_command = 'false'")
	v.backup()
	v.write(3)
	v.insert(1)
	v.check(v.db.Close())
	v.unfollow()
	v.StopNode(1)

	db, output, err := v.launch()
	v.check(err)
	v.hasRows(db, "1")
	v.says(output, fmt.Sprintf("port %d, as a primary on timeline 2", db.Port))
	v.says(output, "btrlog pg run DSN --log postgres\n")
	if conf := v.read(db.Dir, autoConf); strings.Contains(conf, "btrlog") {
		t.Errorf("the recovery settings remain:\n%s", conf)
	}
	// Checkpoints before the receiver arrives must not cause a gap.
	db.SQL("SELECT pg_switch_wal()", "CHECKPOINT", "SELECT pg_switch_wal()", "CHECKPOINT")
	receiver, err := pgserver.Spawn(v.Command("pg", "run", db.DSN()))
	v.check(err)
	defer receiver.Kill()
	db.SQL("INSERT INTO t VALUES (2)")
	v.restores("1 2", "--copy")
	v.db = db
	v.says(v.restores("1 2", "--copy", "--backup", v.backup().ID), "timeline 2")
}

func TestRestoreReportsWhyTheServerDidNotStart(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"max_prepared_transactions = 1"}})
	v.backup()
	v.db.SQL("BEGIN", "INSERT INTO t VALUES (1)", "PREPARE TRANSACTION 'p'")
	v.refuses(1, "the backup needs PostgreSQL", "--pg-bin=/nonexistent")
	for _, setting := range []string{"no_such_setting", "max_prepared_transactions"} {
		_, output, err := v.launch("--set", setting+"=0")
		v.says(err, "status 1")
		if !regexp.MustCompile(`(?m)^  .*FATAL`).MatchString(output) {
			t.Error("the fatal error has no line of its own")
		}
	}
	_, output, _ := v.launch("--port", fmt.Sprint(v.db.Port), "--set=listen_addresses=127.0.0.1")
	v.says(output, "-o '-p PORT'")
	v.says(Launcher{Dir: "/d", Owner: &syscall.Credential{}}.failure(""), "runuser -u root -- pg_ctl start -D /d")
}

func TestRestoreChecksAndAdvises(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.unfollow()
	_, output := v.unpack()
	v.says(output, "commits wait until")
	v.says(output, "reconnect by themselves")
	_, output = v.unpack("--set=synchronous_standby_names=")
	v.says(output, "Commits do not wait")
	v.says(output, "btrlog pg protect")

	v.Store.Fail(func(_, key string) bool { return strings.Contains(key, baseStream) })
	output = v.exits(1, "/", "pg", "restore", pgtest.TempDir(t))
	v.says(output, fmt.Sprintf("port %d is in use", v.db.Port))

	owner := v.Command().SysProcAttr.Credential
	if owner == nil {
		owner = &syscall.Credential{Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid()), NoSetGroups: true}
	}
	access := func(program, dir string) error {
		return RestoreConfig{Owner: owner, Command: []string{program}, Dir: dir + "/a/b"}.CheckAccess(v.ctx)
	}
	dir := pgtest.TempDir(t)
	v.check(errors.Join(os.Mkdir(dir+"/closed", 0o600), os.WriteFile(dir+"/btrlog", nil, 0o644)))
	v.check(access(v.Command().Path, dir))
	v.says(access(dir+"/btrlog", dir), "cannot execute")
	v.says(access(v.Command().Path, dir+"/closed"), "cannot reach")
	v.check(os.WriteFile(dir+"/token", nil, 0))
	reader := RestoreConfig{Owner: owner, Command: []string{v.Command().Path}, Reads: []string{dir + "/token"}}
	v.says(reader.CheckAccess(v.ctx), "cannot read "+dir+"/token")
}

func TestRestoreWithoutConfigurationFiles(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"max_prepared_transactions = 1", "max_connections = 120"}})
	for _, name := range []string{"postgresql.conf", "pg_hba.conf", "pg_ident.conf"} {
		v.check(os.Remove(filepath.Join(v.db.Dir, name)))
	}
	v.backup()
	v.db.SQL("BEGIN", "INSERT INTO t VALUES (1)", "PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'",
		"SET password_encryption = 'scram-sha-256'", "ALTER ROLE postgres PASSWORD 'secret'")
	v.unfollow()
	db, output, err := v.launch("--set=unix_socket_directories=", "--set=fsync=off")
	v.check(err)
	v.says(output, "has no postgresql.conf, pg_hba.conf")
	_, err = db.Connect(v.ctx)
	v.says(err, "password")
	v.says(v.tool("psql", "-Atd", db.DSN()+" password=secret", "-c", vaultRows, "-c", "SHOW synchronous_standby_names"),
		"1\nbtrlog\n")
}

func TestRestoreToEachKindOfTarget(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"max_prepared_transactions = 1"}})
	early := v.db.SQL("SELECT pg_create_restore_point('early')", "SELECT now()")
	first := v.backup()
	v.insert(1)
	moment := v.db.SQL("SET timezone = -5.5", "SELECT now()")
	lsn := v.insert(2)
	v.write(2)
	xid := v.db.SQL("INSERT INTO t VALUES (3) RETURNING pg_current_xact_id()")
	v.insert(4)
	v.db.SQL("SELECT pg_create_restore_point('it''s here')", "CREATE TABLE doomed (n int)")
	prepared := v.db.SQL("BEGIN", "SAVEPOINT s", "INSERT INTO t VALUES (5)", "DROP TABLE doomed",
		"PREPARE TRANSACTION 'p'", "SELECT transaction FROM pg_prepared_xacts")
	v.db.SQL("COMMIT PREPARED 'p'")
	v.insert(6)
	second := v.backup()
	end := v.insert(7)

	v.says(v.restores("", "--to", first.End.String()), first.ID)
	v.says(v.restores("1", "--to", moment), "--accept-timeline 2")
	v.restores("1 2", "--to", lsn.String())
	v.restores("1 2", "--to", xid, "--before")
	v.restores("1 2 3", "--to", xid)
	v.restores("1 2 3 4", "--to", "it's here")
	v.restores("1 2 3 4 5", "--to", prepared)
	v.says(v.restores("1 2 3 4 5 6 7", "--to", end.String()), second.ID)
	v.says(v.restores("1 2 3 4 5 6 7", "--to", v.db.SQL("SELECT now()")), second.ID)

	v.refuses(1, "no backup that ended before", "--to", early)
	v.refuses(1, "is not in the restorable WAL", "--to=early")
	v.refuses(1, "is not in the restorable WAL", "--to", xid, "--backup", second.ID)
	v.refuses(1, "timeline 1 ends at", "--to=F/0")
	v.refuses(1, "no timeline 2", "--timeline=2")
	v.refuses(1, "no backup typo", "--backup=typo")
	v.refuses(2, "in the future", "--to=2999-01-01 00:00Z")
	v.refuses(2, "--to", "--to=")
}

func TestRestoreFindsTheSameRecordsAsPgWaldump(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	start, err := ParseLSN(v.db.SQL("SELECT pg_current_wal_insert_lsn()"))
	v.check(err)
	v.db.SQL("SELECT count(pg_logical_emit_message(true, '', repeat('x', n % 500))) FROM generate_series(1, 9000) n",
		"SELECT pg_switch_wal()")
	v.write(1)
	end := v.insert(1)
	var got, want []LSN
	dump := v.tool("pg_waldump", "-p", v.db.Dir, "-s", start.String(), "-e", end.String())
	for _, match := range regexp.MustCompile(`lsn: (\w+/\w+)`).FindAllStringSubmatch(dump, -1) {
		lsn, _ := ParseLSN(match[1])
		want = append(want, lsn)
	}
	v.check(v.snapshot().walkRecords(v.ctx, Span{1, start, end}, func(r walRecord) bool {
		got = append(got, r.start)
		return true
	}))
	if len(got) < 9000 || !slices.Equal(got, want) {
		t.Fatalf("the %d records differ from the %d of pg_waldump", len(got), len(want))
	}
}

func TestRestoreIntoEachOfThreeTimelines(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	first := v.backup()
	standby := v.db.Standby()
	beforeSwitch := v.insert(1)
	v.insert(2)
	v.fork(standby)
	afterSwitch := v.insert(3)
	abandoned := v.insert(4)
	second := v.backup()
	v.insert(5)
	v.db.Kill()
	db, output := v.unpack("--to", afterSwitch.String())
	v.says(output, "--accept-timeline 3")
	v.follow(v.recovers(db, "1 2 3"))
	third := v.insert(6)
	v.insert(7)

	v.says(v.restores("1 2 3 6 7"), first.ID)
	v.restores("1 2 3 6", "--to", third.String())
	v.says(v.restores("1 2 3 4 5", "--timeline=2"), second.ID)
	v.restores("1 2 3 4", "--timeline=2", "--to", abandoned.String())
	v.restores("1 2 99", "--timeline=1")
	v.refuses(1, "leads to timeline 3", "--backup", second.ID)

	db, _ = v.unpack("--to", beforeSwitch.String())
	v.follow(v.recovers(db, "1"))
	v.insert(8)
	v.says(v.restores("1 8"), "on timeline 4")
}

func TestRestoreNeverCrossesAGap(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"wal_keep_size = 0"}})
	plain := v.plainBackup()
	v.backup()
	v.insert(1)
	v.db.SQL("SELECT pg_create_restore_point('near')")
	v.insert(2)
	v.unfollow()
	v.db.Await("SELECT active FROM pg_replication_slots", "f")
	inGap := v.db.SQL("SELECT pg_drop_replication_slot('btrlog')", "SET synchronous_commit = local",
		"INSERT INTO t VALUES (3)", "SELECT pg_switch_wal()", "CHECKPOINT", "SELECT pg_switch_wal()", "CHECKPOINT",
		"SELECT now()")
	v.follow(v.db)
	v.insert(4)
	_, missing, err := v.snapshot().Coverage(v.ctx, 1)
	if v.check(err); len(missing) != 1 {
		t.Fatalf("the gaps are %v", missing)
	}
	edge := missing[0].Start.String()
	v.refuses(6, "--to "+edge)
	v.refuses(6, "has a gap", "--to", inGap)
	v.restores("1 2", "--to", edge)

	v.aborts(plain)
	v.says(plain.Log(), edge)
	v.check(plain.Configure(v.restoreCommand("--until " + edge)))
	v.recovers(plain, "1 2")

	v.backup()
	v.restores("1 2 3 4")
	v.restores("1", "--to=near")
}

func TestRestoreFromTheArchiveAloneSaysWhatItLacks(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.archived(v.insert(1))
	v.Store.Fail(func(op, key string) bool { return op == "put" && strings.Contains(key, "/arch/") })
	v.insert(2)
	v.unfollow()
	for i := range v.Nodes {
		v.StopNode(i)
	}
	store := httptest.NewServer(httpstore.Handler(v.Store, "", httpstore.HandlerOptions{}))
	defer store.Close()
	v.refuses(8, "unavailable", "--store", store.URL, "--root", vaultRoot, "--timeout=500ms")
	v.says(v.restores("1", "--store", store.URL, "--root", vaultRoot, "--archive-only"), "LOSES ALL LATER COMMITS")
}

func TestRestoreThatFailsCannotBeStarted(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.says(v.exits(2, "/", "pg", "restore", v.db.Dir), "is not empty")
	v.insert(1)

	// The manifest comes last, so the kill happens after all other files are written.
	isManifest := func(_, key string) bool { return strings.Contains(key, manifestStream) }
	await, release := v.stall(isManifest)
	db := pgtest.BlankDB(t)
	p, err := pgserver.Spawn(v.Command("pg", "restore", db.Dir, "--no-start", "--copy"))
	v.check(err)
	await()
	v.check(p.Kill())
	release()
	v.says(db.Server.Start(v.ctx), "pg_control")
	v.says(v.exits(2, "/", "pg", "restore", db.Dir), "unfinished restore")

	v.Store.Fail(isManifest)
	v.refuses(8, "the object store is unavailable", "--wait=100ms")
	v.Store.Fail(nil)
	for _, name := range []string{baseStream, contentsKey, indexKey} {
		key := v.keys(name)[0]
		body, _, err := objstore.ReadAll(v.ctx, v.Store, key, partBytes)
		v.check(err)
		body[len(body)/2] ^= 1
		_, err = v.Store.Put(v.ctx, key, body, nil, objstore.Always())
		v.check(err)
		v.refuses(1, "damaged: "+key)
	}
}

func TestRestoreRefusesUnsafePaths(t *testing.T) {
	outside := t.TempDir()
	root, err := os.OpenRoot(t.TempDir())
	pgtest.Check(t, err)
	defer root.Close()
	pgtest.Check(t, root.Symlink(outside, "tablespace"))
	for _, header := range []tar.Header{
		{Name: outside + "/absolute"},
		{Name: "base/../../" + filepath.Base(outside) + "/relative"},
		{Name: "tablespace/through"},
		{Name: "soft", Typeflag: tar.TypeSymlink, Linkname: outside},
		{Name: "hard", Typeflag: tar.TypeLink, Linkname: "/etc/passwd"},
		{Name: "device", Typeflag: tar.TypeBlock},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		pgtest.Check(t, errors.Join(w.WriteHeader(&header), w.Close()))
		if (&tree{root: root}).untar(&archive, false) == nil || len(namesIn(outside)) > 0 {
			t.Errorf("%s was accepted", header.Name)
		}
	}
}

func TestRestoreTargetsParse(t *testing.T) {
	noon := Target{Time: time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)}
	for text, want := range map[string]Target{
		"2030-01-31T12:00:00Z": noon, "2030-01-31 13:00:00.000+01": noon, "2030-01-31 12:00 UTC": noon,
		"1/A": {LSN: 1<<32 + 10}, "4294967303": {XID: 7}, "name:7": {Name: "7"}, "upgrade": {Name: "upgrade"},
		"2030-01-31 12:00:00": {}, "2030-01-31 12:00:00 CET": {}, "0": {}, "": {}, "name:": {},
	} {
		got, err := ParseTarget(text)
		if got.Time = got.Time.UTC(); got != want || (err == nil) == (want == Target{}) {
			t.Errorf("%q is %v, %v", text, got, err)
		}
	}
}

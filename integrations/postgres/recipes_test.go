package postgres

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

const guide = "integrations/postgres/README.md"

// terminal is an operator's shell. PostgreSQL's programs address the server db in it.
type terminal struct {
	t       *testing.T
	cluster *pgtest.Cluster
	db      *pgtest.DB
}

// newTerminal also stops the server that a recipe leaves running in the directory of db.
func newTerminal(t *testing.T, cluster *pgtest.Cluster, db *pgtest.DB) terminal {
	t.Cleanup(func() { _, _ = pgserver.Run(context.Background(), "pg_ctl", "stop", "-m", "immediate", "-D", db.Dir) })
	return terminal{t, cluster, db}
}

func (v *vault) terminal(db *pgtest.DB) terminal { return newTerminal(v.t, v.Cluster, db) }

func (m terminal) command(script string) *exec.Cmd {
	program := m.cluster.Command()
	cmd := pgserver.Command(pgtest.Context(m.t), "/bin/sh", "-ec", "PATH="+filepath.Dir(program.Path)+":$PATH\n"+script)
	cmd.Env = append(program.Env, "BTRLOG_TIMEOUT=1m", "HOME="+m.db.Home, "DSN="+m.db.DSN(),
		"PGHOST=127.0.0.1", fmt.Sprint("PGPORT=", m.db.Port), "PGUSER=postgres")
	return cmd
}

// run runs a recipe. A receiver keeps running, as it would in a terminal of its own.
func (m terminal) run(script string) string {
	m.t.Helper()
	before, rest, receives := strings.Cut(script, "btrlog pg run")
	output, err := m.command(before).CombinedOutput()
	if err != nil {
		log, _ := os.ReadFile(filepath.Join(m.db.Dir, RecoveryLog))
		m.t.Fatalf("%s\n%v: %s%s", before, err, output, log)
	}
	if !receives {
		return string(output)
	}
	arguments, rest, _ := strings.Cut(rest, "\n")
	p, err := pgserver.Spawn(m.command("exec btrlog pg run" + arguments))
	pgtest.Check(m.t, err)
	m.t.Cleanup(func() { pgtest.Check(m.t, p.Kill()) })
	m.awaits(receiversCaughtUp, "1")
	return string(output) + m.run(rest)
}

// awaits is like DB.Await for a server that this process has not started.
func (m terminal) awaits(sql, want string) {
	m.t.Helper()
	pgtest.Eventually(m.t, sql, func() bool {
		got, err := m.db.Query(m.t.Context(), sql)
		return err == nil && got == want
	})
}

func TestRecipesToBackUpAndRestore(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.db.SQL("CHECKPOINT") // The recipes wait for a slow checkpoint.
	v.terminal(v.db).run(recipe.Take(t, guide, "--keep 2", "host=db1,db2 user=btrlog", v.db.DSN(),
		"/var/tmp", pgtest.TempDir(t)))
	v.terminal(v.db).run(recipe.Take(t, guide, "backup --fast"))
	v.hasBackups(2)
	v.insert(1)
	xid := v.db.SQL("INSERT INTO t VALUES (2) RETURNING pg_current_xact_id()")

	old := pgtest.BlankDB(t)
	v.terminal(old).run(recipe.Take(t, guide, "/srv/copy",
		"/srv/copy", old.Dir, "7351", xid, "5433", fmt.Sprint(old.Port)))
	old.SQL("INSERT INTO t VALUES (99)")
	v.hasRows(old, "1 99")
	v.insert(3)

	// The disaster drill. The receiver reconnects by itself.
	drill := v.terminal(v.db)
	output := drill.run(recipe.Take(t, guide, "CREATE TABLE drill", "/srv/test-db", v.db.Dir,
		`doctor "$DSN"`, `doctor "$DSN" || [ $? = 9 ]`)) // This server does not sync.
	v.says(output, "survived")
	v.db.SQL("INSERT INTO t VALUES (4)")
	drill.run("pg_ctl stop -m immediate -D " + v.db.Dir)
	v.unfollow()

	next := v.terminal(pgtest.BlankDB(t))
	next.run(recipe.Take(t, guide, "host=db2",
		"/var/lib/postgresql/restored", next.db.Dir, "host=db2 user=btrlog", next.db.DSN()))
	next.db.SQL("INSERT INTO t VALUES (5)")
	v.hasRows(next.db, "1 2 3 4 5")

	first := v.terminal(pgtest.BlankDB(t))
	first.run(recipe.Take(t, guide, "--timeline 1",
		"/srv/old", first.db.Dir, "5434", fmt.Sprint(first.db.Port)))
	v.hasRows(first.db, "1 2 3")
}

func TestRecipesOfTheOverviews(t *testing.T) {
	t.Parallel()
	for name, take := range map[string]func(*site) string{
		"README": func(s *site) string {
			return recipe.Take(s.t, "README.md", "btrlog pg restore",
				"host=db1 user=postgres", s.db.DSN(), "/srv/db", s.db.Dir)
		},
		"DATABASES": func(s *site) string {
			s.init()
			return recipe.Take(s.t, "integrations/mount/README.md", "btrlog pg restore",
				"host=db1 user=postgres", s.db.DSN(), "/srv/db", s.db.Dir)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, "fsync = on", "unix_socket_directories = ''", "checkpoint_completion_target = 0")
			m := newTerminal(t, s.cluster, s.db)
			protect, restore, _ := strings.Cut(take(s), "btrlog pg restore")
			m.run(protect)
			s.db.SQL("CREATE TABLE t AS SELECT 7")
			s.shows(s.db, settingNames, "btrlog")
			pgtest.Check(t, errors.Join(s.db.Server.Kill(), os.RemoveAll(s.db.Dir)))
			m.run("btrlog pg restore" + restore)
			m.awaits("TABLE t", "7")
		})
	}
}

func TestRecipeToRestoreFromTheArchive(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.archived(v.insert(1))
	v.db.Kill()
	v.unfollow()
	for i := range v.Nodes {
		v.StopNode(i)
	}
	store := httptest.NewServer(httpstore.Handler(v.Store, "", httpstore.HandlerOptions{}))
	defer store.Close()
	db := pgtest.BlankDB(t)
	v.terminal(db).run("unset BTRLOG_NODES\n" + recipe.Take(t, guide, "s3://bucket",
		"/var/lib/postgresql/restored", db.Dir, "s3://bucket", store.URL+" --root "+vaultRoot))
	v.hasRows(db, "1")
}

func TestRecipesForOtherBackups(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	lines := []string{
		recipe.Take(t, guide, "EXIT; btrlog pg wal-get %f %p"),
		recipe.Take(t, guide, "wal-get --nodes",
			"10.0.0.1:4460,10.0.0.2:4460,10.0.0.3:4460", v.Addresses()),
	}
	backups := []*pgtest.DB{v.plainBackup(), v.plainBackup(), v.plainBackup()}
	// The other tool's archive is a directory with the segments that were complete at this point.
	archive := pgtest.TempDir(t)
	name := v.snapshot().Identity().SegmentName(1, v.insert(1))
	v.db.SQL("SELECT pg_switch_wal()")
	v.tool("/bin/cp", filepath.Join(v.db.Dir, "pg_wal", name), archive)
	lines = append(lines, recipe.Take(t, guide, "pgbackrest",
		"pgbackrest --stanza=main archive-get ", "cp "+archive+"/"))
	v.insert(2)
	for i, db := range backups {
		db.Env = []string{"BTRLOG_NODES=" + v.Addresses(), "PATH=/usr/bin:/bin:" + filepath.Dir(v.Command().Path)}
		v.check(db.Configure(lines[i]))
		v.check(v.recovers(db, "1 2").Close())
	}

	v.db.Set("synchronous_standby_names", "")
	v.unfollow()
	v.db.Await("SELECT active FROM pg_replication_slots", "f")
	v.db.SQL(recipe.Take(t, guide, "pg_drop_replication_slot"), "INSERT INTO t VALUES (3)")
	v.db.Await("SELECT count(*) FROM pg_replication_slots", "0")
}

func TestRecipeToPromoteAStandby(t *testing.T) {
	t.Parallel()
	for _, ahead := range []string{"standby", "log"} {
		t.Run("the "+ahead+" is ahead", func(t *testing.T) {
			v := newVault(t, pgtest.Options{})
			standby := v.db.Standby()
			v.insert(1)
			standby.CatchUp(v.db)
			if ahead == "log" {
				standby.Set("primary_conninfo", "")
				standby.Await("SELECT count(*) FROM pg_stat_wal_receiver", "0")
				v.insert(2)
			} else {
				v.unfollow()
				v.db.SQL("SET synchronous_commit = local", "INSERT INTO t VALUES (2)", "CHECKPOINT")
				standby.CatchUp(v.db)
				standby.SQL("CHECKPOINT") // It can no longer start without that WAL.
			}
			v.db.Kill()
			v.terminal(standby).run(recipe.Take(t, guide, "pg_ctl promote",
				"/srv/db", standby.Dir, "host=localhost,db1 user=btrlog", pgtest.DSN(standby.Port, v.db.Port)))
			v.says(standby.SQL("SELECT pg_is_in_recovery()"), "f")
			v.hasRows(standby, "1 2")
		})
	}
}

func TestRecipeToStreamFromTheLog(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.terminal(v.db).run(recipe.Take(t, guide, "backup --fast"))
	replica := v.terminal(pgtest.BlankDB(t))
	certificate, key := writeCertificate(t, replica.db.Home, "localhost")
	users := filepath.Join(replica.db.Home, "users")
	pgtest.Check(t, os.WriteFile(users, []byte("replica:secret\n"), 0o600))
	pgtest.Check(t, pgserver.Chown(replica.db.Home))
	port, err := pgtest.FreePort()
	pgtest.Check(t, err)
	serve, restore, _ := strings.Cut(recipe.Take(t, guide, "serve --listen",
		":5440", fmt.Sprint("127.0.0.1:", port), "/etc/btrlog/pg-users", users, "tls.crt", certificate, "tls.key", key,
		"/srv/replica", fmt.Sprint(replica.db.Dir, " --port ", replica.db.Port),
		"host=log1 port=5440", fmt.Sprint("host=localhost port=", port, " sslrootcert=", certificate)), "\n")
	p, err := pgserver.Spawn(replica.command("exec " + serve))
	pgtest.Check(t, err)
	t.Cleanup(func() { pgtest.Check(t, p.Kill()) })
	replica.run("PGPASSWORD=secret " + restore)
	v.insert(1)
	replica.awaits("SELECT sender_port FROM pg_stat_wal_receiver WHERE status = 'streaming'", fmt.Sprint(port))
	replica.awaits("SELECT count(*) FROM t", "1")
}

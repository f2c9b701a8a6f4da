package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

func TestRestoredServerUsesNoFileOfTheOriginal(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	old := v.db.Dir
	v.check(v.db.WriteFile("extra.conf", fmt.Sprintf("ident_file = '%s/pg_ident.conf'\ndata_directory = '%[1]s'\n"+
		"log_directory = '%[1]s-logs'\n", old)))
	v.check(v.db.Configure("hba_file = '"+old+"/pg_hba.conf'", "include '"+old+"/extra.conf'"))
	v.db.SQL("ALTER SYSTEM SET ssl_crl_dir = '"+old+"/crl'", "CREATE ROLE plain LOGIN REPLICATION")
	v.insert(1)
	// Only the first backup can read data_directory.
	backups := []Backup{v.backup(), v.mustBackUp(func(c *BackupConfig) { c.DSN += " user=plain" })}
	v.check(v.db.Close())
	for _, b := range backups {
		db, _ := v.unpack("--backup", b.ID)
		got := v.recovers(db, "1").SQL("SELECT string_agg(current_setting(n), ' ') FROM unnest(" +
			"'{data_directory, hba_file, ident_file, ssl_crl_dir, log_directory}'::text[]) n")
		if want := fmt.Sprintf("%s %[1]s/pg_hba.conf %[1]s/pg_ident.conf %[1]s/crl %s-logs", db.Dir, old); got != want {
			t.Errorf("the paths are %s, want %s", got, want)
		}
	}
}

func TestRestoredServerKeepsItsWALAcrossARestart(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"wal_keep_size = 0"}})
	v.backup()
	v.insert(1)
	v.unfollow()
	db, _ := v.unpack()
	v.recovers(db, "1").Stop()
	db.Start()
	for range 3 {
		db.SQL("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()", "CHECKPOINT")
	}
	v.follow(db)
	v.insert(2)
	v.restores("1 2")
}

func TestRestoredStandbyStreamsFromServe(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.write(2)
	v.insert(1)
	port, err := pgtest.FreePort()
	v.check(err)
	serve, err := pgserver.Spawn(v.Command("pg", "serve", "--no-login", "--listen", fmt.Sprint("127.0.0.1:", port)))
	v.check(err)
	defer func() { v.check(serve.Kill()) }()
	v.refuses(2, "excludes --to", "--standby", "--to", "immediate")
	db, output, err := v.launch("--standby", "--primary", pgtest.DSN(port))
	v.check(err)
	v.says(output, "as a standby")
	v.insert(2)
	pgtest.Eventually(t, "the standby to have both rows", func() bool {
		return db.SQL(vaultRows+" HAVING pg_is_in_recovery()") == "1 2"
	})
}

func TestLostCatalogLeavesEarlierPointsRestorable(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.insert(1)
	v.db.SQL("SELECT pg_create_restore_point('good')")
	v.write(3)
	v.insert(2)
	v.unfollow()
	db, _ := v.unpack()
	v.follow(v.recovers(db, "1 2"))
	v.write(2)
	v.insert(3)

	s := v.snapshot()
	s.info.Lost = []btrlog.LostRange{{From: s.end.catalogAt - 2, To: s.end.catalogAt + 1}}
	_, err := s.load(v.ctx)
	v.check(err)
	_, err = s.PlanRestore(v.ctx, Target{})
	v.fails(err, ErrGap)
	plan, err := s.PlanRestore(v.ctx, Target{Name: "good"})
	v.check(err)
	path := filepath.Join(t.TempDir(), "segment")
	v.check(s.GetWAL(v.ctx, s.Identity().SegmentName(1, plan.Last), path, plan.WAL))
	if wal, err := os.ReadFile(path); err != nil || !strings.Contains(string(wal), "good") || s.NextTimeline() != 3 {
		t.Errorf("the target's segment lacks it (%v), or the next timeline is %d", err, s.NextTimeline())
	}
	// A recovery without a target must not take the hole for the end.
	_, end := s.End()
	for _, lsn := range []LSN{end, end + 1<<20} {
		v.fails(s.GetWAL(v.ctx, s.Identity().SegmentName(1, lsn), path, WALOptions{}), ErrGap)
	}
}

func TestRestoredStandbyCrossesSeveralTimelinesInOneSegment(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	rows := "0"
	v.insert(0)
	for n := 1; n <= 3; n++ {
		v.db.Kill()
		db, _ := v.unpack()
		v.follow(v.recovers(db, rows))
		v.insert(n)
		rows += fmt.Sprint(" ", n)
	}
	standby, _ := v.unpack("--standby", "--primary", v.db.DSN())
	standby.Start()
	v.insert(4)
	standby.Await(vaultRows, rows+" 4")
}

func TestRestoreNamesDebiansWayToStart(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	root := pgtest.TempDir(t)
	db := pgtest.BlankDB(t)
	conf := filepath.Join(root, fmt.Sprint(v.snapshot().Identity().Major), "shop")
	v.check(os.MkdirAll(conf, 0o755))
	v.check(os.WriteFile(filepath.Join(conf, "postgresql.conf"), []byte("data_directory = '"+db.Dir+"'\t# x\n"), 0o644))
	cmd := v.Command("pg", "restore", "--no-start", "--copy", db.Dir)
	cmd.Env = append(cmd.Env, "PG_CLUSTER_CONF_ROOT="+root)
	output, err := cmd.CombinedOutput()
	v.check(err)
	v.says(string(output), fmt.Sprintf("pg_ctlcluster %d shop start", v.snapshot().Identity().Major))
}

func TestRestoreMovesTablespacesWhosePathsHaveEqualsSigns(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	home := pgtest.TempDir(t)
	moves := map[string]string{home + "/disk": home + "/to=1", home + "/disk=2": home + "/to=/2"}
	var flags []string
	for from, to := range moves {
		v.check(os.Mkdir(from, 0o700))
		v.check(pgserver.Chown(from))
		v.db.SQL(fmt.Sprintf("CREATE TABLESPACE %q LOCATION '%s'", filepath.Base(from), from))
		flags = append(flags, "--tablespace", from+"="+to)
	}
	v.db.SQL(`ALTER TABLE t SET TABLESPACE "disk=2"`)
	v.insert(1)
	v.backup()
	db, _ := v.unpack(flags...)
	v.recovers(db, "1")
	for from, to := range moves {
		got := db.SQL("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = '" +
			filepath.Base(from) + "'")
		if got != to {
			t.Errorf("%s has moved to %s, want %s", from, got, to)
		}
	}
}

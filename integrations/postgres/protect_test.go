package postgres

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func (s *site) shows(db *pgtest.DB, setting, want string) {
	s.t.Helper()
	if got := db.SQL("SHOW " + setting); got != want {
		s.t.Fatalf("%s is %q, want %q", setting, got, want)
	}
}

// commitWaits starts a commit, and returns once that waits for a standby.
func (s *site) commitWaits(db *pgtest.DB) (result <-chan error) {
	s.t.Helper()
	ended := make(chan error, 1)
	go func() {
		_, err := db.Query(s.t.Context(), "CREATE TABLE waits ()")
		ended <- err
	}()
	pgtest.Eventually(s.t, "the commit to wait", func() bool {
		if len(ended) > 0 {
			s.t.Fatalf("the commit did not wait: %v", <-ended)
		}
		return db.SQL("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == "1"
	})
	return ended
}

func TestProtectMakesCommitsWaitOnEveryServer(t *testing.T) {
	s := newSite(t, "synchronous_commit = off")
	standby := s.db.Standby()
	s.db.Set(settingNames, "standby")
	both := pgtest.DSN(standby.Port, s.db.Port)
	s.admin.DSN = both
	s.init()
	s.exits(9, "nothing was changed", "protect", "--wait=300ms", both)
	s.shows(s.db, settingNames, "standby")

	stop := s.receive()
	s.exits(7, "connect as a superuser", "protect", s.source.DSN)
	s.exits(0, "Commits wait for the log", "protect", both)
	s.shows(s.db, settingNames, "FIRST 2 (btrlog, standby)")
	s.shows(standby, settingNames, "btrlog")
	s.shows(standby, settingLevel, "on")
	s.exits(0, `{"changes":[],"findings":[]}`, "protect", "--json", both)
	stop()
	result := s.commitWaits(s.db)
	s.receive()
	pgtest.Check(t, <-result)

	standby.Stop()
	s.exits(9, "after a promotion", "protect", both)
}

func TestProtectTakesNoOtherLogsReceiverForItsOwn(t *testing.T) {
	s := newSite(t)
	s.init()
	s.exits(3, "--move", "init", "--log=other", s.db.DSN())
	s.exits(0, "", "init", "--log=other", "--slot=other", "--name=other", s.db.DSN())
	s.receive()
	s.exits(9, `to log "other"`, "protect", "--log=other", "--wait=300ms", s.db.DSN())
	s.createForeignLog()
	s.exits(3, "", "protect", "--log=foreign", s.db.DSN())
	s.shows(s.db, settingNames, "")
}

func TestProtectLeavesChoicesToTheOperator(t *testing.T) {
	s := newSite(t)
	s.init()
	s.receive()
	for _, c := range [][3]string{
		{settingNames, "ANY 1 (a, b)", "'ANY 3 (btrlog, a, b)', or list fewer"},
		{settingNames, "a, btrlog", "'FIRST 2 (btrlog, a)', or list fewer"},
		{settingNames, "*", "replace '*'"},
		{settingLevel, "remote_apply", "wait forever"},
	} {
		s.db.SQL("ALTER SYSTEM RESET ALL")
		s.db.Set(c[0], c[1])
		before := s.db.SQL("SHOW " + settingNames)
		s.exits(9, c[2], "protect", s.db.DSN())
		s.shows(s.db, settingNames, before)
	}
	s.db.Set(settingLevel, "on")
	s.db.SQL("CREATE ROLE loader", "ALTER ROLE loader SET synchronous_commit = off")
	s.exits(9, "ALTER ROLE loader RESET", "protect", s.db.DSN())
	s.shows(s.db, settingNames, "btrlog")
}

func TestProtectPrintsTheStepWhereAlterSystemWouldNotLast(t *testing.T) {
	s := newSite(t)
	s.init()
	s.receive()
	prints := func(step string) {
		t.Helper()
		s.exits(9, step, "protect", s.db.DSN())
		file, err := os.ReadFile(filepath.Join(s.db.Dir, "postgresql.auto.conf"))
		pgtest.Check(t, err)
		if strings.Contains(string(file), "btrlog") {
			t.Fatalf("the command has written:\n%s", file)
		}
	}
	restart := func(args ...string) {
		s.db.Stop()
		s.db.Args = args
		s.db.Start()
	}
	asPatroni(t, s.db, "orders")
	prints("patronictl edit-config -p synchronous_standby_names=btrlog")
	restart("--synchronous_standby_names=")
	prints("on the server's command line")
	if s.status().Identity.Major >= 17 {
		restart("--allow_alter_system=off")
		prints("set synchronous_standby_names = 'btrlog' in the server's configuration")
	}
	restart()
	pgtest.Check(t, os.Mkdir(filepath.Join(s.db.Dir, "postgresql.auto.conf.tmp"), 0o755)) // ALTER SYSTEM fails.
	prints("set synchronous_standby_names = 'btrlog' in the server's configuration")

	pgtest.Check(t, s.db.Configure("synchronous_standby_names = 'btrlog'"))
	asPatroni(t, s.db, "orders")
	s.exits(0, "Commits wait for the log", "protect", s.db.DSN())
}

func TestABackupFailsWhileCommitsDoNotWait(t *testing.T) {
	s := newSite(t)
	s.init()
	s.receive()
	backUp := []string{"backup", "--fast", s.source.DSN}
	s.exits(1, settingNames, backUp...)
	if got := s.status().Backups; got != 1 {
		t.Fatalf("%d backups are stored, want 1", got)
	}
	s.exits(1, "btrlog pg protect", append(backUp, "--dry-run")...)
	s.exits(0, "UNPROTECTED", "status", s.source.DSN)
	s.exits(0, "", append(backUp, "--asynchronous")...)
	s.finds("problem " + settingNames)
	s.source.Asynchronous = true
	s.finds("note "+settingNames, "!problem synchronous")

	s.setHBA("host replication btrlog all trust") // It admits the role to no database.
	for value, code := range map[string]int{"ANY 1 (btrlog, a)": 1, "*": 1, "btrlog": 0} {
		s.db.Set(settingNames, value)
		s.exits(code, "", backUp...)
	}
	s.db.Set(settingLevel, "local")
	s.exits(1, "it is local", backUp...)
}

func TestDoctorWantsABackupOfTheProtectedServer(t *testing.T) {
	s := newSite(t)
	s.init()
	s.receive()
	s.backUp()
	s.exits(0, "", "protect", s.db.DSN())
	s.finds("problem backup: .*a restored server would not wait")
	s.backUp()
	s.finds("!problem backup")
}

func TestABackupFindsTheNameOfTheReceiver(t *testing.T) {
	s := newSite(t)
	s.init()
	s.spawn(s.cluster.Command("pg", "run", "--name=a.b", s.source.DSN))
	s.db.Await("SELECT state FROM pg_stat_replication WHERE application_name = 'a.b'", "streaming")
	s.exits(1, `does not list "a.b"`, "backup", "--fast", s.source.DSN)
	s.exits(0, "", "protect", "--name=a.b", s.db.DSN())
	s.exits(0, "", "backup", "--fast", s.source.DSN)
	s.exits(1, `does not list "other"`, "backup", "--dry-run", "--name=other", s.source.DSN)
}

func TestAReceiverIsNotReadyWhileCommitsDoNotWait(t *testing.T) {
	s := newSite(t)
	s.init()
	run, address := s.runWithMetrics(s.db.DSN()) // A superuser could change the setting.
	s.serves(address+"/readyz", "does not list")
	s.serves(address+"/metrics", `btrlog_pg_unprotected{log="postgres"} 1`)
	s.shows(s.db, settingNames, "")
	s.exits(0, "", "protect", s.db.DSN())
	s.serves(address+"/readyz", "ready\n")
	pgtest.Check(t, run.Signal(syscall.SIGTERM))
	pgtest.Check(t, run.Wait())

	s.db.Set(settingNames, "")
	_, address = s.runWithMetrics("--asynchronous", s.db.DSN())
	s.db.Await(receiversCaughtUp, "1")
	s.db.Await("SELECT bool_or(reply_time > backend_start + '1s') FROM pg_stat_replication", "t")
	s.serves(address+"/readyz", "ready\n")
}

func TestASubscriptionMustWaitForTheLog(t *testing.T) {
	s := newSite(t)
	s.db.SQL(`CREATE SUBSCRIPTION "Feed" CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false)`)
	const mend = `ALTER SUBSCRIPTION "Feed" SET (synchronous_commit = on)`
	if text := findingsText(s.init().Findings); !strings.Contains(text, mend+" in the database postgres") {
		t.Fatalf("init has found:\n%s", text)
	}
	s.receive()
	s.exits(9, mend, "protect", s.db.DSN())
	for _, level := range []string{"local", "remote_apply", "off"} {
		s.db.SQL(`ALTER SUBSCRIPTION "Feed" SET (synchronous_commit = ` + level + ")")
		s.finds("problem subscription: it is " + level)
	}
	s.db.SQL(mend)
	s.finds(`!\w+ subscription`)
	s.exits(0, "", "protect", s.db.DSN())
}

func TestAnExtensionsWorkersMustWaitForTheLog(t *testing.T) {
	view := &serverView{Settings: map[string]settingView{
		settingNames: {Value: "btrlog"}, settingLevel: {Value: "on"}, "pglogical.synchronous_commit": {Value: "off"},
	}}
	problems := commitProblems(view, host{}, Source{}.withDefaults())
	if len(problems) != 1 || problems[0].Check != "pglogical.synchronous_commit" {
		t.Errorf("got the problems %v", problems)
	}
}

func TestDoctorFailsUntilSomethingCanBeRestored(t *testing.T) {
	s := newSite(t, "fsync = on", "synchronous_standby_names = btrlog")
	s.init()
	s.receive()
	s.exits(9, "no usable base backup", "doctor", s.source.DSN)
	s.exits(0, "backups of another tool", "doctor", "--other-backups", s.source.DSN)
	s.db.Set("restore_command", "btrlog pg wal-get %f %p")
	s.exits(9, "for the end of the WAL", "doctor", "--other-backups", s.source.DSN)
	s.backUp()
	s.exits(0, "0 problems", "doctor", s.source.DSN)
}

func TestDoctorCountsOnlyWholeBackups(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	problems := func() string {
		findings, err := Doctor(v.ctx, v.client, Source{DSN: v.db.DSN(), Log: vaultLog})
		v.check(err)
		return findingsText(slices.DeleteFunc(findings, func(f Finding) bool { return f.Severity != Problem }))
	}
	b := v.backup()
	if text := problems(); strings.Contains(text, "problem backup") {
		t.Fatalf("with a whole backup, the doctor finds:\n%s", text)
	}
	v.check(v.Store.Delete(v.ctx, v.keys("base.tar")[0]))
	v.says(problems(), "backup "+b.ID+" cannot be restored")

	v.check(v.snapshot().backupStore(queryTimeout).update(v.ctx, func(x *backupIndex) error {
		x.Backups[0].Damaged = true
		return nil
	}))
	v.says(problems(), "no usable base backup")
}

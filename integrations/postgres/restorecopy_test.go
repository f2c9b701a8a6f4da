package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

const quietSettings = "SELECT concat_ws(' ', current_setting('archive_mode'), " +
	"current_setting('max_worker_processes'), current_setting('max_logical_replication_workers'), " +
	"current_setting('synchronous_standby_names'))"

// activate does what the restore's output says.
func (v *vault) activate(db *pgtest.DB) {
	v.t.Helper()
	line := recipe.Take(v.t, guide, "SHOW btrlog.activate")
	if output := v.terminal(db).run(line); line != ActivateCopy || strings.Contains(output, "ERROR") {
		v.t.Fatalf("%s: %s", line, output)
	}
	db.Stop()
	db.Start()
}

func TestCopyActsOnNothingUntilItIsActivated(t *testing.T) {
	archive := pgtest.TempDir(t)
	v := newVault(t, pgtest.Options{Settings: []string{
		"max_worker_processes = 8", "archive_mode = always", "archive_command = 'cp %p " + archive + "/%f'",
	}})
	publisher := pgtest.StartDB(t, pgtest.Options{Settings: []string{"wal_level = logical"}})
	publisher.SQL("CREATE TABLE t (n int)", "CREATE PUBLICATION feed FOR TABLE t", "INSERT INTO t VALUES (1)")
	v.db.SQL("ALTER SYSTEM SET max_logical_replication_workers = 3")
	v.db.Stop()
	v.db.Start().SQL("CREATE SUBSCRIPTION feed CONNECTION '" + publisher.DSN() + "' PUBLICATION feed " +
		"WITH (synchronous_commit = on)")
	v.db.Await(vaultRows, "1")
	v.db.Await("SELECT srsubstate FROM pg_subscription_rel", "r")
	v.backup()
	point := v.insert(2)
	v.insert(3)
	v.db.Kill()
	publisher.SQL("INSERT INTO t VALUES (4)")

	db, output := v.unpack("--to", point.String())
	v.says(output, ActivateCopy)
	v.says(v.recovers(db, "1 2").SQL(quietSettings), "off 0 0 btrlog")
	v.says(db.SQL("SELECT count(*) FROM pg_stat_activity WHERE backend_type ~ 'logical|archiver'"), "0")

	// The operator lets it replace the primary, and forgets to activate it.
	v.follow(db)
	v.doctorFinds("problem copy: this server was restored as a copy")
	v.insert(5)
	db.SQL("ALTER SYSTEM SET work_mem = '5MB'") // This rewrites the file.
	v.backup()
	db.Kill()
	db, _ = v.unpack("--copy")
	v.says(v.recovers(db, "1 2 5").SQL(quietSettings), "off 0 0 ")
	v.activate(db)
	v.says(db.SQL(quietSettings), "always 8 3 btrlog")
	v.follow(db)
	db.Await(vaultRows, "1 2 4 5")
	findings, err := Doctor(v.ctx, v.client, Source{DSN: db.DSN(), Log: vaultLog})
	v.check(err)
	if strings.Contains(findingsText(findings), "copy") {
		t.Errorf("after the activation, the doctor says:\n%s", findingsText(findings))
	}
}

func TestReceiversRefuseACopyThatHasEveryCommit(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	end := v.insert(1)
	v.db.Kill()
	v.unfollow()
	asked, _ := v.unpack("--copy")
	v.recovers(asked, "1").SQL("INSERT INTO t VALUES (99)")
	v.says(v.exits(5, "/", "pg", "run", asked.DSN(), "--accept-timeline=any"), "restored as a copy")
	db, _ := v.unpack("--to", end.String())
	v.says(v.exits(5, "/", "pg", "run", v.recovers(db, "1").DSN()), "restored as a copy")

	// Once the log has followed it, its successor needs no consent.
	v.follow(db)
	v.backup()
	v.insert(2)
	db.Kill()
	v.unfollow()
	next, output := v.unpack()
	v.says(output, "was still a copy")
	v.recovers(next, "1 2")
	v.terminal(next).run(fmt.Sprintf("btrlog pg run '%s'\n", next.DSN()))
}

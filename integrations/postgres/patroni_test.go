package postgres

import (
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/own"
)

// asPatroni restarts a server with the settings that Patroni puts on its command line.
func asPatroni(t *testing.T, db *pgtest.DB, scope string) {
	t.Helper()
	db.Stop()
	db.Args = []string{"--cluster_name=" + scope, "--wal_log_hints=on", "--max_wal_senders=10"}
	db.Start()
}

func TestAMemberOfAnotherScopeLeavesALivingPrimaryAlone(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	asPatroni(t, b.db, "rebuilt")
	old := b.candidate(b.db.Port)
	asPatroni(t, old, "orders")
	b.receive(b.db.Port)
	b.commit(b.db)
	b.refusesPromotion(old, ErrWrongServer, `scope "rebuilt", and is alive`)
	b.commit(b.db)

	b.db.Kill()
	b.mustPromote(old)
}

func TestScopesStopNoOtherPromotion(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		scope  string
		accept bool
	}{"the same": {scope: "orders"}, "an unknown one": {}, "an accepted one": {scope: "other", accept: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newTestbed(t)
			asPatroni(t, b.db, "orders")
			standby := b.candidate(b.db.Port)
			if c.scope != "" {
				asPatroni(t, standby, c.scope)
			}
			b.receive(b.db.Port)
			b.commit(b.db)
			b.equal("the log's scope", b.snapshot().end.Scope, "orders")
			b.mustPromote(standby, func(config *PromoteConfig) { config.AcceptOtherScope = c.accept })
		})
	}
}

func TestHooksMustNameTheLog(t *testing.T) {
	file, err := os.ReadFile("../../deploy/patroni/patroni.yml")
	pgtest.Check(t, err)
	shipped := string(file)
	half := strings.Replace(shipped, "wal-get %f", "wal-get --log=postgres-18 %f", 1)
	all := strings.NewReplacer("pg restore", "pg restore --log postgres-18",
		"btrlog.pgpass'", "btrlog.pgpass'\n    --log 'postgres-18'").Replace(half)
	for name, c := range map[string]struct {
		text, log string
		problems  int
	}{
		"as shipped":            {text: shipped, log: "postgres"},
		"after an upgrade":      {text: shipped, log: "postgres-18", problems: 4},
		"with one hook changed": {text: half, log: "postgres-18", problems: 3},
		"with all changed":      {text: all, log: "postgres-18"},
		"without pre_promote": {
			text: strings.ReplaceAll(shipped, "btrlog pg promote", "# btrlog pg promote"),
			log:  "postgres", problems: 1,
		},
	} {
		if got := CheckHooks("patroni.yml", c.text, c.log); len(got) != c.problems {
			t.Errorf("%s: want %d problems, got %v", name, c.problems, got)
		}
	}
}

func TestDoctorWarnsOfLogicalSlots(t *testing.T) {
	s := newSite(t, "wal_level = logical")
	s.db.SQL("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
	s.init()
	says := func(want string) {
		t.Helper()
		findings, err := Doctor(pgtest.Context(t), s.client, s.source)
		pgtest.Check(t, err)
		text := findingsText(findings)
		if strings.Contains(text, `"feed"`) != (want != "") || !strings.Contains(text, want) {
			t.Fatalf("want %q about the slot, got\n%s", want, text)
		}
	}
	says("")
	asPatroni(t, s.db, "orders")
	says("rows that never commit")
	s.db.Stop()
	s.db.Args = nil
	pgtest.Check(t, s.db.WriteFile("standby.signal", ""))
	s.db.Start()
	says("as on a former primary")
}

func TestACopyOfTheLogHasItsBackups(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.insert(1)
	v.backup()
	v.insert(2)
	name := v.snapshot().info.Name
	options := own.CopyOptions{Formats: []own.Format{Format()}}
	copied, err := own.Copy(v.ctx, v.client, name, v.client, "copy", options)
	v.check(err)
	v.db.Kill()
	_, err = own.DeleteLog(v.ctx, v.client, v.snapshot().info, btrlog.Terms{})
	v.check(err)
	if left := v.keys(copied.Info.ID.String() + "/backups"); len(left) > 0 {
		t.Errorf("the deleted log has left %v", left)
	}
	v.restores("1 2", "--log", "copy")

	v.exits(0, "", "archive", "verify", "--deep", "copy")
	store, _ := v.client.ObjectStore()
	v.check(store.Delete(v.ctx, v.keys("base.tar")[0]))
	v.says(v.exits(1, "", "archive", "verify", "copy"), "base.tar")
}

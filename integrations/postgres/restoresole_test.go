package postgres

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func TestRestoreRefusesBesideALivePrimary(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.archived(v.insert(1))
	dir := pgtest.TempDir(t)
	for _, flag := range []string{"--to=latest", "--timeline=1", "--archive-only"} {
		v.says(v.exits(1, "/", "pg", "restore", dir, "--no-start", flag), "still streaming")
	}
	s := v.snapshot()
	plan, err := s.PlanRestore(v.ctx, Target{})
	v.check(err)
	_, err = s.Restore(v.ctx, plan, RestoreConfig{Dir: dir, Command: []string{"false"}})
	v.fails(err, ErrPrimaryAlive)
	v.check(CheckEmpty(dir))
	v.insert(2)

	// The receiver keeps running, as in the guide's drill.
	v.db.Kill()
	db, _, err := v.launch()
	v.check(err)
	v.hasRows(db, "1 2")
}

func TestRestoredServerStopsIfTheOldPrimaryHasComeBack(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.insert(1)
	v.db.Kill()
	db, _ := v.unpack()
	v.db.Start()
	v.insert(2)
	v.aborts(db)
	v.says(db.Log(), "still streaming")
	v.insert(3)
	v.db.Kill()
	v.recovers(db, "1 2 3")
}

func TestRestoredServerStopsIfAnotherHasReplacedThePrimary(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.db.Kill()
	late, _ := v.unpack()
	first, _ := v.unpack()
	v.follow(v.recovers(first, ""))
	v.insert(1)
	v.db.Kill()
	v.aborts(late)
	v.says(late.Log(), "gone on to timeline 2")
}

// The shell dies before it has set its trap, and no command watches the recovery.
func TestRestoredServerStopsIfItsRecoveryEndsEarly(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.write(2)
	last := v.snapshot().Identity().SegmentName(1, v.insert(1)-1)
	v.db.Kill()
	db, _ := v.unpack()
	conf := v.read(db.Dir, autoConf)
	v.check(db.WriteFile(autoConf,
		strings.Replace(conf, armGuard, fmt.Sprintf("test %%f = %s && exit 2; %s", last, armGuard), 1)))
	v.aborts(db)
	v.says(db.Log(), "before the log's end")
	v.check(db.WriteFile(autoConf, conf))
	v.recovers(db, "1")
}

func TestRestoredServerSealsTheOldPrimaryOut(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.insert(1)
	v.unfollow()
	v.db.Kill()
	v.restores("1", "--copy")
	v.restores("", "--to", "immediate")
	first, _ := v.unpack()
	if seal, sealed := v.snapshot().Seal(); sealed {
		t.Fatalf("before any replacement has opened, %v", seal)
	}

	// The second replacement shuts the first one out too.
	v.recovers(first, "1")
	second, _ := v.unpack()
	v.recovers(second, "1")
	v.db.Start()
	b := &testbed{T: t, client: v.client, db: v.db}
	for db, phrase := range map[*pgtest.DB]string{v.db: "was sealed", first: "starts timeline 3"} {
		b.run(v.client, ReceiverConfig{DSN: db.DSN(), Log: vaultLog}).awaitFailure(0, ErrDiverged, phrase)
	}
	v.follow(second)
	v.insert(2)
	v.restores("1 2")
}

package postgres

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

func isBackupPart(_, key string) bool { return strings.Contains(key, baseStream) }

func (v *vault) hasBackups(want int) []Backup {
	v.t.Helper()
	backups, err := v.snapshot().Backups(v.ctx)
	if v.check(err); len(backups) != want {
		v.t.Fatalf("the backups are %v, want %d", backups, want)
	}
	return backups
}

func (v *vault) prune(r Retention, after time.Duration) {
	v.t.Helper()
	if r != (Retention{}) { // a new backup displaces others only when its WAL is archived
		backups, err := v.snapshot().Backups(v.ctx)
		v.check(err)
		v.write(2)
		v.check(AwaitArchived(v.ctx, v.client, vaultLog, backups[len(backups)-1]))
	}
	_, err := pruneAt(v.ctx, v.client, vaultLog, r, time.Now().Add(after))
	v.check(err)
}

func TestBackupWithTablespacePassesPgVerifybackup(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	from, to := pgtest.TempDir(t), pgtest.TempDir(t)
	v.db.SQL("CREATE TABLESPACE far LOCATION '"+from+"'", "ALTER TABLE t SET TABLESPACE far")
	v.check(v.db.WriteFile("ballast", strings.Repeat("several parts", 2*partBytes/13)))
	v.insert(1)
	v.exits(0, "/", "pg", "backup", "--fast", v.db.DSN())
	v.insert(2)
	v.says(v.exits(0, "/", "pg", "backup", "--list"), v.hasBackups(1)[0].ID)

	dir := pgtest.TempDir(t)
	v.says(v.exits(1, "/", "pg", "restore", dir, "--no-start"), "--tablespace "+from+"=")
	v.says(v.exits(1, "/", "pg", "restore", dir, "--no-start",
		"--tablespace", from+"="+to, "--tablespace=/typo=/x"), "/typo")
	v.hasRows(v.db, "1 2")

	db, _ := v.unpack("--tablespace", from+"="+to)
	b, id := v.hasBackups(1)[0], v.snapshot().Identity()
	for at := id.SegmentStart(b.Start); at < b.End; at += 1 << 20 {
		v.exits(0, dir, "pg", "wal-get", id.SegmentName(1, at), id.SegmentName(1, at))
	}
	v.tool("pg_verifybackup", "-w", dir, db.Dir)
	v.says(v.recovers(db, "1 2").SQL("SELECT pg_tablespace_location(oid) FROM pg_tablespace"), to)

	v.check(errors.Join(v.db.Close(), os.RemoveAll(from)))
	v.restores("1 2")
}

func TestGarbageCollectionTakesABackupOnlyWithItsLog(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.unfollow()
	before := v.keys(fmt.Sprintf("%s/pg/%v/", vaultRoot, v.snapshot().info.ID))
	v.exits(0, "/", "archive", "verify", "--deep")
	v.exits(0, "/", "archive", "gc", "--yes")
	v.says(v.keys("/pg/"), fmt.Sprint(before))
	v.check(v.client.Delete(v.ctx, vaultLog))
	v.exits(0, "/", "archive", "gc", "--yes")
	if left := v.keys("/pg/"); len(left) > 0 {
		t.Fatalf("the deleted log has left %v", left)
	}
	_, err := v.client.Create(v.ctx, vaultLog, btrlog.LogOptions{Positions: true})
	v.check(err)
	v.says(v.exits(1, "/", "pg", "restore", pgtest.TempDir(t)), "has no backup")
}

func TestBackupThatFailsLeavesNothing(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	fails := func(config BackupConfig, want error, message string) {
		t.Helper()
		_, err := TakeBackup(v.ctx, v.client, config)
		v.fails(err, want)
		v.says(err, message)
		if v.hasBackups(0); len(v.keys("/pg/")) != 1 {
			t.Fatalf("the store has %v", v.keys("/pg/"))
		}
	}
	config := v.backupConfig()
	config.DSN = v.db.Clone().Start().DSN()
	v.write(4)
	fails(config, ErrDiverged, "different WAL")

	store := faulty.New(v.Store, faulty.Config{})
	v.client = v.Client(func(c *btrlog.Config) { c.Root, c.Store = vaultRoot, store })
	store.Add(faulty.Rule{Ops: faulty.PutAlways, Fault: faulty.Denied, Skip: 1})
	config = v.backupConfig()
	config.Patience = time.Second
	fails(config, objstore.ErrDenied, "")
	store.Heal()

	config = v.backupConfig()
	config.Patience, config.Progress = time.Second, func(_, _ int64) { v.unfollow() }
	v.check(v.db.WriteFile("ballast", strings.Repeat("x", 3*partBytes))) // more than the sockets hold
	fails(config, ErrGap, "btrlog pg run")
	v.unfollow()
	config.Progress = func(_, _ int64) { t.Fatal("the copy began without a receiver") }
	fails(config, ErrGap, "btrlog pg run")
}

func TestBackupSurvivesLostReplies(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	store := faulty.New(v.Store, faulty.Config{})
	v.client = v.Client(func(c *btrlog.Config) { c.Root, c.Store = vaultRoot, store })
	store.Add(faulty.Rule{Ops: faulty.PutIfAbsent, Fault: faulty.HiddenRetry, Count: 1})
	store.Add(faulty.Rule{Ops: faulty.PutAlways, Fault: faulty.LostRequest, Count: 2})
	store.Add(faulty.Rule{Ops: faulty.PutIfMatch, Fault: faulty.LostReply, Skip: 1, Count: 1})
	v.insert(1)
	v.backup()
	v.hasBackups(1)
	v.restores("1")
}

func TestRetentionTrimsOnlyBelowTheOldestKeptBackup(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	first := v.backup()
	v.insert(1)
	v.follow(v.db) // A new stream writes a catalog, and a trim ends at one.
	second := v.backup()
	if v.prune(Retention{}, 0); v.snapshot().info.TrimBefore != 1 {
		t.Fatal("the log was trimmed without a retention")
	}
	v.fork(v.db.Standby())
	v.insert(2)

	await, release := v.stall(func(op, key string) bool { return op == "delete" && strings.Contains(key, first.ID) })
	p, err := pgserver.Spawn(v.Command("pg", "backup", "--fast", "--keep=2", v.db.DSN()))
	v.check(err)
	await()
	if v.hasBackups(2); v.snapshot().info.TrimBefore != 1 {
		t.Fatal("the log was trimmed before the parts were deleted")
	}
	release()
	v.check(p.Wait())

	s := v.snapshot()
	stored, missing, err := s.Coverage(v.ctx, 2)
	if v.check(err); stored[0].Start < first.End || len(missing) > 0 || len(v.keys(first.ID)) > 0 {
		t.Fatalf("stored %v, missing %v, objects %v", stored, missing, v.keys(first.ID))
	}
	v.says(v.exits(255, pgtest.TempDir(t), "pg", "wal-get", s.Identity().SegmentName(1, first.Start), "out"), "trimmed")
	v.restores("1 2", "--backup", second.ID)
	v.restores("1 99", "--timeline=1")
}

func TestRetentionTrimsUpToAHold(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.insert(1)
	v.follow(v.db)
	v.insert(2)
	s := v.snapshot()
	v.follow(v.db)
	v.backup()
	for _, from := range []btrlog.LSN{1, s.end.catalogAt + 1} {
		v.check(v.client.SetHold(v.ctx, s.info.Name, btrlog.Hold{Name: "export", From: from}))
		if v.prune(Retention{Keep: 1}, 0); v.snapshot().info.TrimBefore != max(from-1, 1) {
			t.Fatalf("with a hold at %d, the log begins at %d", from, v.snapshot().info.TrimBefore)
		}
	}
	v.restores("1 2")
}

func TestRetentionSparesABackupInProgress(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	await, release := v.stall(isBackupPart)
	slow, err := pgserver.Spawn(v.Command("pg", "backup", "--fast", v.db.DSN()))
	v.check(err)
	await()
	v.write(catalogEveryBytes>>20 + 1)
	v.insert(1)
	v.backup()
	v.prune(Retention{Keep: 1}, 0)
	release()
	v.check(slow.Wait())
	v.restores("1", "--backup", v.hasBackups(2)[1].ID)
}

func TestRetentionCollectsKilledAndStalledBackups(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	for _, killed := range []bool{true, false} {
		await, release := v.stall(func(_, key string) bool { return strings.HasSuffix(key, contentsKey) })
		p, err := pgserver.Spawn(v.Command("pg", "backup", "--fast", v.db.DSN()))
		v.check(err)
		if await(); killed {
			v.check(p.Kill())
		}
		v.prune(Retention{}, 0)
		v.says(v.keys("/pg/"), baseStream)
		v.prune(Retention{}, 2*leaseFor)
		if release(); p.Wait() == nil {
			t.Fatal("a backup completed without its parts")
		}
	}
	v.prune(Retention{}, 4*leaseFor)
	index, err := v.snapshot().backupStore(0).readIndex(v.ctx)
	if v.check(err); len(index.Backups)+len(index.Running)+len(index.Garbage) > 0 || len(v.keys("/pg/")) != 1 {
		t.Fatalf("the index is %+v, and the store has %v", index, v.keys("/pg/"))
	}
}

func TestRetentionRules(t *testing.T) {
	now := time.Now()
	for _, c := range []struct {
		// One backup for each hour until now: complete, before a gap, or on an abandoned branch.
		backups string
		rule    Retention
		expired int
	}{
		{"cccc", Retention{}, 0},
		{"cccc", Retention{Keep: 1}, 3},
		{"cccc", Retention{Keep: 5}, 0},
		{"cccc", Retention{KeepFor: 90 * time.Minute}, 1},
		{"cccc", Retention{Keep: 3, KeepFor: time.Minute}, 1},
		{"ccaa", Retention{Keep: 1}, 1},
		{"acac", Retention{Keep: 2}, 1},
		{"gggc", Retention{Keep: 2}, 2},
		{"gggg", Retention{Keep: 1}, 0},
	} {
		var windows []RestoreWindow
		for i, kind := range c.backups {
			windows = append(windows, RestoreWindow{Backup: Backup{Finished: now.Add(time.Duration(i-3) * time.Hour)},
				To: map[rune]LSN{'g': 1, 'c': 2}[kind], Complete: kind == 'c'})
		}
		got, _ := c.rule.expired(windows, now, func(Backup) bool { return true })
		if len(got) != c.expired || len(got) > 0 && got[0] != windows[c.expired-1].Backup {
			t.Errorf("%+v: expired %v", c, got)
		}
	}
}

// Later releases must still read these objects. Change them only with a new format version.
func TestBackupFormatIsStable(t *testing.T) {
	when := time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	b := Backup{ID: "a", Timeline: 2, Start: 0x700028, End: 0x700100, Finished: when, Bytes: 9}
	const descriptor = `{"id":"a","timeline":2,"start":"0/700028","end":"0/700100",` +
		`"finished":"2030-01-31T12:00:00Z","bytes":9}`
	const index = `{"version":1,"nonce":"n","backups":[` + descriptor + `],` +
		`"running":{"b":{"position":5,"renewed":"2030-01-31T12:00:00Z"}},"garbage":{"c":"2030-01-31T12:00:00Z"}}`
	const contents = `{"backup":` + descriptor + `,"settings":{"port":"5432"},` +
		`"streams":[{"name":"7.tar","location":"/far","parts":["ab"]}]}`
	for text, value := range map[string]any{
		index: backupIndex{backupVersion, "n", []Backup{b},
			map[string]backupLease{"b": {Position: 5, Renewed: when}}, map[string]time.Time{"c": when}},
		contents: backupContents{Backup: b, Settings: map[string]string{"port": "5432"},
			Streams: []backupStream{{"7.tar", "/far", []string{"ab"}}}},
	} {
		want := fmt.Sprintf(`{"sha256":"%x","value":%s}`, sha256.Sum256([]byte(text)), text)
		if got, err := seal(value); string(got) != want {
			t.Errorf("got %s, %v\nwant %s", got, err, want)
		}
	}
	if key := partKey("a", baseStream, 3); key != "a/base.tar.00000003" {
		t.Errorf("a part has the key %s", key)
	}
}

package postgres

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func (v *vault) backupWith(change func(*BackupConfig)) (Backup, error) {
	config := v.backupConfig()
	change(&config)
	return TakeBackup(v.ctx, v.client, config)
}

func (v *vault) mustBackUp(change func(*BackupConfig)) Backup {
	v.t.Helper()
	b, err := v.backupWith(change)
	v.check(err)
	return b
}

func (v *vault) index() backupIndex {
	v.t.Helper()
	x, err := v.snapshot().backupStore(0).readIndex(v.ctx)
	v.check(err)
	return x
}

// fill creates a table of about 2.5 MB.
func (v *vault) fill(table, options string) {
	v.t.Helper()
	v.db.SQL(fmt.Sprintf("CREATE TABLE %s %s AS SELECT n, md5(n::text) || repeat('%[1]s', 50 / length('%[1]s')) AS s "+
		"FROM generate_series(1, 20000) n", table, options), "VACUUM (FREEZE) "+table)
}

// overwrite changes bytes in the file of a relation.
func (v *vault) overwrite(relation string, offset int64, data string) {
	v.t.Helper()
	path := filepath.Join(v.db.Dir, v.db.SQL("SELECT pg_relation_filepath('"+relation+"')"))
	v.db.Stop()
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	v.check(err)
	_, err = f.WriteAt([]byte(data), offset)
	v.check(errors.Join(err, f.Close()))
	v.db.Start()
}

func TestCompressedBackupResumesAndLeavesOldReadersAnIndexTheyKnow(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	for _, table := range []string{"a", "b", "c", "d"} {
		v.fill(table, "")
	}
	var puts, limit atomic.Int64
	limit.Store(9)
	v.Store.Fail(func(op, key string) bool {
		return op == "put" && strings.Contains(key, "/pg/") && !strings.HasSuffix(key, ".json") &&
			puts.Add(1) > limit.Load()
	})
	resumable := func(c *BackupConfig) {
		c.Compress = true
		c.Resume = true
		c.Jobs = 1
	}
	_, err := v.backupWith(func(c *BackupConfig) {
		resumable(c)
		c.Patience = time.Millisecond
	})
	v.fails(err, btrlog.ErrUnavailable)
	v.hasBackups(0)

	v.insert(1)
	puts.Store(0)
	limit.Store(1 << 30)
	b := v.mustBackUp(resumable)
	contents, err := v.snapshot().backupStore(0).readContents(v.ctx, b)
	v.check(err)
	var parts []string
	for _, stream := range contents.Streams {
		parts = append(parts, stream.Parts...)
	}
	slices.Sort(parts)
	parts = slices.Compact(parts)
	if b.Home == b.ID || int(puts.Load()) > len(parts)-3 || b.StoredBytes > b.Bytes/3 {
		t.Errorf("%+v needed %d uploads for its %d parts", b, puts.Load(), len(parts))
	}
	if keys := v.keys(b.Home); len(keys) != len(parts)+2 || len(v.index().Running) > 0 {
		t.Errorf("%d objects remain for %d parts, and the leases %v", len(keys), len(parts), v.index().Running)
	}
	db, _ := v.unpack()
	v.tool("pg_verifybackup", "--no-parse-wal", db.Dir)
	v.recovers(db, "1")

	if v.index().Version != homeVersion {
		t.Error("an older release could delete what this backup needs")
	}
	v.backup()
	v.prune(Retention{Keep: 1}, 0)
	if x := v.index(); x.Version != backupVersion || len(v.keys(b.Home)) > 0 {
		t.Errorf("after the last such backup, the index has version %d, and %q remain", x.Version, v.keys(b.Home))
	}
}

func TestKilledBackupIsResumedAndCannotReturn(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	await, release := v.stall(func(op, key string) bool { return op == "put" && strings.HasSuffix(key, saltKey) })
	resumable := func(c *BackupConfig) { c.Resume = true }
	frozen := make(chan error, 1)
	go func() {
		_, err := v.backupWith(resumable)
		frozen <- err
	}()
	await()
	var home string
	v.check(v.snapshot().backupStore(0).update(v.ctx, func(x *backupIndex) error {
		for id, lease := range x.Running {
			home = lease.Home
			lease.Stopped = true
			x.Running[id] = lease
		}
		return nil
	}))
	v.insert(1)
	if b := v.mustBackUp(resumable); b.Home != home {
		t.Errorf("%+v did not resume %s", b, home)
	}
	release()
	v.says(<-frozen, "discarded")
	v.hasBackups(1)
	v.restores("1")
}

// A backup learns that it was discarded when it renews its lease. That cancels the request that it
// is retrying, and the store must not get the blame.
func TestBackupThatIsDiscardedDuringARequestSaysSo(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	var refused atomic.Bool
	v.Store.Fail(func(op, key string) bool {
		if op != "put" || !strings.HasSuffix(key, saltKey) {
			return false
		}
		refused.Store(true)
		return true
	})
	waiting := make(chan error, 1)
	go func() {
		_, err := v.backupWith(func(c *BackupConfig) { c.Resume = true })
		waiting <- err
	}()
	pgtest.Eventually(t, "the backup's first upload", refused.Load)
	v.check(v.snapshot().backupStore(0).update(v.ctx, func(x *backupIndex) error {
		clear(x.Running)
		return nil
	}))
	v.says(<-waiting, "discarded")
	v.hasBackups(0)
}

func TestBackupOfAStandbyKeepsItsOlderWAL(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	standby := v.db.Standby()
	_, err := v.backupWith(func(c *BackupConfig) { c.Standby = true })
	v.says(err, "not a standby")
	v.write(3)
	v.insert(1)
	standby.CatchUp(v.db)
	b := v.mustBackUp(func(c *BackupConfig) {
		c.Standby = true
		c.DSN = pgtest.DSN(v.db.Port, standby.Port)
	})
	if !b.Standby || b.End-b.Start < 3<<20 {
		t.Fatalf("%+v does not begin at an old restartpoint", b)
	}
	v.write(17)
	v.insert(2)
	v.prune(Retention{Keep: 1}, 0)
	v.restores("1 2")
	v.restores("1", "--to", "immediate")
	v.restores("1 2", "--to", "latest")
}

func TestIncrementalBackupsRestoreAndKeepTheirAncestors(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	incremental := func(c *BackupConfig) {
		c.Incremental = true
		c.Compress = true
	}
	if v.snapshot().Identity().Major < minIncrementalMajor {
		_, err := v.backupWith(incremental)
		v.fails(err, ErrWrongServer)
		return
	}
	space := pgtest.TempDir(t)
	v.db.SQL("CREATE TABLESPACE far LOCATION '" + space + "'")
	for table, options := range map[string]string{"changed": "", "cut": "", "dropped": "",
		"distant": "TABLESPACE far"} {
		v.fill(table, options)
	}
	v.backup()
	_, err := v.backupWith(incremental)
	v.says(err, "summarize_wal = on")
	v.db.Set("summarize_wal", "on")
	full := v.backup()

	dropped := v.db.SQL("SELECT pg_relation_filepath('dropped')")
	v.db.SQL("UPDATE changed SET s = 'x' WHERE n % 5000 = 0", "DELETE FROM cut WHERE n > 9000", "VACUUM cut",
		"DROP TABLE dropped", "CHECKPOINT")
	v.insert(1)
	first := v.mustBackUp(incremental)
	v.db.SQL("INSERT INTO cut SELECT generate_series(1, 3000), 'y'", "UPDATE distant SET s = 'z' WHERE n = 7")
	v.fill("added", "")
	v.insert(2)
	second := v.mustBackUp(incremental)
	if first.Parent != full.ID || second.Parent != first.ID || first.Bytes > full.Bytes/2 {
		t.Fatalf("the backups are %+v, %+v and %+v", full, first, second)
	}
	v.prune(Retention{Keep: 1}, 0)
	v.hasBackups(3)

	var sums []string
	for _, table := range []string{"changed", "cut", "distant", "added"} {
		sums = append(sums, "(SELECT md5(string_agg(ctid || s, '' ORDER BY ctid)) FROM "+table+")",
			"pg_relation_size('"+table+"')")
	}
	query := "SELECT " + strings.Join(sums, ", ")
	db, _ := v.unpack("--to", "immediate", "--tablespace", space+"="+pgtest.TempDir(t))
	got, want := v.recovers(db, "1 2").SQL(query), v.db.SQL(query)
	if got != want || pathExists(filepath.Join(db.Dir, dropped)) {
		t.Errorf("the restored tables are %s, want %s, and without %s", got, want, dropped)
	}
	v.exits(0, "/", "pg", "verify", "--scratch", pgtest.TempDir(t))
	v.backup()
	v.prune(Retention{Keep: 1}, 0)
	v.hasBackups(1)
}

func TestRetentionKeepsTheAncestorsOfKeptAndRunningBackups(t *testing.T) {
	x := newBackupIndex()
	now := time.Now()
	x.Backups = []Backup{{ID: "a"}, {ID: "b", Parent: "a"}, {ID: "c"}, {ID: "d", Parent: "c", Home: "h"}, {ID: "e"},
		{ID: "f", Parent: "b"}}
	x.Running["g"] = backupLease{Renewed: now, Parent: "e"}
	x.discard(nil, slices.Clone(x.Backups[:5]), now)
	var kept string
	for _, b := range x.Backups {
		kept += b.ID
	}
	if kept != "abef" || len(x.Garbage) != 2 || x.Garbage["c"].IsZero() || x.Garbage["h"].IsZero() {
		t.Errorf("%s are kept, and the garbage is %v", kept, x.Garbage)
	}
}

func TestBackupWithBadPagesDisplacesNoGoodOne(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.fill("a", "")
	v.db.Stop()
	if !strings.Contains(strings.Join(strings.Fields(v.tool("pg_controldata", v.db.Dir)), " "), "checksum version: 1") {
		v.tool("pg_checksums", "--enable", "--no-sync", v.db.Dir)
	}
	v.db.Start()
	good := v.backup()
	v.overwrite("a", 3*8192+5000, "rot")
	v.insert(1)
	_, err := TakeBackup(v.ctx, v.client, v.backupConfig())
	v.says(err, "--allow-bad-pages")
	v.says(v.exits(0, "/", "pg", "backup", "--fast", "--allow-bad-pages", "--keep=1", v.db.DSN()), "DAMAGED")
	bad := v.hasBackups(2)[1]
	v.says(v.exits(0, "/", "pg", "backup", "--list"), "DAMAGED")
	v.says(v.restores("1"), good.ID)
	v.says(v.restores("1", "--backup", bad.ID), "wrong checksums")
}

func TestTrimStopsAtItsLimitAndAtBackups(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	start := func() LSN {
		stored, _, err := v.snapshot().Coverage(v.ctx, 1)
		v.check(err)
		return stored[0].Start
	}
	restart := func() LSN { // Each start of a stream writes a catalog, to which a trim can go.
		v.write(2)
		v.follow(v.db)
		v.write(2)
		lsn := v.insert(0)
		v.archived(lsn) // or a trim would wait for the flush age
		return lsn
	}
	first := start()
	lsn := restart()
	v.says(v.exits(1, "/", "pg", "trim", "--before", "FF/0"), "ends at")
	v.exits(2, "/", "pg", "trim")
	v.exits(0, "/", "pg", "trim", "--older-than", "1h")
	if start() != first {
		t.Fatal("WAL younger than an hour is gone")
	}
	v.exits(0, "/", "pg", "trim", "--before", lsn.String())
	if got := start(); got <= first || got > lsn&^(1<<20-1) {
		t.Fatalf("after a trim before %v, the log starts at %v instead of %v", lsn, got, first)
	}
	restart()
	b := v.backup()
	restart()
	v.says(v.exits(0, "/", "pg", "trim", "--older-than", "1us"), "A backup needs it")
	if got := start(); got <= lsn || got > b.Start {
		t.Fatalf("the log starts at %v, the first limit was %v, and the backup starts at %v", got, lsn, b.Start)
	}
	v.restores("0 0 0")
}

func TestSealsAndBackupsOfVersion2AreStable(t *testing.T) {
	when := time.Date(2030, 1, 31, 12, 0, 0, 0, time.UTC)
	c := catalog{Identity: Identity{7, 17, 1 << 20, 8 << 10}, Seal: Seal{1, 0x28, "db2:5432", 3, when}}
	const record = "PG\x01S" + `{"identity":{"system_id":"7","major":17,"segment_bytes":1048576,"page_bytes":8192},` +
		`"seal":{"timeline":1,"end":"0/28","candidate":"db2:5432","next":3,"time":"2030-01-31T12:00:00Z"}}`
	if got, err := c.encode(); string(got) != record {
		t.Errorf("got %q, %v\nwant %q", got, err, record)
	}
	contents := backupContents{Salt: "s", Compression: zstdName, BlockBytes: 8192, DataDir: "/d",
		Backup: Backup{ID: "b", Finished: when, Home: "h", StoredBytes: 1, Parent: "a", Standby: true, Damaged: true}}
	lease := backupLease{Renewed: when, Home: "h", Parent: "a", Resumable: true, Stopped: true}
	const want = `[{"backup":{"id":"b","timeline":0,"start":"0/0","end":"0/0","finished":"2030-01-31T12:00:00Z",` +
		`"bytes":0,"home":"h","stored_bytes":1,"parent":"a","standby":true,"damaged":true},"settings":null,` +
		`"streams":null,"data_directory":"/d","salt":"s","compression":"zstd","block_bytes":8192},` +
		`{"position":0,"renewed":"2030-01-31T12:00:00Z","home":"h","parent":"a","resumable":true,"stopped":true}]`
	if got, err := json.Marshal([]any{contents, lease}); string(got) != want {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
	part := contents.key(baseStream, 3, "ab")
	key := contents.Backup.contentsKey()
	if key != "h/b.json" ||
		part != fmt.Sprintf("h/%x", sha256.Sum256([]byte("szstdab"))) {
		t.Errorf("a part has the key %s, and the contents have %s", part, key)
	}
}

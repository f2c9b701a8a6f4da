package postgres

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// Before version 17, these tests take full backups in place of incremental ones, and compare all
// the same. ".ci/checks run long-chains" runs them on the versions that have chains.

func newChainVault(t *testing.T, settings ...string) *vault {
	// With few buffers, the server would not extend tables in bulk.
	v := newVault(t, pgtest.Options{Settings: append(settings, "shared_buffers = 64MB")})
	if v.hasChains() {
		v.db.Set("summarize_wal", "on")
	}
	v.db.SQL("CHECKPOINT") // The summaries begin here at the latest.
	return v
}

func (v *vault) hasChains() bool { return v.snapshot().Identity().Major >= minIncrementalMajor }

// extendChain takes an incremental backup, and checks on which one it builds.
func (v *vault) extendChain(parent Backup) Backup {
	v.t.Helper()
	b := v.mustBackUp(func(c *BackupConfig) { c.Incremental = v.hasChains() })
	if v.hasChains() && b.Parent != parent.ID {
		v.t.Fatalf("the new backup builds on %q, want %q", b.Parent, parent.ID)
	}
	return b
}

// extendAsBefore takes the incremental backup that release 0.4.0 would, which trusts the server.
func (v *vault) extendAsBefore(parent Backup) Backup {
	v.t.Helper()
	if !v.hasChains() {
		return v.backup()
	}
	j, err := planBackup(v.ctx, v.client, v.backupConfig())
	v.check(err)
	defer j.conn.close()
	j.Home = j.ID
	j.Parent = parent.ID
	j.contents.PageChecksums = false
	v.check(j.takeLease(v.ctx))

	contents, err := j.store.readContents(v.ctx, parent)
	v.check(err)
	var manifest bytes.Buffer
	v.check(j.store.download(v.ctx, contents, contents.Streams[len(contents.Streams)-1], 1, &manifest))
	_, err = j.conn.CopyFrom(v.ctx, &manifest, "UPLOAD_MANIFEST")
	v.check(err)

	// Without ancestors and with nothing to read, the job leaves the manifest and the WAL alone.
	ancestors := j.contents.Ancestors
	j.contents.Ancestors = nil
	j.truncations.read = Span{Timeline: parent.Timeline, End: endless}
	v.check(j.run(v.ctx))
	v.rewriteContents(j.Backup, func(c *backupContents) { c.Ancestors = ancestors })
	return j.Backup
}

// rewriteContents changes what a backup says about itself.
func (v *vault) rewriteContents(b Backup, change func(*backupContents)) {
	v.t.Helper()
	store := v.snapshot().backupStore(0)
	contents, err := store.readContents(v.ctx, b)
	v.check(err)
	change(contents)
	v.check(store.putSealed(v.ctx, b.contentsKey(), contents))
}

// setChecksums restarts the primary with or without page checksums.
func (v *vault) setChecksums(on bool) {
	v.t.Helper()
	if (v.db.SQL("SHOW data_checksums") == "on") == on {
		return
	}
	v.db.Stop()
	v.tool("pg_checksums", map[bool]string{true: "--enable", false: "--disable"}[on], "--no-sync", v.db.Dir)
	v.db.Start().Await(receiversCaughtUp, "1")
}

func createIndexed(table string) string {
	return "CREATE TABLE " + table + " (id int PRIMARY KEY, s text DEFAULT repeat('c', 60))"
}

func insertRows(table string, from, to int) string {
	return fmt.Sprintf("INSERT INTO %s SELECT n, md5(n::text) FROM generate_series(%d, %d) n", table, from, to)
}

// copyRows makes the server extend the table by more pages than it fills.
func copyRows(table string, from, to int) string {
	return fmt.Sprintf("COPY %s (id) FROM PROGRAM 'seq %d %d'", table, from, to)
}

// scans returns what a table scan and an index-only scan find.
func (v *vault) scans(db *pgtest.DB, table string) string {
	v.t.Helper()
	const noBitmaps = "SET enable_bitmapscan = off"
	keys := "SELECT count(*), md5(string_agg(id::text, ' ' ORDER BY id)) FROM " + table
	rows := "SELECT count(*), md5(string_agg(concat(ctid, id, s), ' ' ORDER BY ctid)) FROM " + table
	v.says(db.SQL(noBitmaps, "SET enable_seqscan = off", "EXPLAIN "+keys), "Index Only Scan")
	return fmt.Sprintf("%s by its index, and %s in the table", db.SQL(noBitmaps, "SET enable_seqscan = off", keys),
		db.SQL(noBitmaps, "SET enable_indexscan = off", rows))
}

// restoresEqual compares a restore with the primary, and returns the command's output.
func (v *vault) restoresEqual(tables []string, flags ...string) string {
	v.t.Helper()
	db, output := v.unpack(flags...)
	db.Start().AwaitPrimary()
	for _, table := range tables {
		if got, want := v.scans(db, table), v.scans(v.db, table); got != want {
			v.t.Fatalf("the restored table %s has\n%s, but the original has\n%s", table, got, want)
		}
	}
	v.check(db.Close())
	return output
}

func TestChainBringsNoDeletedRowBackToIndexOnlyScans(t *testing.T) {
	v := newChainVault(t, "full_page_writes = off")
	v.setChecksums(true)
	v.db.SQL(createIndexed("a"), insertRows("a", 1, 20000), "VACUUM FREEZE a")
	v.db.SQL(createIndexed("late"), insertRows("late", 1, 2000), "VACUUM FREEZE late")
	full := v.backup()
	v.db.SQL("DELETE FROM a WHERE id % 1000 = 0")
	whole := v.extendChain(full)
	if output := v.restoresEqual([]string{"a"}); strings.Contains(output, "emptied") {
		t.Errorf("the restore says: %s", output)
	}

	v.db.SQL("DELETE FROM a WHERE id % 1000 = 500")
	v.extendAsBefore(whole)
	// Recovery must find this table's map, because the WAL has no image of it.
	v.db.SQL("CHECKPOINT", "DELETE FROM late WHERE id = 7")
	v.restoresEqual([]string{"a", "late"})
	v.verifies(0, "", "intact")
	v.extendChain(Backup{})
}

func TestChainBringsNoRowBackThatAVacuumHasCutOff(t *testing.T) {
	v := newChainVault(t)
	space := pgtest.TempDir(t)
	v.db.SQL("CREATE TABLESPACE far LOCATION '"+space+"'", createIndexed("a"), createIndexed("b")+" TABLESPACE far")
	tables := []string{"a", "b"}
	for _, table := range tables {
		v.db.SQL(insertRows(table, 1, 40000))
	}
	full := v.backup()
	for _, table := range tables {
		v.db.SQL("DELETE FROM "+table+" WHERE id > 20000", "VACUUM "+table, copyRows(table, 50001, 56000))
	}
	const unusedPages = "SELECT pg_relation_size('a') / 8192 - 1 > max((ctid::text::point)[0]) FROM a"
	if v.hasChains() && v.db.SQL(unusedPages) != "t" {
		t.Fatal("the table has no unused page")
	}
	cut := v.extendChain(full)
	v.restoresEqual(tables, "--tablespace", space+"="+pgtest.TempDir(t))

	v.cutAndRefill("a", 15000)
	cut = v.extendChain(cut)
	v.restoresEqual(tables, "--tablespace", space+"="+pgtest.TempDir(t))

	v.cutAndRefill("b", 10000)
	v.extendAsBefore(cut)
	output := v.restoresEqual(tables, "--tablespace", space+"="+pgtest.TempDir(t))
	if v.hasChains() {
		v.says(output, "Restoring backup "+cut.ID)
	}
}

// cutAndRefill keeps the given number of rows. It spreads the new ones over several summaries, so
// that the server is likely to merge some of them before that of the cut.
func (v *vault) cutAndRefill(table string, rows int) {
	v.db.SQL(fmt.Sprintf("DELETE FROM %s WHERE id > %d", table, rows), "VACUUM "+table)
	for i := range 6 {
		v.db.SQL("CHECKPOINT", insertRows(table, 60001+500*i, 60500+500*i))
	}
}

func TestChainStartsAgainAfterAVacuumAtTheLastMoment(t *testing.T) {
	v := newChainVault(t)
	v.db.SQL(createIndexed("a"), insertRows("a", 1, 20000))
	full := v.backup()

	// The parent's manifest is fetched after the WAL was read.
	var cut atomic.Bool
	v.Store.Fail(func(op, key string) bool {
		if op == "get" && strings.Contains(key, manifestStream) && !cut.Swap(true) {
			v.cutAndRefill("a", 10000)
		}
		return false
	})
	v.extendChain(full)
	if cut.Swap(true) != v.hasChains() {
		t.Fatal("the vacuum did not run during the backup")
	}
	v.hasBackups(2)
	v.restoresEqual([]string{"a"})
}

func TestChainEndsWhenChecksumsAreEnabled(t *testing.T) {
	v := newChainVault(t)
	v.setChecksums(false)
	v.db.SQL(createIndexed("a"), insertRows("a", 1, 5000))
	v.backup()
	v.setChecksums(true)
	summed := v.extendChain(Backup{})
	v.restoresEqual([]string{"a"})

	v.setChecksums(false)
	unsummed := v.extendChain(summed)
	v.db.SQL(insertRows("a", 5001, 6000))
	unsummed = v.extendChain(unsummed)

	// Release 0.4.0 went on with the chain.
	v.setChecksums(true)
	v.extendAsBefore(unsummed)
	output := v.restoresEqual([]string{"a"})
	if v.hasChains() {
		v.says(output, "computed them anew")
	}
}

func TestChainNeedsAWholeParentAndItsWAL(t *testing.T) {
	v := newChainVault(t)
	v.check(v.db.WriteFile(incrementalPrefix+"notes", "no part of a table"))
	full := v.backup()
	v.insert(1)
	child := v.extendChain(full)
	db, _ := v.unpack()
	v.says(v.read(db.Dir, incrementalPrefix+"notes"), "no part of a table")
	v.recovers(db, "1")

	v.check(v.Store.Delete(v.ctx, v.keys(partKey(full.ID, baseStream, 0))[0]))
	v.extendChain(Backup{})
	v.restores("1")

	// The server keeps the summaries of WAL that the log never gets.
	v.db.Set("wal_keep_size", "0")
	v.unfollow()
	v.db.Await("SELECT active FROM pg_replication_slots", "f")
	v.db.SQL("SELECT pg_drop_replication_slot('btrlog')")
	pgtest.Eventually(t, "the server to remove its WAL", func() bool {
		v.db.SQL("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()", "CHECKPOINT")
		s := v.snapshot()
		_, end := s.End()
		return !pathExists(filepath.Join(v.db.Dir, walDir, s.Identity().SegmentName(1, end)))
	})
	v.follow(v.db)
	v.insert(2)
	if b := v.extendChain(Backup{}); b.Start < child.End {
		t.Fatalf("%+v precedes %+v", b, child)
	}
	v.restores("1 2")
}

func TestChainWithAWrongLinkIsRefused(t *testing.T) {
	v := newChainVault(t)
	other := v.backup()
	full := v.backup()
	child := v.extendChain(full)

	dir := filepath.Join(pgtest.TempDir(t), "data")
	v.rewriteContents(child, func(c *backupContents) {
		c.Backup.Parent = full.ID
		c.Ancestors = []Backup{other}
	})
	v.says(v.exits(1, "/", "pg", "restore", dir, "--no-start"), "not among its ancestors")
	if pathExists(dir) {
		t.Error("the refused restore has created its directory")
	}

	v.rewriteContents(child, func(c *backupContents) { c.Backup.Parent = other.ID })
	v.says(v.exits(1, "/", "pg", "restore", dir, "--no-start", "--copy"), "before it starts at "+other.Start.String())
	v.check(CheckEmpty(dir))
}

// A real file of a second segment needs a table of more than 1 GB.
func TestChainKeepsEachFileWithinItsSegment(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	pgtest.Check(t, err)
	defer func() { pgtest.Check(t, root.Close()) }()
	content := bytes.Repeat([]byte("o"), 4*minBlockBytes)
	pgtest.Check(t, root.WriteFile("9", content, 0o600))
	patch, err := binary.Append(nil, binary.NativeEndian, []uint32{incrementalMagic, 0, 6})
	pgtest.Check(t, err)

	control := controlData{blockBytes: minBlockBytes, segmentBlocks: 4}
	pgtest.Check(t, patchIn(root, "9", control, bytes.NewReader(patch)))
	if got, err := root.ReadFile("9"); !bytes.Equal(got, content) {
		t.Errorf("the file has %d bytes, want %d: %v", len(got), len(content), err)
	}

	w := truncationWatch{cuts: truncations{"7/5/9": 6}, segmentBlocks: 4}
	for name, want := range map[string]bool{"9": false, "9.1": true, "INCREMENTAL.9.1": true, "8.1": false} {
		if file, _ := manifestFile("pg_tblspc/7/PG_17_1/5/" + name); w.affects(file) != want {
			t.Errorf("whether %s must be whole: want %v", name, want)
		}
	}
}

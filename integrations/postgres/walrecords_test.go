package postgres

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// writeVariedWAL covers every kind of commit, a segment switch and a record that a crash cut short.
func (b *testbed) writeVariedWAL(id Identity) {
	b.db.SQL("CREATE TABLE t (n int)", "BEGIN; INSERT INTO t VALUES (1); ROLLBACK",
		"BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'a'", "COMMIT PREPARED 'a'",
		"BEGIN; INSERT INTO t VALUES (1); PREPARE TRANSACTION 'b'", "ROLLBACK PREPARED 'b'",
		"BEGIN;"+strings.Repeat("SAVEPOINT s; INSERT INTO t VALUES (1); RELEASE s;", 2500)+"COMMIT", // exceeds a page
		"SELECT pg_switch_wal()",
		"DO $$ BEGIN FOR i IN 1..5000 LOOP "+
			"PERFORM pg_logical_emit_message(true, '', repeat('x', i % 311)); COMMIT; END LOOP; END $$",
		"CHECKPOINT") // pg_waldump does not show where this record ends, so it must not be a commit.
	b.write(b.db, 2<<20)
	last := id.SegmentName(1, b.flushed(b.db))
	b.db.Kill()
	b.check(os.Remove(filepath.Join(b.db.Dir, "pg_wal", last)))
	b.db.Start().SQL("DROP TABLE t", "CHECKPOINT")
}

func TestCountCommitsAgreesWithPgWaldump(t *testing.T) {
	t.Parallel()
	b, id := &testbed{T: t}, Identity{SegmentBytes: 1 << 20, PageBytes: 8 << 10}
	b.db = b.newServer("max_prepared_transactions = 1").Start()
	start := b.flushed(b.db)
	b.writeVariedWAL(id)
	end := b.flushed(b.db)
	wal := b.readFiles(filepath.Join(b.db.Dir, "pg_wal"), id, Lineage{{1, 0, endless}}, start, end)
	dump, err := pgserver.Run(b.ctx(), "pg_waldump", "-p", b.db.Dir, "-s", start.String(), "-e", end.String())
	b.check(err)
	b.equal("the WAL has an abandoned record", strings.Contains(dump, "OVERWRITE_CONTRECORD"), true)

	// Record i starts at bounds[i], and before[i] commits precede it.
	var bounds []LSN
	before := []int{0}
	for i, m := range regexp.MustCompile(`lsn: (\S+), prev \S+ desc: (\w+)`).FindAllStringSubmatch(dump, -1) {
		lsn, err := ParseLSN(m[1])
		b.check(err)
		if lsn == id.SegmentStart(lsn)+longPageHeaderBytes || lsn%LSN(id.PageBytes) == shortPageHeaderBytes {
			lsn -= lsn % LSN(id.PageBytes) // A timeline forks before the page header.
		}
		bounds, before = append(bounds, lsn), append(before, before[i])
		if slices.Contains([]string{"COMMIT", "PREPARE", "COMMIT_PREPARED", "ABORT_PREPARED"}, m[2]) {
			before[i+1]++
		}
	}
	bounds = append(bounds, end)
	check := func(first int, to LSN) {
		next, _ := slices.BinarySearch(bounds, to+1)
		from, want := bounds[first], before[next-1]-before[first]
		if got, understood := countCommits(id, from, wal[from-start:to-start]); got != want || !understood {
			t.Fatalf("%v to %v: got %d commits (understood: %v), want %d", from, to, got, understood, want)
		}
	}
	b.equal("pg_waldump found the commits", before[len(before)-1] > 5000, true)
	random := rand.New(rand.NewPCG(1, 2))
	for i := range bounds {
		check(max(0, i-random.IntN(200)), bounds[i])
	}
	for to := end - end%LSN(id.PageBytes); to > start; to -= LSN(id.PageBytes) {
		check(0, to)
	}
	_, understood := countCommits(id, start+LSN(id.PageBytes), wal)
	b.equal("WAL at the wrong address is understood", understood, false)
}

func FuzzCountCommits(f *testing.F) {
	commit := []byte{0: recordHeaderBytes, 17: managerTransaction, 23: 0}
	page := []byte{2: pageContinuesRecord, 9: 4, 16: 16, 23: 0}
	f.Add(uint32(1016), slices.Concat(commit[:8], page, commit[8:], commit))
	f.Add(uint32(0), slices.Concat(make([]byte, longPageHeaderBytes), commit))
	for _, kind := range [][2]byte{
		{infoNewTablespace, managerTablespace}, {infoRestorePoint, managerXLOG}, {infoPrepare, managerTransaction},
		{infoCommitPrepared | infoHasFlags, managerTransaction},
	} {
		record := []byte{0: 48, 16: kind[0], 17: kind[1], 24: tagShortData, 25: 22, 30: '/', 34: 0xFF, 47: 0}
		f.Add(uint32(1024), slices.Concat(page, make([]byte, 16), record))
		f.Add(uint32(8), record)
	}
	f.Fuzz(func(t *testing.T, start uint32, wal []byte) {
		defer boundAllocation(t, len(wal))()
		id := Identity{SegmentBytes: 1 << 20, PageBytes: 1 << 10}
		findTablespaces(id, LSN(start)&^LSN(id.PageBytes-1), bytes.NewReader(wal))
		all, _ := countCommits(id, LSN(start), wal)
		half, _ := countCommits(id, LSN(start), wal[:len(wal)/2])
		if half > all || all > len(wal)/recordHeaderBytes {
			t.Fatalf("%d bytes have %d commits, and their first half has %d", len(wal), all, half)
		}
	})
}

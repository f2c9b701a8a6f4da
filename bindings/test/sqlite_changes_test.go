package test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// recordBytes returns the number and the size of a log's records from an LSN on.
func (n nodes) recordBytes(t *testing.T, log string, from btrlog.LSN) (records, size int) {
	ctx := cluster.Patient(t)
	reader, err := n.client(t).OpenReader(ctx, log)
	cluster.Must(t, err)
	tail, err := reader.Tail(ctx)
	cluster.Must(t, err)
	for record, err := range reader.Scan(ctx, from, tail) {
		cluster.Must(t, err)
		records++
		size += len(record.Data)
	}
	return records, size
}

func TestSQLiteLogsLittleMoreThanARow(t *testing.T) {
	const rows = 500
	n := startNodes(t, nil)
	for _, mode := range []string{"WAL", "DELETE"} {
		t.Run(mode, func(t *testing.T) {
			host := startSQL(t, "newest")
			host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", mode), "0 PRAGMA journal_mode = "+mode,
				"0 CREATE TABLE t(id INTEGER PRIMARY KEY, body)")
			before, _ := n.recordBytes(t, mode, 1)
			for range rows {
				host.do("0 INSERT INTO t(body) VALUES(randomblob(100))")
			}

			records, size := n.recordBytes(t, mode, btrlog.LSN(before+1))
			t.Logf("%d bytes for each row", size/rows)
			if records != rows || size > 600*rows {
				t.Errorf("%d rows of 100 bytes took %d records and %d bytes", rows, records, size)
			}
		})
	}
}

// A wrong byte in a page may show only when a later difference relies on it. So this compares the
// pages, and not only their rows.
func TestSQLiteCopiesHaveTheWritersPages(t *testing.T) {
	n := startNodes(t, nil)
	t.Log("seed", *seed)
	for i, mode := range journalModes {
		t.Run(mode, func(t *testing.T) {
			dirs := [2]string{t.TempDir(), t.TempDir()}
			replica := startSQL(t, "newest")
			random := rand.New(rand.NewPCG(*seed, uint64(i)))
			rows := table{}

			// Two hosts take turns, and each keeps its file.
			for round := range 2 * *sqlRounds {
				file := dirs[round%2] + "/db"
				host := startSQL(t, "newest")
				host.do("0 .open :memory:", "0 SELECT btrlog_allow_takeover('"+mode+"')",
					"0 .open "+n.sqliteURI(file, mode),
					"0 CREATE TABLE IF NOT EXISTS t(id INTEGER PRIMARY KEY, stamp, size, body)")
				if round == 0 {
					replica.do("0 .open " + n.sqliteURI(t.TempDir()+"/db", mode+"&mode=ro&follow=true"))
				}
				script := sqlScript{random: random, mode: mode, committed: rows}
				script.write(n.sqliteURI(file, mode), 80)
				for _, step := range script.steps {
					host.do(step.command)
				}
				rows = script.committed
				host.do("3 .open", "2 .open", "1 .open", "0 .open")

				replica.await(rows.String(), "0 "+sqlDump)
				equal(t, replica.do("0 PRAGMA integrity_check"), "ok")
				restored := t.TempDir() + "/db"
				n.btrlog(t, "sqlite", "restore", mode, restored)
				wantSamePages(t, file, restored)
			}
		})
	}
}

// wantSamePages compares two databases byte for byte, but for the pages that are free.
func wantSamePages(t *testing.T, a, b string) {
	t.Helper()
	var files [2][]byte
	for i, name := range []string{a, b} {
		var err error
		files[i], err = os.ReadFile(name)
		cluster.Must(t, err)
	}
	used := run(t, exec.Command("sqlite3", "file:"+a+"?immutable=1", "SELECT pgoffset, pgsize FROM dbstat"))
	for line := range strings.Lines(used) {
		var at, size int
		_, err := fmt.Sscanf(line, "%d|%d", &at, &size)
		cluster.Must(t, err)
		if !bytes.Equal(files[0][at:at+size], files[1][at:at+size]) {
			t.Fatalf("the page at %d differs", at)
		}
	}
}

// The guard is one bit among the bytes that a change of the journal mode logs.
func TestSQLiteReplicasKeepTheirGuard(t *testing.T) {
	n := startNodes(t, nil)
	file := t.TempDir() + "/replica"
	host := startSQL(t, "newest")
	host.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 CREATE TABLE t(x)")
	replica := startSQL(t, "newest")
	replica.do("0 .open " + n.sqliteURI(file, "db&mode=ro&follow=true"))
	host.do("0 PRAGMA journal_mode = WAL", "0 PRAGMA journal_mode = DELETE", "0 INSERT INTO t VALUES(1)")
	replica.await("1", "0 SELECT count(*) FROM t")
	replica.Kill()
	refused(t, "readonly", exec.Command("sqlite3", file, "INSERT INTO t VALUES(2)"))
}

package test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

const month = 30 * 24 * time.Hour

// skewedClock is the time of day of one process.
type skewedClock struct {
	t    *testing.T
	file string
}

func giveOwnClock(t *testing.T, cmd *exec.Cmd) skewedClock {
	c := skewedClock{t: t, file: t.TempDir() + "/skew"}
	cmd.Env = append(cmd.Env, "LD_PRELOAD="+rig.Built("programs/clock.so"), "CLOCK_SKEW="+c.file,
		"ASAN_OPTIONS=verify_asan_link_order=0")
	return c
}

func (c skewedClock) set(ahead time.Duration) {
	cluster.Must(c.t, os.WriteFile(c.file+".new", fmt.Append(nil, int64(ahead.Seconds())), 0o644))
	cluster.Must(c.t, os.Rename(c.file+".new", c.file))
}

func startSkewedSQL(t *testing.T) (sqlDriver, skewedClock) {
	cmd := sqlCommand("newest")
	clock := giveOwnClock(t, cmd)
	return sqlDriver{Process: process.Options{Pipes: true}.MustStart(t, cmd), t: t}, clock
}

func TestSQLiteKeepsItsHistoryWhateverOneClockSays(t *testing.T) {
	n := startNodes(t, nil)
	n.createHurried(t, "db")
	open := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db") + "&history=7d"
	host, clock := startSkewedSQL(t)
	clock.set(-month)
	host.do(open, "0 CREATE TABLE ballast(b)", "0 CREATE TABLE t AS SELECT 0 x")

	// The nodes tell whole seconds, so only bounds of the times are known.
	began := time.Now().Add(-time.Minute)
	for _, skew := range []time.Duration{-month, month, 0} {
		clock.set(skew)
		for range 20 {
			host.do("0 "+ballast, "0 UPDATE t SET x = x + 1")
		}
		n.awaitArchived(t, "db", host.lsn(0))
		if newest := n.history(t, "db").Newest.Time; newest.Before(began) || newest.After(time.Now()) {
			t.Fatalf("with a clock that is %v ahead, a commit has the time %v", skew, newest)
		}
	}
	host.do("0 .open")

	// Each of these opens looks for history that has expired.
	for _, skew := range []time.Duration{month, 0} {
		visitor, clock := startSkewedSQL(t)
		clock.set(skew)
		visitor.do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 SELECT * FROM t", "0 .open")
		equal(t, n.info(t, "db").TrimBefore, 1)
	}
}

// Release 0.4.0 has written such a commit if its host's clock was ahead.
func TestSQLiteRestoresByTimeBesideATimeInTheFuture(t *testing.T) {
	n := startNodes(t, nil)
	host := startSQL(t, "newest")
	open := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db") + "&history=7d"
	host.do(open, "0 CREATE TABLE t AS SELECT 1 x", "0 .open")
	beforeIt := time.Now()

	ctx := cluster.Patient(t)
	w, err := n.client(t).As(btrlog.Mark{Kind: "sqlite"}).OpenWriter(ctx, "db", btrlog.WriterOptions{})
	cluster.Must(t, err)
	record, err := w.Read(ctx, w.Committed(), nil)
	cluster.Must(t, err)
	for lsn, last := w.Committed()+1, w.Committed()+20; lsn <= last && err == nil; lsn++ {
		binary.LittleEndian.PutUint64(record[8:], uint64(lsn))
		binary.LittleEndian.PutUint64(record[16:], uint64(lsn))
		binary.LittleEndian.PutUint64(record[40:], uint64(beforeIt.Add(month).UnixNano()))
		_, err = w.Append(ctx, record[:64])
	}
	cluster.Must(t, errors.Join(err, w.Close(ctx)))

	host.do("1 .open :memory:", "1 SELECT btrlog_allow_takeover('db')", open, "0 INSERT INTO t VALUES(2)")
	afterIt := time.Now()
	host.do("0 INSERT INTO t VALUES(4)")
	equal(t, n.restored(t, "db", sumOfT, "--at", rfc3339(afterIt)), "3")

	said := n.btrlog(t, "sqlite", "restore", "db", t.TempDir()+"/past", "--at", rfc3339(beforeIt))
	if !strings.Contains(said, "warning") || !strings.Contains(said, "clock") {
		t.Errorf("the restore does not warn of the times that follow its state: %s", said)
	}
}

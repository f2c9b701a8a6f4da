package test

import (
	"os"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

const allowTakeover = "SELECT btrlog_allow_takeover('db')"

// openAsOperator raises the log's epoch, as a recovery or a switch does.
func (n nodes) openAsOperator(t *testing.T) {
	w, err := n.client(t).OpenWriter(cluster.Patient(t), "db", btrlog.WriterOptions{NoAppends: true})
	cluster.Must(t, err)
	cluster.Must(t, w.Close(cluster.Patient(t)))
}

// eachEnding runs a test with each way in which a host's process can end.
func eachEnding(t *testing.T, test func(t *testing.T, end func(sqlDriver))) {
	t.Run("close", func(t *testing.T) { test(t, func(d sqlDriver) { d.do("0 .open") }) })
	t.Run("crash", func(t *testing.T) { test(t, func(d sqlDriver) { d.Kill() }) })
}

func TestSQLiteKeepsARestartedFormerHostOut(t *testing.T) {
	eachEnding(t, func(t *testing.T, end func(sqlDriver)) {
		n := startNodes(t, nil)
		open := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
		old := startSQL(t, "newest")
		old.do(open, "0 "+threeRows)
		end(old)
		next := startSQL(t, "newest")
		next.do("0 .open " + n.sqliteURI(t.TempDir()+"/db", "db") + "&opener=next")

		restarted := startSQL(t, "newest")
		restarted.refuses(allowTakeover, open)
		next.do("0 INSERT INTO t VALUES(4)")
		equal(t, restarted.do(open+"&mode=ro", "0 "+sumOfT), "10")
		restarted.do("0 .open")
		n.openAsOperator(t)
		startSQL(t, "newest").refuses(allowTakeover, open)

		startSQL(t, "newest").do("1 .open :memory:", "1 "+allowTakeover, open, "0 .open")
		equal(t, startSQL(t, "newest").do(open, "0 "+sumOfT), "10")
	})
}

func TestSQLiteKnowsAnotherHostsCommitsAfterARecovery(t *testing.T) {
	n := startNodes(t, nil)
	open := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	startSQL(t, "newest").do(open, "0 "+threeRows, "0 .open")
	startSQL(t, "newest").do("0 .open "+n.sqliteURI(t.TempDir()+"/db", "db"), "0 INSERT INTO t VALUES(4)", "0 .open")
	n.openAsOperator(t)
	startSQL(t, "newest").refuses(allowTakeover, open)
}

func TestSQLiteLocksNoSoundHostOut(t *testing.T) {
	eachEnding(t, func(t *testing.T, end func(sqlDriver)) {
		n := startNodes(t, nil)
		file := t.TempDir() + "/db"
		open := "0 .open " + n.sqliteURI(file, "db")
		server := startSQL(t, "newest")
		server.do(open, "0 .open")
		// The first job finds an empty database.
		for _, sql := range []string{"SELECT 1", threeRows, "INSERT INTO t VALUES(4)"} {
			job := startSQL(t, "newest")
			job.do(open, "0 "+sql)
			end(job)
			server.do(open, "0 .open")
		}

		host := startSQL(t, "newest")
		host.do(open, "0 INSERT INTO t VALUES(5)")
		end(host)
		n.openAsOperator(t)
		server.do(open, "0 INSERT INTO t VALUES(6)")
		n.openAsOperator(t)
		server.awaitRefusal("has lost the log", "0 "+sumOfT)
		equal(t, server.do("0 .open", open, "0 "+sumOfT), "21")
		server.do("0 .open")

		// A file that was moved away is restored, as on a new host.
		startSQL(t, "newest").do("0 .open " + n.sqliteURI(t.TempDir()+"/db", "db"))
		cluster.Must(t, os.Remove(file))
		equal(t, startSQL(t, "newest").do(open, "0 "+sumOfT), "21")
	})
}

func TestSQLiteStandbyGivesItsFileTheLog(t *testing.T) {
	n := startNodes(t, nil)
	first := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	second := "0 .open " + n.sqliteURI(t.TempDir()+"/db", "db")
	old := startSQL(t, "newest")
	old.do(first+"&takeover_after=1s", "0 "+threeRows)
	for _, open := range []string{second, first} {
		standby := startSQL(t, "newest")
		standby.do(open + "&standby=true")
		old.Kill()
		standby.await("writer", "0 SELECT btrlog_role()")
		standby.persist("0 REPLACE INTO t VALUES(4)")
		standby.Kill()
		old = startSQL(t, "newest")
		old.do(open)
	}
	startSQL(t, "newest").refuses(allowTakeover, second)
}

func TestSQLiteHostKeepsItsLogAcrossASwitch(t *testing.T) {
	eachEnding(t, func(t *testing.T, end func(sqlDriver)) {
		east := startNodes(t, nil)
		west := startGroup(t, nil)
		former, file := t.TempDir()+"/db", t.TempDir()+"/db"
		startSQL(t, "newest").do("0 .open "+east.sqliteURI(former, "db"), "0 "+threeRows, "0 .open")
		host := startSQL(t, "newest")
		host.do("0 .open "+east.sqliteURI(file, "db"), "0 INSERT INTO t VALUES(4)")
		end(host)

		east.btrlog(t, "mirror", "switch", "--to-nodes", west.list)
		startSQL(t, "newest").refuses(allowTakeover, "0 .open "+west.serviceURI(former, "db"))
		equal(t, startSQL(t, "newest").do("0 .open "+west.serviceURI(file, "db"), "0 "+sumOfT), "10")
	})
}

package test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestSQLiteLetsAProgramRequireItsLog(t *testing.T) {
	n := startNodes(t, nil)
	eachSQLite(t, func(t *testing.T, version string) {
		host := startSQL(t, version)
		dir := t.TempDir()
		for _, name := range []string{":memory:", dir + "/plain"} {
			host.do("0 .open " + name)
			host.refuses("not on a log", "0 SELECT btrlog_role()")
		}
		host.do("0 .open " + n.sqliteURI(dir+"/db", version) + "&_journal_mode=WAL&_busy_timeout=5000")
		equal(t, host.do("0 SELECT btrlog_role()"), "writer")

		empty := t.TempDir()
		host.refuses("taken the URI for a file name", "1 .plain "+empty+"/"+n.sqliteURI("shop.db", "shop"))
		left, err := os.ReadDir(empty)
		cluster.Must(t, err)
		equal(t, len(left), 0)
	})
}

func TestSQLitePreparedStatementsTellThePresentLSN(t *testing.T) {
	n := startNodes(t, nil)
	eachSQLite(t, func(t *testing.T, version string) {
		host := startSQL(t, version)
		open := " .open " + n.sqliteURI(t.TempDir()+"/db", version)
		host.do("0"+open, "1"+open, "0 CREATE TABLE t(x)")
		for _, c := range []struct{ statement, committer string }{
			{"PRAGMA btrlog_lsn", "0"}, {" pragma main.BTRLOG_LSN;", "0"}, {"SELECT btrlog_lsn()", "1"},
		} {
			host.do("0 .prepare " + c.statement)
			for range 2 {
				host.do(c.committer + " INSERT INTO t VALUES(1)")
				equal(t, host.do("0 .run"), host.do("1 PRAGMA btrlog_lsn"))
			}
		}

		// No other statement may be run to the same end.
		host.do("0 .prepare INSERT INTO t VALUES('pragma btrlog_lsn')", "0 PRAGMA btrlog_lsn",
			"0 INSERT INTO t VALUES(1)")
		equal(t, host.do("0 SELECT count(*) FROM t"), "7")
	})
}

func TestTheFilesOfTheExtensionCallOnlyEarlierOnes(t *testing.T) {
	header := source(t, "sqlite/database.h")
	sections := regexp.MustCompile(`(?m)^/\* (\w+\.c) \*/$`).FindAllStringSubmatchIndex(header, -1)
	files, err := filepath.Glob(rig.Source("sqlite/*.c"))
	cluster.Must(t, err)
	equal(t, len(sections), len(files))

	declaration := regexp.MustCompile(`(?m)^\w[\w ]* \*?(\w+)\(`)
	for i, section := range sections[:len(sections)-1] {
		file := header[section[2]:section[3]]
		code := source(t, "sqlite/"+file)
		for _, later := range declaration.FindAllStringSubmatch(header[sections[i+1][0]:], -1) {
			if regexp.MustCompile(`\b` + later[1] + `\(`).MatchString(code) {
				t.Errorf("%s calls %s, which database.h gives to a later file", file, later[1])
			}
		}
	}
}

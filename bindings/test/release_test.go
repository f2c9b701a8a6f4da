//go:build releases

// These tests build the bindings of releases, which takes minutes. ".ci/checks run owners" runs
// them.

package test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// buildRelease shares Cargo's directory with this checkout, so SlateDB itself is compiled only
// once.
const buildRelease = `
	make -s OUT=$OUT sqlite rocksdb-plugin
	ln -sfn $OUT/*/tree/lib $OUT/lib
	cd rust
	BTRLOG_LIB_DIR=$OUT/lib CARGO_INCREMENTAL=0 cargo build --quiet --locked --lib --examples
	cp $CARGO_TARGET_DIR/debug/examples/host $OUT/slatedb_host`

// withoutMarks is the last release whose engines neither mark their logs nor send heartbeats.
const withoutMarks = "0.3.0"

func TestEnginesOpenWhatReleasesWrote(t *testing.T) {
	releases, err := build.Releases()
	cluster.Must(t, err)
	for i, r := range releases {
		if r.Version == withoutMarks || i == len(releases)-1 {
			t.Run(r.Version, func(t *testing.T) { testEnginesOf(t, r) })
		}
	}
}

func testEnginesOf(t *testing.T, release build.Release) {
	source, program, err := release.Build()
	cluster.Must(t, err)
	old := t.TempDir()
	compile := shell(filepath.Join(source, "bindings"), buildRelease,
		"OUT="+old, "CARGO_TARGET_DIR="+rig.Built("cargo"))
	if output, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}

	// The release's programs write through its own nodes, which are then upgraded with a stop.
	startOld := func(t *testing.T) nodes {
		return startNodes(t, func(_ int, n *process.Node) { n.Program = program })
	}
	upgrade := func(t *testing.T, n nodes) {
		for _, node := range n.Nodes {
			cluster.Must(t, node.Stop())
		}
		for _, node := range n.Nodes {
			node.Program, node.Listen = n.Program, node.Address
			node.MustStart(t)
		}
	}

	// continues lets a host of the release trim its log, and hosts of this checkout go on.
	continues := func(t *testing.T, n nodes, log string, released *exec.Cmd, host func() *exec.Cmd) {
		released.Env = process.Environ("LD_LIBRARY_PATH=" + old + "/lib")
		p := process.MustStart(t, released)
		cluster.Must(t, p.Await(t.Context(), "a trim", func() bool {
			return strings.Count(p.Stdout(), "\n") > 3 && n.info(t, log).TrimBefore > 1
		}))
		p.Kill()
		upgrade(t, n)
		next := process.MustStart(t, host())
		cluster.Must(t, next.Await(t.Context(), "commits", func() bool {
			return strings.Count(next.Stdout(), "\n") > 3
		}))
		acknowledged := rig.Numbers(p.Stdout())
		if found, last := rig.Numbers(next.Stdout())[0], acknowledged[len(acknowledged)-1]; found < last {
			t.Fatalf("the release has acknowledged %d rows, and %d are there", last, found)
		}
	}
	withLog := func(t *testing.T) nodes {
		n := startOld(t)
		if release.Version != withoutMarks { // that release creates its log by itself
			n.createSQLite(t, "db")
		}
		return n
	}
	t.Run("SQLite", func(t *testing.T) {
		n := withLog(t)
		released := rig.Command("sqlite_host", old+"/lib/btrlog_sqlite", n.serviceURI(t.TempDir()+"/db", "db"), "")
		continues(t, n, "db", released, func() *exec.Cmd { return n.sqliteHost(t.TempDir()+"/db", "db", "") })
	})
	besideItsWriter := func(t *testing.T) {
		n := withLog(t)
		upgrade(t, n)
		dir := t.TempDir()
		const sum = "SELECT sum(x) FROM t"
		start := func() sqlDriver {
			cmd := rig.Command("sql_driver", old+"/lib/btrlog_sqlite")
			return sqlDriver{Process: process.Options{Pipes: true}.MustStart(t, cmd), t: t}
		}
		released := start()
		written := "0 .open " + n.serviceURI(dir+"/db", "db")
		released.do(written, "0 PRAGMA journal_mode = WAL; CREATE TABLE t AS SELECT 1 x")
		host := startSQL(t, "newest")
		host.do("1 .open " + n.sqliteURI(dir+"/replica", "db") + follow)
		first := host.lsn(1)
		released.do("0 INSERT INTO t VALUES(2)")
		equal(t, host.do("1 PRAGMA btrlog_wait", "1 "+sum), "3")
		equal(t, n.restored(t, "db", sum, "--at", fmt.Sprint(first)), "1")

		// Both take turns on one file.
		released.do("0 .open")
		host.do(written, "0 INSERT INTO t VALUES(4)", "0 .open")
		released = start()
		released.do(written, "0 INSERT INTO t VALUES(8)", "0 .open")
		equal(t, host.do(written, "0 "+sum), "15")
		host.do("0 .open")
	}
	if release.Version != withoutMarks {
		t.Run("SQLite beside a writer of the release", besideItsWriter)
	}
	t.Run("SlateDB", func(t *testing.T) {
		n := startOld(t)
		args := []string{n.list, t.TempDir(), "load"}
		released := exec.Command(old+"/slatedb_host", args...)
		continues(t, n, "slatedb.db", released, func() *exec.Cmd { return rig.Command("slatedb_host", args...) })
	})
	t.Run("RocksDB", func(t *testing.T) {
		n := startOld(t)
		if release.Version != withoutMarks {
			n.createRocks(t, "db")
		}
		dir := t.TempDir()
		saved := t.TempDir() + "/checkpoint"
		commands := []string{"put a 1 --create_if_missing", "checkpoint --checkpoint_dir=" + saved, "put b 2"}
		for _, command := range commands {
			released := n.rocks("ldb", "db", dir, strings.Fields(command)...)
			released.Env = process.Environ("LD_PRELOAD=" + old + "/rocksdb/libbtrlog_rocksdb.so")
			run(t, released)
		}
		upgrade(t, n)
		run(t, n.rocks("ldb", "db", saved, "put", "c", "3"))
		equal(t, matches(`(\d)`, run(t, n.rocks("ldb", "db", saved, "scan"))), "1 2 3")
	})
}

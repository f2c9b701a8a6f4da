package postgres

import (
	"os/exec"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// The stages s3, gcs and azure run this on their servers.
func TestProgramsOnAStore(t *testing.T) {
	t.Parallel()
	program, err := pgtest.Binary()
	pgtest.Check(t, err)
	nodes := &process.Group{Program: program, Dir: pgtest.TempDir(t), Flags: []string{"--segment-file", "20MiB"}}
	nodes.Store, err = process.StoreBelow(nodes.Dir, "postgres")
	pgtest.Check(t, err)
	command := func(args ...string) *exec.Cmd {
		cmd := pgserver.Command(pgtest.Context(t), program, args...)
		cmd.Env = append(cmd.Env, "BTRLOG_STORE="+nodes.Store, "BTRLOG_TIMEOUT=1m")
		return cmd
	}
	nodes.Configure = func(_ int, n *process.Node) { // a directory must belong to the server's user
		n.Prepare = func(cmd *exec.Cmd) {
			cmd.Dir = "/"
			cmd.SysProcAttr = command().SysProcAttr
		}
	}
	nodes.MustStart(t, 3)
	run := func(args ...string) {
		t.Helper()
		if out, err := command(args...).CombinedOutput(); err != nil {
			t.Fatalf("btrlog %v: %v\n%s", args, err, out)
		}
	}
	db := pgtest.StartDB(t, pgtest.Options{})
	run("log", "create", "--positions", "postgres")
	db.SQL("SELECT pg_create_physical_replication_slot('btrlog', true)")
	process.MustStart(t, command("pg", "run", db.DSN()))
	run("pg", "protect", db.DSN())
	db.SQL("CREATE TABLE t AS SELECT 1 AS n")
	run("pg", "backup", "--fast", "--keep", "1", db.DSN())
	// This downloads the backup, and has the server fetch WAL with 'pg wal-get'.
	run("pg", "verify", "--scratch", pgtest.TempDir(t))
}

package postgres

import (
	"os/exec"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/bucket"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// With --keep 1, the second backup replaces the first. So it must be whole before the first goes.
func TestRefusalsOfBackups(t *testing.T) {
	bucket.EachRefusal(t, []int{400}, func(t *testing.T, r *bucket.Trial) {
		v := &vault{t: t, ctx: t.Context(), client: r.Client(), unfollow: func() {}}
		// The first backup goes only when the WAL of the second is archived.
		options := btrlog.LogOptions{Positions: true, FlushAge: time.Second}
		_, err := v.client.Create(v.ctx, vaultLog, options)
		v.check(err)
		v.follow(pgtest.StartDB(t, pgtest.Options{Settings: []string{
			"synchronous_standby_names = 'btrlog'", "wal_keep_size = 1GB", "unix_socket_directories = ''",
		}}))
		command := func(args ...string) *exec.Cmd {
			cmd := pgserver.Command(v.ctx, r.Program, args...)
			cmd.Env = append(cmd.Env, "BTRLOG_NODES="+r.NodesFlag())
			return cmd
		}
		backUp := func() *process.Process {
			return process.MustStart(t, command("pg", "backup", "--fast", "--keep", "1", "--wait", "5m", v.db.DSN()))
		}
		v.db.SQL("CREATE TABLE t (n int)")
		v.insert(1)
		v.check(backUp().Wait())
		first := v.hasBackups(1)[0]

		r.Begin(baseStream)
		second := backUp()
		r.AwaitTrouble(baseStream)
		r.AwaitWarning(second)
		v.insert(2)
		r.Lift()

		v.check(second.Wait())
		if kept := v.hasBackups(1)[0]; kept.ID == first.ID {
			t.Fatalf("the backup %s is still the only one; want the second", kept.ID)
		}
		restored := pgtest.BlankDB(t)
		v.check(process.MustStart(t, command("pg", "restore", restored.Dir, "--no-start", "--copy")).Wait())
		v.recovers(restored, "1 2")
	})
}

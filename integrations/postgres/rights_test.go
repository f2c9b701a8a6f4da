package postgres

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
	"github.com/btrlog/btrlog/objstore"
)

// guarded is a testbed whose nodes require credentials. Its own client is an administrator.
type guarded struct {
	*testbed
	ca *authtest.CA
}

const guardedLog = "acme.pg"

func newGuarded(t *testing.T) *guarded {
	t.Parallel()
	g := &guarded{testbed: &testbed{T: t}, ca: authtest.New()}
	g.nodes = pgtest.NewCluster(t, func(c *node.Config) { c.Credentials = g.ca.Node(t.TempDir(), string(c.ID)) })
	admin := g.ca.Client(t.TempDir(), "admin", auth.Grant{Ops: auth.Admin})
	g.client = g.nodes.Client(func(c *btrlog.Config) { c.Credentials.Dir = admin })
	g.db = g.newServer().Start()
	g.db.SQL("CREATE TABLE t (n int)")
	return g
}

// protect returns the receiver, once it streams.
func (g *guarded) protect() *testbedReceiver {
	options := btrlog.LogOptions{Positions: true, SegmentBytes: 1 << 20, FlushAge: time.Second}
	_, err := g.client.Create(g.ctx(), guardedLog, options)
	g.check(err)
	return g.run(g.client, ReceiverConfig{Log: guardedLog}).awaitState(Streaming)
}

func (g *guarded) token(ops auth.Ops) string {
	dir := g.ca.Token(pgtest.TempDir(g), "job", auth.Grant{Tenant: "acme", Ops: ops}, time.Hour)
	g.check(pgserver.Chown(dir))
	return dir
}

// exits runs a pg command with the given rights.
func (g *guarded) exits(code int, ops auth.Ops, args ...string) string {
	g.Helper()
	command := []string{"pg", "--log", guardedLog, "--credentials", g.token(ops)}
	stdout, stderr, got := g.nodes.Run(append(command, args...)...)
	if got != code {
		g.Fatalf("%q with the rights %v exited with %d, want %d: %s%s", args, ops, got, code, stdout, stderr)
	}
	return stdout + stderr
}

// state describes the backups, the log's writer and the server's last checkpoint.
func (g *guarded) state() string {
	var text strings.Builder
	for object, err := range objstore.All(g.ctx(), g.nodes.Store.Store, folder+"/") {
		g.check(err)
		fmt.Fprintln(&text, object.Key, object.ETag)
	}
	info, err := g.client.Info(g.ctx(), guardedLog)
	g.check(err)
	return fmt.Sprintln(&text, info.Epoch, info.TrimBefore, g.db.SQL("SELECT redo_lsn FROM pg_control_checkpoint()"))
}

func TestRetentionWithoutTheRightToTrimIsRefusedFirst(t *testing.T) {
	g := newGuarded(t)
	g.protect()
	backUp := []string{"backup", "--fast", "--asynchronous", g.db.DSN()}
	g.exits(0, auth.Append, backUp...)
	g.exits(0, auth.Append, backUp...)
	before := g.state()

	for _, flag := range []string{"--keep=1", "--keep-for=1ms"} {
		g.exits(7, auth.Append, append(backUp, flag)...)
		g.exits(7, auth.Append, append(backUp, flag, "--dry-run")...)
		g.exits(7, auth.Trim, append(backUp, flag)...)
	}
	g.exits(7, auth.Read, backUp...)
	g.exits(0, auth.Read, "backup", "--list")
	g.exits(0, auth.Read, "restore", "--no-start", "--copy", pgtest.TempDir(t))
	g.exits(7, auth.Read, "restore", "--no-start", pgtest.TempDir(t))
	g.equal("the state after the refusals", g.state(), before)
	g.commit(g.db)

	g.exits(0, auth.Append, "verify", "--scratch", pgtest.TempDir(t))
	g.exits(0, auth.Append, "verify", "--scratch", pgtest.TempDir(t))
	g.equal("the deleted backups", strings.Count(g.exits(0, auth.Append|auth.Trim, append(backUp, "--keep=1")...),
		"deleted backup"), 2)
}

func TestPromoteAndRunCheckTheirRightsFirst(t *testing.T) {
	g := newGuarded(t)
	g.protect()
	standby := g.candidate(g.db.Port)
	before := g.state()

	g.exits(7, auth.Read, "promote", standby.Dir, standby.DSN())
	g.equal("the standby's slots", standby.SQL("SELECT count(*) FROM pg_replication_slots"), "0")

	reader := g.nodes.Client(func(c *btrlog.Config) {
		c.Store = nil
		c.Nodes = strings.Split(g.nodes.Addresses(), ",")
		c.Credentials.Dir = g.token(auth.Read)
		c.Logger = pgtest.Logger(t, slog.LevelError)
	})
	g.run(reader, ReceiverConfig{Log: guardedLog}).awaitProblem("operation append")
	g.equal("the state after the refusals", g.state(), before)
	g.commit(g.db)
}

func TestInitChecksEveryStepFirst(t *testing.T) {
	g := newGuarded(t)
	passfile := pgtest.TempDir(t) + "/pgpass"
	refuses := func(code int, ops auth.Ops, want string, args ...string) {
		t.Helper()
		output := g.exits(code, ops, append([]string{"init", "--passfile", passfile}, args...)...)
		_, err := g.client.Info(g.ctx(), guardedLog)
		if !strings.Contains(output, want) || !errors.Is(err, btrlog.ErrNotFound) || pathExists(passfile) {
			t.Fatalf("want %q, no log and no file, got %v after: %s", want, err, output)
		}
		g.equal("the roles", g.db.SQL("SELECT count(*) FROM pg_roles WHERE rolname = 'btrlog'"), "0")
	}
	const enough = auth.Create | auth.Append

	refuses(7, auth.Create|auth.Read, "operation append", g.db.DSN())
	refuses(1, enough, "--passfile", g.db.DSN(), "--passfile", g.db.Dir+"/PG_VERSION")
	refuses(1, enough, "--passfile", g.db.DSN(), "--passfile", "/proc/absent/pgpass")
	g.db.SQL("CREATE ROLE copier LOGIN REPLICATION")
	refuses(7, enough, "create role", g.db.DSN()+" user=copier")
	g.db.SQL("SELECT pg_create_physical_replication_slot('s' || n) " +
		"FROM generate_series(1, current_setting('max_replication_slots')::int) n")
	refuses(1, enough, "no room for slot", g.db.DSN())

	g.db.SQL("SELECT pg_drop_replication_slot('s1')")
	g.exits(0, enough, "init", "--passfile", passfile, g.db.DSN())
}

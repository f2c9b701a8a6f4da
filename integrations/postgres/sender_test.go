package postgres

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

// serve runs a Sender on a port until stop is called.
func (b *testbed) serve(port int, config SenderConfig) (stop func()) {
	b.Helper()
	config.Log = testbedLog
	config.Insecure = config.UsersFile == ""
	config.Logger = pgtest.Logger(b, slog.LevelInfo)
	sender, err := NewSender(config)
	b.check(err)
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	b.check(err)
	ctx, cancel := context.WithCancel(b.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := sender.Serve(ctx, b.client, listener); err != nil {
			b.Error(err)
		}
	})
	stop = func() { cancel(); wg.Wait() }
	b.Cleanup(stop)
	return stop
}

func (b *testbed) freePort() int {
	port, err := pgtest.FreePort()
	b.check(err)
	return port
}

func TestSenderServesThePrimarysBytesAcrossTimelinesAndARestart(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	second, third := b.candidate(b.db.Port), b.candidate(b.db.Port)
	b.receive(b.db.Port, second.Port, third.Port)
	b.commit(b.db)
	port := b.freePort()
	stop := b.serve(port, SenderConfig{})
	follower := b.newServer()
	b.check(follower.Follow(port))
	follower.Start()

	live := pgtest.TempDir(t)
	receiveWAL := func(dir string, flags ...string) *pgserver.Process {
		cmd := pgserver.Command(b.ctx(), "pg_receivewal", append(flags, "--synchronous", "-D", dir, "-d",
			pgtest.DSN(port))...)
		cmd.Stderr = t.Output()
		p, err := pgserver.Spawn(cmd)
		b.check(err)
		t.Cleanup(func() { b.check(p.Kill()) })
		return p
	}
	start := b.snapshot().Identity().SegmentStart(b.snapshot().end.last().End)
	first := b.snapshot().Identity().SegmentName(1, start) + ".partial"
	receiveWAL(live)
	pgtest.Eventually(t, "pg_receivewal to start", func() bool { return pathExists(filepath.Join(live, first)) })

	primary := b.db
	for _, next := range []*pgtest.DB{second, third} {
		b.write(primary, 1500<<10)
		b.commit(primary)
		follower.Await("SELECT count(*) FROM t", b.rows(primary))
		primary.Kill()
		b.mustPromote(next)
		next.Promote()
		primary = next
		if next == second {
			stop()
			b.commit(primary)
			b.serve(port, SenderConfig{})
		}
	}
	b.write(primary, 1500<<10)
	b.commit(primary)
	follower.Await("SELECT count(*) FROM t", b.rows(primary))
	end := b.lsn(primary, "pg_switch_wal()")
	b.commit(primary)

	// A client that starts late gets the same from the stored WAL.
	late := pgtest.TempDir(t)
	b.check(os.WriteFile(filepath.Join(late, first), nil, 0o600))
	b.check(pgserver.Chown(late))
	b.check(receiveWAL(late, "--no-loop", "--endpos", b.snapshot().Identity().SegmentStart(end+1<<20).String()).Wait())

	s := b.snapshot()
	lineage, err := s.Lineage(3)
	b.check(err)
	pgtest.Eventually(t, "pg_receivewal to catch up", func() bool {
		return pathExists(filepath.Join(live, s.Identity().SegmentName(3, end-1)))
	})
	follower.Await("SELECT count(*) FROM t", b.rows(primary))
	want := b.readFiles(filepath.Join(primary.Dir, "pg_wal"), s.Identity(), lineage, start, end)
	for _, dir := range []string{live, late, filepath.Join(follower.Dir, "pg_wal")} {
		if string(b.readFiles(dir, s.Identity(), lineage, start, end)) != string(want) {
			t.Errorf("the WAL in %s differs from the primary's", dir)
		}
		ours, err := os.ReadFile(filepath.Join(dir, "00000003.history"))
		theirs, _ := s.History(3)
		b.check(err)
		b.equal("the history file", string(ours), string(theirs))
	}
}

func TestSenderServesOnlyCommittedWAL(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.receive(b.db.Port)
	b.commit(b.db)
	port := b.freePort()
	b.serve(port, SenderConfig{})
	follower := b.newServer()
	b.check(follower.Follow(port))
	follower.Start().Await("SELECT count(*) FROM t", "1")

	b.nodes.StopNode(1)
	b.nodes.StopNode(2)
	finish := b.beginCommit(b.db, "on")
	b.awaitUpdates(b.db, 5*tickEvery)
	b.equal("the rows while one node has the commit", b.rows(follower), "1")
	b.nodes.StartNode(1)
	b.check(finish())
	follower.Await("SELECT count(*) FROM t", "2")
}

func TestSenderChecksLoginsAndCommands(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	certificate, key := writeCertificate(t, b.db.Home, "localhost")
	verifier, err := scramVerifier("hashed")
	b.check(err)
	users := filepath.Join(b.db.Home, "users")
	b.check(os.WriteFile(users, []byte("\ufeff# standbys\r\nplain:a b:Ⅸ \r\nhashed:"+verifier+"\n"), 0o600))
	port := b.freePort()
	b.serve(port, SenderConfig{UsersFile: users, CertFile: certificate, KeyFile: key, MaxClients: 3})

	dsn := fmt.Sprintf("host=localhost hostaddr=127.0.0.1 port=%d replication=true sslmode=verify-full sslrootcert=%s ",
		port, certificate)
	const good = "user=hashed password=hashed "
	id := b.snapshot().Identity()
	for _, c := range [][3]string{
		{good + "channel_binding=require", "IDENTIFY_SYSTEM", fmt.Sprint(id.SystemID, "|1|")},
		{"user=plain password='a b:Ⅸ ' channel_binding=disable", "show wal_segment_size;", "1MB"},
		{"user=plain password='a b:Ⅸ'", "IDENTIFY_SYSTEM", `authentication failed for user "plain"`},
		{"user=nobody password=hashed", "IDENTIFY_SYSTEM", `authentication failed for user "nobody"`},
		{good + "sslmode=disable", "IDENTIFY_SYSTEM", "requires TLS"},
		{good + "replication=false", "SELECT 1", "runs no SQL"},
		{good, "BASE_BACKUP", "restore --standby"},
		{good, "CREATE_REPLICATION_SLOT s PHYSICAL", "needs no replication slot"},
		{good, "READ_REPLICATION_SLOT s", "physical||"},
		{good, "TIMELINE_HISTORY 2", "no history file"},
		{good, "START_REPLICATION 0/100000 TIMELINE 2", "not in the history"},
		{good, "START_REPLICATION SLOT s LOGICAL 0/0", "knows only"},
	} {
		// Earlier sessions may still be ending.
		pgtest.Eventually(t, "a free session", func() bool {
			out, _ := pgserver.Run(b.ctx(), "psql", "-XAtw", dsn+c[0], "-c", c[1])
			if !strings.Contains(out, c[2]) && !strings.Contains(out, "--max-clients") {
				t.Fatalf("%s: %s: got %q, want %q", c[0], c[1], out, c[2])
			}
			return strings.Contains(out, c[2])
		})
	}

	hosts, err := parseHosts(dsn + good)
	b.check(err)
	var sessions []*conn
	pgtest.Eventually(t, "the limit of sessions", func() bool {
		c, err := hosts[0].connect(b.ctx(), modePhysical, toolName)
		if err == nil {
			t.Cleanup(c.close)
			sessions = append(sessions, c)
		}
		return len(sessions) >= 3 && sqlState(err) == stateTooManyConnections
	})
	b.equal("the sessions", len(sessions), 3)
	stream, err := sessions[0].startStream(b.ctx(), "", 1, 0)
	b.check(err)
	defer stream.close()
	if _, err := stream.receive(); sqlState(err) != stateFileRemoved || err.(*pgconn.PgError).Severity != "FATAL" {
		t.Errorf("WAL from before the log: got %v", err)
	}
}

func TestSenderRefusesAnUnsafeConfiguration(t *testing.T) {
	users := filepath.Join(t.TempDir(), "users")
	for content, want := range map[string]string{
		"": "no line", "secret": "line 1", "a:secret\na:secret": "line 2", "a:SCRAM-SHA-256$4096:secret": "incomplete",
	} {
		pgtest.Check(t, os.WriteFile(users, []byte(content), 0o600))
		_, err := NewSender(SenderConfig{UsersFile: users})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want %q", content, err, want)
		}
	}
	for _, config := range []SenderConfig{{}, {Insecure: true, CertFile: "only"}, {Insecure: true, UsersFile: users}} {
		if _, err := NewSender(config); err == nil {
			t.Errorf("%+v is accepted", config)
		}
	}
}

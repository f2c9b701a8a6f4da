package postgres

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

const copiedLog = "copied"

func (b *testbed) copyLog() {
	b.Helper()
	if stdout, stderr, code := b.nodes.Run("log", "copy", testbedLog, copiedLog); code != 0 {
		b.Fatalf("the copy exited with %d: %s%s", code, stdout, stderr)
	}
}

func (b *testbed) initLog(log string, move bool) (*InitResult, error) {
	return Init(b.ctx(), b.client, InitConfig{Source: Source{DSN: b.db.DSN(), Log: log}, Role: "postgres", Move: move})
}

func TestReceiversOfAnotherLogRefuseABoundServer(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.standby()
	b.record(b.db)
	b.copyLog()
	_, err := b.client.Create(b.ctx(), "empty", btrlog.LogOptions{Positions: true})
	b.check(err)
	for _, c := range []ReceiverConfig{
		{Log: copiedLog}, {Log: "empty"}, {Log: "empty", Slot: "other", Name: "BtrLog"}, {Log: "empty", Name: "other"},
	} {
		b.run(b.client, c).awaitFailure(0, ErrWrongServer, "bound to another log", "--move")
	}
	b.equal("the slots", b.db.SQL("SELECT count(*) FROM pg_replication_slots"), "1")
	if _, err := b.initLog(copiedLog, false); !errors.Is(err, ErrWrongServer) {
		t.Fatalf("init without a move returned %v", err)
	}
	findings, err := Doctor(b.ctx(), b.client, Source{DSN: b.db.DSN(), Log: copiedLog})
	b.check(err)
	if text := findingsText(findings); !strings.Contains(text, "problem binding") {
		t.Errorf("doctor finds:\n%s", text)
	}

	// A log with a slot and a name of its own confirms nothing in the other's place.
	beside := b.run(b.client, ReceiverConfig{Log: "empty", Slot: "other", Name: "other"}).awaitState(Streaming)
	r := b.receive(b.db.Port)
	b.verify(b.db)
	r.stop()
	beside.stop()

	standby.CatchUp(b.db)
	b.db.Kill()
	standby.Promote()
	b.run(b.client, ReceiverConfig{DSN: standby.DSN(), Log: copiedLog}).awaitFailure(0, ErrWrongServer, "bound")
	b.receive(standby.Port)
	b.verify(standby)
}

func TestMoveTakesAServerFromItsLog(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	old := b.receive(b.db.Port)
	b.commit(b.db)
	b.copyLog()
	b.write(b.db, 3<<20)
	b.commit(b.db)
	acknowledged := b.flushed(b.db)

	result, err := b.initLog(copiedLog, true)
	b.check(err)
	b.equal("the former log", result.MovedFrom, testbedLog)
	copied, err := OpenSnapshot(b.ctx(), b.client, copiedLog)
	b.check(err)
	if _, end := copied.End(); end < acknowledged {
		t.Fatalf("after the move, the log ends at %v, before the commit at %v", end, acknowledged)
	}
	var got strings.Builder
	span := Span{1, copied.end.Extents[0].Start, acknowledged}
	b.check(copied.ReadWAL(b.ctx(), span, &got))
	lineage, err := copied.Lineage(1)
	b.check(err)
	if got.String() != string(b.readFiles(b.db.Dir+"/pg_wal", copied.Identity(), lineage, span.Start, span.End)) {
		t.Fatal("the log differs from the server's WAL")
	}

	committed := b.beginCommit(b.db, "on")
	old.awaitFailure(1, ErrWrongServer, "bound to another log")
	b.equal("the waiting commits", b.waitingCommits(b.db), "1")
	b.run(b.client, ReceiverConfig{Log: copiedLog})
	b.check(committed())

	standby.CatchUp(b.db)
	b.refusesPromotion(standby, ErrWrongServer, "bound to another log")
}

func TestMoveToACopyThatCannotContinueChangesNothing(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	r := b.receive(b.db.Port)
	b.commit(b.db)
	b.copyLog()
	b.db.Set("wal_keep_size", "0")
	for range 3 {
		b.db.SQL("SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
		b.commit(b.db)
		b.db.SQL("CHECKPOINT")
	}
	if _, err := b.initLog(copiedLog, true); !errors.Is(err, ErrGap) {
		t.Fatalf("the move returned %v", err)
	}
	b.commit(b.db)
	b.equal("the streams", r.Stats().Streams, 1)
}

func TestServerThatIsRestoredFromACopyBelongsToIt(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.insert(1)
	v.unfollow()
	v.db.Kill()
	v.exits(0, "/", "log", "copy", vaultLog, copiedLog)
	db, _ := v.unpack("--log", copiedLog)
	v.recovers(db, "1")

	b := &testbed{T: t, client: v.client, db: db}
	b.run(v.client, ReceiverConfig{Log: copiedLog}).awaitState(Streaming)
	db.SQL("INSERT INTO t VALUES (2)")
	b.run(v.client, ReceiverConfig{Log: vaultLog}).awaitFailure(0, ErrWrongServer, "bound to another log")
}

func TestReceiverStreamsWhileACommitKeepsItOutOfTheDatabase(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	created := make(chan error, 1)
	go func() {
		_, err := b.db.Query(b.Context(), "SET synchronous_commit = on", "CREATE DATABASE twin TEMPLATE postgres")
		created <- err
	}()
	pgtest.Eventually(t, "the commit to wait", func() bool { return b.hasProcess("CREATE DATABASE waiting for") })
	b.receive(b.db.Port)
	b.check(<-created)
	b.db.Await("SELECT count(*) FROM pg_db_role_setting", "1")
}

// hasProcess looks at the titles of the primary's processes, which needs no connection.
func (b *testbed) hasProcess(title string) bool {
	text, err := os.ReadFile(b.db.Dir + "/postmaster.pid")
	b.check(err)
	pid, _, _ := strings.Cut(string(text), "\n")
	all, err := filepath.Glob("/proc/[0-9]*")
	b.check(err)
	return slices.ContainsFunc(all, func(process string) bool {
		status, _ := os.ReadFile(process + "/status") // It may have ended.
		line, _ := os.ReadFile(process + "/cmdline")
		return strings.Contains(string(status), "\nPPid:\t"+pid+"\n") && strings.Contains(string(line), title)
	})
}

func TestReceiverWithoutADatabaseConfirmsNothing(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	b.copyLog()
	b.db.SQL("SET synchronous_commit = local", "CREATE ROLE narrow LOGIN REPLICATION")
	const lines = "host all,replication postgres all trust\nhost replication narrow all trust\n"
	b.check(b.db.WriteFile("pg_hba.conf", lines))
	b.db.Set("jit", "off") // Set waits for the reload.

	r := b.run(b.client, ReceiverConfig{DSN: b.db.DSN() + " user=narrow", Log: copiedLog})
	pgtest.Eventually(t, "the receiver to stream or to give its reason", func() bool {
		return r.Stats().Streams > 0 || strings.Contains(r.Stats().Problem, "btrlog pg doctor")
	})
	b.equal("the streams of the wrong log", r.Stats().Streams, 0)
}

// The receivers leave the note if the former log is in another cluster, or has other keys.
func TestALogThatItsServerHasLeftReplacesNoPrimary(t *testing.T) {
	for _, by := range []string{"init", "receiver"} {
		t.Run(by, func(t *testing.T) {
			v := newVault(t, pgtest.Options{})
			v.backup()
			v.insert(1)
			v.unfollow()
			b := &testbed{T: t, client: v.client, db: v.db}
			client := v.client
			if by == "receiver" {
				client = pgtest.NewCluster(t).Client()
			}
			result, err := Init(v.ctx, client, InitConfig{Source: Source{DSN: v.db.DSN(), Log: "new"},
				Role: "postgres", Move: true})
			v.check(err)
			b.equal("that the former log knows of the move", result.FormerLogKnows, by == "init")
			if by == "receiver" {
				b.run(v.client, ReceiverConfig{Log: vaultLog}).awaitFailure(0, ErrWrongServer, "bound to another log")
			}
			moved := b.run(client, ReceiverConfig{Log: "new"}).awaitState(Streaming)
			v.db.SQL("INSERT INTO t VALUES (2)")
			moved.stop()

			output := v.exits(3, "/", "pg", "restore", filepath.Join(v.db.Home, "restored"), "--no-start")
			v.says(output, `moved to log "new"`)
			v.says(v.exits(3, "/", "pg", "verify"), `moved to log "new"`)
			v.says(v.exits(0, "/", "pg", "status", v.db.DSN()), `moved to log "new"`)
			old, output := v.unpack("--copy")
			v.says(output, `moved to log "new"`)
			v.recovers(old, "1")
		})
	}
}

func TestALogThatItsServerReturnsToIsWholeAgain(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.record(b.db)
	standby.CatchUp(b.db)
	b.copyLog()
	isLeft := func(log string) bool {
		s, err := OpenSnapshot(b.ctx(), b.client, log)
		b.check(err)
		return s.checkNotLeft() != nil
	}
	_, err := b.initLog(copiedLog, true)
	b.check(err)
	b.refusesPromotion(standby, ErrWrongServer, copiedLog)
	_, err = b.initLog(testbedLog, true)
	b.check(err)
	b.equal("which logs are left", [2]bool{isLeft(testbedLog), isLeft(copiedLog)}, [2]bool{false, true})
}

func TestAReplacedPrimaryCannotMove(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.standby()
	b.record(b.db)
	b.copyLog()
	standby.CatchUp(b.db)
	standby.Promote()
	b.receive(standby.Port).stop()

	for _, move := range []bool{true, false} {
		_, err := b.initLog(copiedLog, move)
		if !errors.Is(err, ErrDiverged) || !strings.Contains(err.Error(), "pg_drop_replication_slot") {
			t.Fatalf("with Move = %t, init of the replaced primary returns %v", move, err)
		}
	}
	b.db.SQL("SELECT pg_drop_replication_slot('btrlog')")
	_, err := b.initLog("separate", false)
	b.check(err)
	s, err := OpenSnapshot(b.ctx(), b.client, testbedLog)
	b.check(err)
	b.check(s.checkNotLeft())
}

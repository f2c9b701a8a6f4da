package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/lab/rig/pgserver"
)

func TestFlushNeedsQuorum(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	r := b.receive(b.db.Port)
	b.nodes.StopNode(0)
	b.verify(b.db)
	b.nodes.StopNode(1)
	limit := b.flushed(b.db)
	flush, write := b.beginCommit(b.db, "on"), b.beginCommit(b.db, "remote_write")
	r.await("WAL to arrive", func(s ReceiverStats) bool { return s.Received > limit })
	b.awaitUpdates(b.db, 3*tickEvery)
	b.equal("confirmed by one node",
		b.db.SQL(b.sender(fmt.Sprintf("greatest(write_lsn, flush_lsn) > '%v'", limit))), "f")
	b.equal("waiting commits", b.waitingCommits(b.db), "2")
	b.nodes.StartNode(0)
	b.check(flush())
	b.check(write())
	b.verify(b.db)
}

func TestApplyIsNeverReported(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.receive(b.db.Port)
	b.beginCommit(b.db, "remote_apply")
	b.verify(b.db)
	b.awaitUpdates(b.db, tickEvery)
	b.equal("the applied LSN", b.db.SQL(b.sender("sync_state, replay_lsn IS NULL")), "sync|t")
	b.equal("waiting commits", b.waitingCommits(b.db), "1")
}

func TestConnectionOutlastsIdlenessAndLostQuorum(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	const timeout = 3 * time.Second
	b.db.Set("wal_sender_timeout", timeout.String())
	r := b.run(b.nodes.Client(func(c *btrlog.Config) { c.Timeout = timeout }), ReceiverConfig{})
	b.verify(b.db)
	pid := b.db.SQL(b.sender("pid"))
	b.awaitUpdates(b.db, 2*timeout) // also longer than serverTimeout
	b.nodes.StopNode(0)
	b.nodes.StopNode(1)
	b.write(b.db, windowBytes+4<<20)
	commit := b.beginCommit(b.db, "on")
	b.awaitUpdates(b.db, 3*timeout)
	r.awaitProblem("n1")
	b.nodes.StartNode(0)
	b.check(commit())
	r.await("the problem to clear", func(s ReceiverStats) bool { return s.Problem == "" })
	b.equal("the sending process", b.db.SQL(b.sender("pid")), pid)
	b.verify(b.db)
}

func TestAsynchronousCommitsAreStored(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	r := b.receive(b.db.Port)
	b.verify(b.db)
	before := b.lsn(b.db, "pg_current_wal_insert_lsn()")
	b.db.SQL("SET synchronous_commit = off", "INSERT INTO t VALUES (1)")
	r.awaitFlushed(before + 1)
}

// A receiver that confirms on a timer would need a tick for each commit. This test measures time,
// so it does not run in parallel.
func TestBecomingSynchronousNeedsNoRestartOrTimer(t *testing.T) {
	b := newTestbed(t)
	b.db.Set("synchronous_standby_names", "")
	r := b.run(b.client, ReceiverConfig{Name: "witness", Slot: "1st"})
	b.db.Await(b.sender("slot_name, state, sync_state"), "1st|streaming|async")
	b.db.Set("synchronous_standby_names", "ANY 1 (witness, standby)")
	b.db.Await(b.sender("sync_state"), "quorum")
	b.db.SQL("CHECKPOINT") // The checkpointer is the process that turns waiting on.
	pgtest.Eventually(t, "20 commits within 15 ticks", func() bool {
		began := time.Now()
		b.db.SQL("SET synchronous_commit = on", strings.Repeat("BEGIN; INSERT INTO t VALUES (1); COMMIT;", 20))
		return time.Since(began) < 15*tickEvery
	})
	b.verify(b.db)
	b.equal("streams", r.Stats().Streams, 1)
}

func TestFastShutdownEndsWithCheckpointInLog(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.db.Set("wal_sender_timeout", "0") // Only a confirmation can end the shutdown.
	b.receive(b.db.Port)
	var longest time.Duration
	for range 20 {
		b.load(b.db)
		began := time.Now()
		b.db.Stop()
		longest = max(longest, time.Since(began))
		control, err := pgserver.Run(b.ctx(), "pg_controldata", b.db.Dir)
		b.check(err)
		checkpoint := regexp.MustCompile(`checkpoint location: +(\S+)`).FindStringSubmatch(control)[1]
		// This fails unless the range ends exactly with a record.
		_, end := b.snapshot().End()
		dump, err := pgserver.Run(b.ctx(), "pg_waldump", "-p", b.db.Dir, "-s", checkpoint, "-e", end.String())
		if err != nil || !strings.Contains(dump, "CHECKPOINT_SHUTDOWN") {
			t.Fatalf("the log ends at %v, without the checkpoint at %s: %v\n%s", end, checkpoint, err, dump)
		}
		b.db.Start()
	}
	t.Logf("the longest shutdown took %v", longest)
	b.verify(b.db)
}

// PostgreSQL reveals an unconfirmed commit in two ways, and no standby can prevent either.
func TestUnconfirmedCommitsBecomeVisibleAfterCancelOrCrash(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	config, err := pgconn.ParseConfig(b.db.DSN() + " synchronous_commit=on")
	b.check(err)
	var warnings []string
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { warnings = append(warnings, n.Code) }
	c, err := pgconn.ConnectConfig(b.ctx(), config)
	b.check(err)
	defer c.Close(b.ctx())
	warnings = nil // Without template0, the login tells of the long name in the role's binding.
	canceled := c.Exec(b.ctx(), "INSERT INTO t VALUES (1)")
	b.db.Await("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'", "t")
	b.check(canceled.Close())
	b.equal("warnings", warnings, []string{"01000"})

	crashed := b.beginCommit(b.db, "on")
	b.equal("rows before the crash", b.db.SQL("SELECT count(*) FROM t"), "2")
	b.db.Kill()
	b.equal("the commit failed", crashed() != nil, true)
	b.equal("rows after the crash", b.db.Start().SQL("SELECT count(*) FROM t"), "3")
	b.record(b.db)
}

func TestServerCrashesUnderLoad(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.receive(b.db.Port)
	for range 3 {
		b.load(b.db)
		b.write(b.db, 700<<10)
		b.db.Kill()
		b.verify(b.db.Start())
	}
}

func TestHungNodeDoesNotBlockCommits(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	client, links := b.nodes.LinkedClient()
	b.run(client, ReceiverConfig{}).awaitState(Streaming)
	for _, link := range links {
		link.Cut()
		b.write(b.db, windowBytes+1<<20)
		b.commit(b.db)
		link.Mend()
	}
	b.verify(b.db)
}

func TestFullNodesDelayCommitsUntilArchiveReturns(t *testing.T) {
	t.Parallel()
	// The budget must exceed the window. A commit's small record can overtake a whole window, and
	// a node frees no file after that record until the overtaken records have been stored too.
	const budget = windowBytes + 12<<20
	b := newTestbed(t, func(c *node.Config) { c.DiskBudgetBytes, c.IdleRelease = budget, 100*time.Millisecond })
	r := b.run(b.nodes.Client(func(c *btrlog.Config) { c.Timeout = 2 * time.Second }), ReceiverConfig{})
	b.verify(b.db)
	b.nodes.Store.Fail(func(op, key string) bool { return op == "put" && strings.HasPrefix(key, "arch/") })
	b.write(b.db, budget+4<<20)
	commit := b.beginCommit(b.db, "on")
	r.awaitProblem("disk budget")
	b.equal("waiting commits", b.waitingCommits(b.db), "1")
	b.nodes.Store.Fail(nil)
	b.check(commit())
	b.verify(b.db)
}

func TestRestartAndPromotionNeedNoObjectStore(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.standby()
	b.record(b.db)
	b.receive(b.db.Port, standby.Port)
	b.nodes.Store.Fail(pgtest.Everything)
	b.db.Kill()
	b.write(b.db.Start(), 2<<20)
	b.commit(b.db)
	standby.CatchUp(b.db)
	b.db.Stop()
	standby.Promote()
	b.commit(standby)
	b.nodes.Store.Fail(nil)
	b.verify(standby)
}

// awaitArchived waits until the object store alone has the WAL that the server has flushed.
func (b *testbed) awaitArchived() {
	b.Helper()
	want := b.flushed(b.db)
	pgtest.Eventually(b, "the archive to reach "+want.String(), func() bool {
		s, err := OpenArchiveSnapshot(b.ctx(), b.client, testbedLog)
		return err == nil && s.end.last().End >= want
	})
}

func TestRefusedArchiveObjectStopsNothingElse(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	var refused, accepted atomic.Int64
	b.nodes.Store.Fail(func(op, key string) bool {
		if op != "put" || !strings.HasPrefix(key, "arch/") {
			return false
		}
		if strings.Contains(key, "/0000000000000001-") {
			return refused.Add(1) > 0
		}
		accepted.Add(1)
		return false
	})
	b.receive(b.db.Port)
	b.write(b.db, 4<<20)
	pgtest.Eventually(t, "later archive objects", func() bool { return refused.Load() > 0 && accepted.Load() > 0 })
	b.verify(b.db)
	b.nodes.Store.Fail(nil)
	b.awaitArchived()
}

func TestSegmentSwitchesAreArchived(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	r := b.receive(b.db.Port)
	for range 100 {
		b.db.SQL("INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()")
	}
	b.awaitArchived()
	r.stop() // The next receiver finds a log that ends with zeros.
	b.record(b.db)
}

func TestNodeIsReplacedInMidSegment(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.receive(b.db.Port)
	b.load(b.db)
	b.nodes.StopNode(0)
	b.nodes.Configs[0].ID, b.nodes.Configs[0].Dir = "n4", pgtest.TempDir(t)
	b.nodes.Configs[0].Listen = "127.0.0.1:0"
	b.nodes.StartNode(0)
	pgtest.Eventually(t, "the log to move", func() bool {
		to := btrlog.WriterOptions{Nodes: []string{"n2", "n3", "n4"}, NoAppends: true}
		_, err := b.client.OpenWriter(b.ctx(), testbedLog, to)
		return err == nil
	})
	b.commit(b.db)
	b.awaitArchived()
	b.nodes.StopNode(1)
	b.verify(b.db)
	b.awaitArchived()
}

func TestLogEqualsPgReceivewalAcrossPromotions(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	primary, standby := b.db, b.standby()
	both, dir := pgtest.DSN(primary.Port, standby.Port), pgtest.TempDir(t)
	b.run(b.client, ReceiverConfig{DSN: both + " target_session_attrs=read-write"}).awaitState(Streaming)
	var start LSN
	for timeline := Timeline(1); timeline <= 11; timeline++ {
		witness, err := pgserver.Spawn(
			pgserver.Command(t.Context(), "pg_receivewal", "-d", primary.DSN(),
				"-D", dir, "--synchronous", "--no-loop"))
		b.check(err)
		primary.Await("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND flush_lsn >= "+
			"pg_current_wal_flush_lsn() AND application_name IN ('pg_receivewal', 'standby')", "2")
		if timeline == 1 {
			start = b.snapshot().Identity().SegmentStart(b.flushed(primary))
		}
		b.write(primary, int(timeline%3)*600<<10)
		b.load(primary)
		primary.Stop()
		b.check(witness.Kill())

		s := b.snapshot()
		b.equal("the log's timeline", s.end.last().Timeline, timeline)
		b.compare(Span{timeline, start, s.end.last().End}, dir)
		got, _ := s.History(timeline)
		want, _ := os.ReadFile(filepath.Join(dir, fmt.Sprintf("%08X.history", timeline)))
		b.equal("the history file", string(got), string(want))

		standby.Promote()
		b.check(primary.Follow(standby.Port))
		primary, standby = standby, primary.Start()
	}
	b.verify(primary)
}

// The nodes allocate in this process too, so the test selects allocations by their call stack. It
// must not run in parallel with other receivers.
func TestRelayDoesNotAllocatePerChunk(t *testing.T) {
	b := newTestbed(t)
	b.receive(b.db.Port)
	const commits = 1500
	run := func() {
		b.db.SQL("SET synchronous_commit = on", strings.Repeat("BEGIN; INSERT INTO t VALUES (1); COMMIT;", commits))
	}
	run() // fills the writer's cache
	defer func(rate int) { runtime.MemProfileRate = rate }(runtime.MemProfileRate)
	runtime.MemProfileRate = 1
	before := relayAllocations()
	run()
	var total int64
	for site, n := range relayAllocations() {
		if n -= before[site]; n > 0 {
			total += n
			t.Logf("%d allocations in %s", n, site)
		}
	}
	if total > commits/2 { // A wait that takes unusually long may allocate.
		t.Fatalf("%d commits caused %d allocations", commits, total)
	}
}

func relayAllocations() map[string]int64 {
	runtime.GC() // The profile is up to two collections old.
	runtime.GC()
	n, _ := runtime.MemProfile(nil, true)
	records := make([]runtime.MemProfileRecord, n+1000)
	n, _ = runtime.MemProfile(records, true)
	sites := map[string]int64{}
	for _, record := range records[:n] {
		var stack string
		for frames, more := runtime.CallersFrames(record.Stack()), true; more; {
			var frame runtime.Frame
			frame, more = frames.Next()
			if stack += " " + filepath.Base(frame.Function); strings.HasSuffix(stack, "(*relay).run") {
				sites[stack] += record.AllocObjects
			}
		}
	}
	return sites
}

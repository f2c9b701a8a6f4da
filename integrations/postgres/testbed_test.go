package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/node"
)

// testbed is a log and a primary with the table t. Only the statements of commit and beginCommit
// wait for a receiver. The servers keep all their WAL, so that it can be compared with the log.
type testbed struct {
	*testing.T
	nodes  *pgtest.Cluster
	client *btrlog.Client
	db     *pgtest.DB
}

const testbedLog = "wal"

func newTestbed(t *testing.T, changes ...func(*node.Config)) *testbed {
	b := &testbed{T: t, nodes: pgtest.NewCluster(t, changes...)}
	b.client = b.nodes.Client()
	_, err := b.client.Create(b.ctx(), testbedLog,
		btrlog.LogOptions{Positions: true, SegmentBytes: 1 << 20, FlushAge: time.Second})
	b.check(err)
	b.db = b.newServer().Start()
	b.db.SQL("CREATE TABLE t (n int)")
	return b
}

func (b *testbed) ctx() context.Context { return pgtest.Context(b) }

func (b *testbed) check(err error) { b.Helper(); pgtest.Check(b, err) }

func (b *testbed) equal(what string, got, want any) {
	b.Helper()
	if !reflect.DeepEqual(got, want) {
		b.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// newServer returns a stopped server in the state that the primary had before its first start.
func (b *testbed) newServer(settings ...string) *pgtest.DB {
	return pgtest.NewDB(b, pgtest.Options{Settings: append([]string{
		"synchronous_standby_names = btrlog", "synchronous_commit = local", "wal_keep_size = 1GB",
	}, settings...)})
}

// standby returns a standby of the first primary that has caught up.
func (b *testbed) standby(settings ...string) *pgtest.DB {
	b.Helper()
	standby := b.newServer(settings...)
	b.check(standby.Follow(b.db.Port))
	standby.Start().CatchUp(b.db)
	return standby
}

// detach makes a standby fall behind.
func (b *testbed) detach(standby *pgtest.DB) {
	standby.Set("primary_conninfo", "")
	standby.Await("SELECT count(*) FROM pg_stat_wal_receiver", "0")
}

func (b *testbed) lsn(db *pgtest.DB, expression string) LSN {
	b.Helper()
	lsn, err := ParseLSN(db.SQL("SELECT " + expression))
	b.check(err)
	return lsn
}

func (b *testbed) flushed(db *pgtest.DB) LSN { return b.lsn(db, "pg_current_wal_flush_lsn()") }

func (b *testbed) commit(db *pgtest.DB) {
	b.Helper()
	db.SQL("SET synchronous_commit = on", "INSERT INTO t VALUES (1)")
}

// write commits one WAL record of about the given size, without waiting for a receiver.
func (b *testbed) write(db *pgtest.DB, size int) {
	b.Helper()
	db.SQL(fmt.Sprintf("SELECT pg_logical_emit_message(true, '', repeat(md5(random()::text) || '.', %d))", size/33))
}

// beginCommit starts a commit that must wait. The returned function waits for its result.
func (b *testbed) beginCommit(db *pgtest.DB, level string) func() error {
	b.Helper()
	c, err := db.Connect(b.ctx())
	b.check(err)
	ctx, pid, result := b.ctx(), c.PID(), make(chan error, 1)
	go func() {
		defer c.Close(ctx)
		_, err := pgtest.Exec(ctx, c, "SET synchronous_commit = "+level+"; INSERT INTO t VALUES (1)")
		result <- err
	}()
	pgtest.Eventually(b, "the commit to wait", func() bool {
		if len(result) > 0 {
			b.Fatalf("a commit with synchronous_commit = %s did not wait: %v", level, <-result)
		}
		return db.SQL(fmt.Sprint("SELECT wait_event FROM pg_stat_activity WHERE pid = ", pid)) == "SyncRep"
	})
	return func() error { return <-result }
}

func (b *testbed) waitingCommits(db *pgtest.DB) string {
	return db.SQL("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
}

// load commits in the background until the server goes away. It returns after the first commit.
func (b *testbed) load(db *pgtest.DB) {
	c, err := db.Connect(b.ctx())
	b.check(err)
	const sql = "SET synchronous_commit = on; INSERT INTO t SELECT generate_series(1, 20)"
	_, err = pgtest.Exec(b.ctx(), c, sql)
	b.check(err)
	var wg sync.WaitGroup
	b.Cleanup(wg.Wait)
	wg.Go(func() {
		defer c.Close(b.Context())
		for pace := time.Tick(5 * time.Millisecond); err == nil; <-pace { // The pause saves CPU time.
			_, err = pgtest.Exec(b.Context(), c, sql)
		}
	})
}

// sender returns a query about the server process that streams from the slot.
func (*testbed) sender(columns string) string {
	return "SELECT " + columns + " FROM pg_stat_replication JOIN pg_replication_slots ON pid = active_pid"
}

// awaitUpdates waits until the server has received status updates that span the given time.
func (b *testbed) awaitUpdates(db *pgtest.DB, d time.Duration) {
	b.Helper()
	db.Await(b.sender("reply_time > '"+time.Now().Add(d).Format(time.RFC3339Nano)+"'"), "t")
}

func (b *testbed) snapshot() *Snapshot {
	b.Helper()
	s, err := OpenSnapshot(b.ctx(), b.client, testbedLog)
	b.check(err)
	return s
}

// verify commits once more, and then compares the whole log with the server's files.
func (b *testbed) verify(db *pgtest.DB) {
	b.Helper()
	before := b.flushed(db)
	b.commit(db)
	s := b.snapshot()
	timeline, end := s.End()
	if end <= before {
		b.Fatalf("the log ends at %v, but a commit after %v was acknowledged", end, before)
	}
	b.compare(Span{timeline, s.end.Extents[0].Start, end}, filepath.Join(db.Dir, "pg_wal"))
}

// compare checks a span of the log against the WAL files in a directory.
func (b *testbed) compare(span Span, dir string) {
	b.Helper()
	s := b.snapshot()
	lineage, err := s.Lineage(span.Timeline)
	b.check(err)
	var got bytes.Buffer
	b.check(s.ReadWAL(b.ctx(), span, &got))
	if !bytes.Equal(got.Bytes(), b.readFiles(dir, s.Identity(), lineage, span.Start, span.End)) {
		b.Fatalf("the log differs from %s within %v", dir, span)
	}
}

func (b *testbed) readFiles(dir string, id Identity, lineage Lineage, from, to LSN) []byte {
	b.Helper()
	var wal []byte
	first, size := id.SegmentStart(from), LSN(id.SegmentBytes)
	for at := first; at < to; at += size {
		path := filepath.Join(dir, id.SegmentName(lineage.At(at+size-1).Timeline, at))
		file, err := os.ReadFile(path + ".partial")
		if err != nil {
			file, err = os.ReadFile(path)
		}
		b.check(err)
		wal = append(wal, file...)
	}
	return wal[from-first : to-first]
}

// testbedReceiver is a Receiver that runs in the background.
type testbedReceiver struct {
	*Receiver
	b      *testbed
	cancel func()
	ended  context.Context
	err    error
}

// run starts a receiver. The default DSN names the first primary.
func (b *testbed) run(client *btrlog.Client, config ReceiverConfig) *testbedReceiver {
	b.Helper()
	config.DSN, config.Log = cmp.Or(config.DSN, b.db.DSN()), cmp.Or(config.Log, testbedLog)
	config.Logger = pgtest.Logger(b, slog.LevelInfo)
	receiver, err := NewReceiver(client, config)
	b.check(err)
	ctx, cancel := context.WithCancel(b.Context())
	ended, end := context.WithCancel(context.Background())
	r := &testbedReceiver{Receiver: receiver, b: b, cancel: cancel, ended: ended}
	go func() {
		defer end()
		r.err = r.Run(ctx)
	}()
	b.Cleanup(r.stop)
	return r
}

// receive starts a receiver for the servers on the given ports, and waits until it streams.
func (b *testbed) receive(ports ...int) *testbedReceiver {
	b.Helper()
	return b.run(b.client, ReceiverConfig{DSN: pgtest.DSN(ports...)}).awaitState(Streaming)
}

// record runs a receiver until the log has all of a server's WAL.
func (b *testbed) record(db *pgtest.DB) {
	b.Helper()
	r := b.receive(db.Port)
	b.verify(db)
	r.stop()
	db.Await("SELECT active FROM pg_replication_slots", "f")
}

// refuses checks that a new receiver fails and leaves the log's WAL unchanged.
func (b *testbed) refuses(config ReceiverConfig, kind error, phrases ...string) {
	b.Helper()
	before := b.snapshot().end.catalog
	b.run(b.client, config).awaitFailure(0, kind, phrases...)
	after := b.snapshot().end.catalog
	after.Refused = before.Refused
	b.equal("the catalog after a refusal", after, before)
}

// awaitFailure waits for Run to fail without exceeding a number of streams. The kind may be nil.
func (r *testbedReceiver) awaitFailure(streams int, kind error, phrases ...string) {
	r.b.Helper()
	pgtest.Eventually(r.b, "Run to fail", func() bool { return r.ended.Err() != nil || r.Stats().Streams > streams })
	if r.ended.Err() == nil {
		r.b.Fatal("the receiver has accepted the server")
	}
	err := r.err
	r.err = nil
	if err == nil || kind != nil && !errors.Is(err, kind) {
		r.b.Fatalf("Run returned %v, want %v", err, kind)
	}
	for _, phrase := range phrases {
		if !strings.Contains(err.Error(), phrase) {
			r.b.Fatalf("the error does not mention %q: %v", phrase, err)
		}
	}
}

func (r *testbedReceiver) stop() {
	r.cancel()
	select {
	case <-r.ended.Done():
		r.b.check(r.err)
	case <-time.After(pgtest.Patience):
		r.b.Fatal("Run did not return after its context ended")
	}
}

func (r *testbedReceiver) await(what string, ok func(ReceiverStats) bool) *testbedReceiver {
	r.b.Helper()
	pgtest.Eventually(r.b, what, func() bool { return r.ended.Err() != nil || ok(r.Stats()) })
	if r.ended.Err() != nil {
		r.b.Fatalf("waiting for %s: Run returned %v", what, r.err)
	}
	return r
}

func (r *testbedReceiver) awaitState(state ReceiverState) *testbedReceiver {
	r.b.Helper()
	return r.await("the state "+string(state), func(s ReceiverStats) bool { return s.State == state })
}

func (r *testbedReceiver) awaitProblem(phrase string) *testbedReceiver {
	r.b.Helper()
	return r.await("the problem "+phrase, func(s ReceiverStats) bool { return strings.Contains(s.Problem, phrase) })
}

func (r *testbedReceiver) awaitFlushed(lsn LSN) *testbedReceiver {
	r.b.Helper()
	return r.await("a flush of "+lsn.String(), func(s ReceiverStats) bool { return s.Flushed >= lsn })
}

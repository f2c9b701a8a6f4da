package postgres

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// plainRole creates a role that may only replicate, and returns a suffix for a DSN.
func (b *testbed) plainRole() string {
	b.db.SQL("CREATE ROLE plain LOGIN REPLICATION PASSWORD 'secret'")
	return " user=plain"
}

// timeCommit reports the wait, but does not limit it, because the machine may be busy.
func (b *testbed) timeCommit() {
	b.Helper()
	began := time.Now()
	b.commit(b.db)
	b.Logf("the commit took %v", time.Since(began))
}

func TestThreeReceiversTakeTurns(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	config := ReceiverConfig{DSN: b.db.DSN() + b.plainRole(), TakeoverAfter: time.Hour} // A free slot is enough.
	var all []*testbedReceiver
	for range 3 {
		all = append(all, b.run(b.nodes.Client(), config))
	}
	b.load(b.db)
	for len(all) > 0 {
		b.timeCommit()
		var active int
		pgtest.Eventually(t, "one receiver to stream and the others to stand by", func() bool {
			count := map[ReceiverState]int{}
			for i, r := range all {
				state := r.Stats().State
				if count[state]++; state == Streaming {
					active = i
				}
			}
			return count[Streaming] == 1 && count[StandingBy] == len(all)-1
		})
		b.verify(b.db)
		all[active].stop()
		all = slices.Delete(all, active, active+1)
	}
}

func TestIdleReceiverIsNotReplaced(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.receive(b.db.Port)
	config := ReceiverConfig{TakeoverAfter: 4 * time.Second}
	second := b.run(b.nodes.Client(), config).awaitState(StandingBy)
	b.awaitUpdates(b.db, config.TakeoverAfter*3/2)
	b.equal("takeovers", second.Stats().Takeovers, 0)
}

func TestReceiverCutOffFromServerIsReplaced(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.db.Set("wal_sender_timeout", "0") // The server never frees the slot by itself.
	role, link := b.plainRole(), pgtest.NewLink(t, b.db.Port)
	first := b.run(b.nodes.Client(), ReceiverConfig{DSN: pgtest.DSN(link.Port) + role}).awaitState(Streaming)
	second := b.run(b.nodes.Client(), ReceiverConfig{DSN: b.db.DSN() + role}).awaitState(StandingBy)
	link.Cut()
	b.write(b.db, 12<<20) // fills the socket, so that the server process blocks
	b.timeCommit()
	link.Mend()
	first.awaitState(StandingBy)
	second.stop()
	b.verify(b.db)
}

func TestReceiverCutOffFromNodesIsReplaced(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	client, links := b.nodes.LinkedClient()
	first := b.run(client, ReceiverConfig{}).awaitState(Streaming)
	second := b.run(b.nodes.Client(), ReceiverConfig{}).awaitState(StandingBy)
	b.load(b.db)
	links[0].Cut() // The third node still receives records that will never be confirmed.
	links[1].Cut()
	b.timeCommit()
	second.awaitState(Streaming)
	links[0].Mend()
	links[1].Mend()
	first.awaitState(StandingBy)
	second.stop()
	b.verify(b.db)
}

func TestReceiverThatGetsNoRepliesIsReplaced(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	client, links := b.nodes.LinkedClient()
	first := b.run(client, ReceiverConfig{}).awaitState(Streaming)
	second := b.run(b.nodes.Client(), ReceiverConfig{}).awaitState(StandingBy)
	for _, link := range links {
		link.CutReplies()
	}
	b.timeCommit()
	for _, link := range links {
		link.Mend()
	}
	first.awaitState(StandingBy)
	second.stop()
	b.verify(b.db)
}

// The first receiver can log in, but each stream times out. It sends heartbeats while it tries.
func TestReceiverThatFailsSlowlyIsReplaced(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	first, err := NewReceiver(b.nodes.Client(),
		ReceiverConfig{DSN: b.db.DSN(), Log: testbedLog, Logger: pgtest.Logger(t, slog.LevelInfo)})
	b.check(err)
	first.hosts[0].config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		return streamless{c}, err
	}
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() { _ = first.Run(t.Context()) })
	pgtest.Eventually(t, "the first takeover", func() bool { return first.Stats().Takeovers > 0 })
	b.run(b.nodes.Client(), ReceiverConfig{})
	b.timeCommit()
}

// streamless is a connection that loses every request for WAL.
type streamless struct{ net.Conn }

func (c streamless) Write(data []byte) (int, error) {
	if bytes.Contains(data, []byte("START_REPLICATION")) {
		return len(data), nil
	}
	return c.Conn.Write(data)
}

func TestLoneReceiverReplacesDeadConnection(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.db.Set("wal_sender_timeout", "0")
	one, other := pgtest.NewLink(t, b.db.Port), pgtest.NewLink(t, b.db.Port)
	other.Cut()
	b.receive(one.Port, other.Port)
	one.Cut()
	other.Mend()
	b.verify(b.db)
}

func TestTakeoverWithMaxConnectionsExhausted(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.db.Set("wal_sender_timeout", "0")
	role, link := b.plainRole(), pgtest.NewLink(t, b.db.Port)
	b.run(b.client, ReceiverConfig{DSN: pgtest.DSN(link.Port) + role}).awaitState(Streaming)
	link.Cut()
	var commits []func() error
	pgtest.Eventually(t, "all connections to be in use", func() bool {
		if c, err := b.db.Connect(b.ctx()); err == nil {
			t.Cleanup(func() { _ = c.Close(t.Context()) })
			commits = append(commits, c.Exec(b.ctx(), "SET synchronous_commit = on; INSERT INTO t VALUES (1)").Close)
		}
		return len(commits) == 30
	})
	_, err := b.db.Connect(b.ctx())
	b.equal("the error of one more connection", sqlState(err), "53300")
	b.run(b.nodes.Client(), ReceiverConfig{DSN: b.db.DSN() + role})
	for _, commit := range commits {
		b.check(commit())
	}
}

// The first receiver does not know that it is fenced. The server has removed the WAL that it would
// need next, and the object store cannot tell it about its successor.
func TestFencedReceiverDoesNotReportGap(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	// Without the object store, a writer believes its nodes only after the timeout.
	client, links := b.nodes.LinkedClient(func(config *btrlog.Config) { config.Timeout = 10 * time.Second })
	server := pgtest.NewLink(t, b.db.Port)
	first := b.run(client, ReceiverConfig{DSN: pgtest.DSN(server.Port)})
	b.verify(b.db)
	for _, link := range append(links, server) {
		link.Cut()
	}
	first.awaitState(Connecting)
	b.receive(b.db.Port)
	b.write(b.db, 2<<20)
	b.commit(b.db)
	b.recycle(b.db)
	b.nodes.Store.Fail(pgtest.Everything)
	server.Mend()
	const connected = "SELECT count(*) > 1 FROM pg_stat_replication WHERE application_name = 'btrlog'"
	b.db.Await(connected, "t")
	for _, link := range links {
		link.Mend()
	}
	b.db.Await(connected, "f")
	b.nodes.Store.Fail(nil)
	first.awaitState(StandingBy)
}

// A receiver exits when it has refused every host. A refusal from before its last stream must not
// count, because that host may have been repaired.
func TestOldRefusalDoesNotEndReceiver(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.record(b.db)
	clone := b.newServer().Start()
	right, wrong := pgtest.NewLink(t, b.db.Port), pgtest.NewLink(t, clone.Port)
	right.Cut()
	r := b.run(b.client, ReceiverConfig{DSN: pgtest.DSN(wrong.Port, right.Port)}).awaitProblem("diverged")
	wrong.Cut()
	right.Mend()
	b.verify(b.db)

	b.db.Stop()
	clone.Stop()
	b.db.Port, clone.Port = clone.Port, b.db.Port
	b.db.Start()
	clone.Start()
	r.awaitProblem("diverged")
	wrong.Mend()
	b.verify(b.db)
}

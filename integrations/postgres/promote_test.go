package postgres

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

// candidate returns a standby whose commits would wait for the log. It looks into pg_wal only once
// an hour by itself.
func (b *testbed) candidate(primary int) *pgtest.DB {
	b.Helper()
	db := b.newServer("synchronous_commit = on", "wal_retrieve_retry_interval = 1h", "wal_receiver_timeout = 0")
	b.check(db.Follow(primary))
	db.Start().CatchUp(b.db)
	return db
}

func (b *testbed) promote(db *pgtest.DB, changes ...func(*PromoteConfig)) (Promotion, error) {
	config := PromoteConfig{Source: Source{DSN: db.DSN(), Log: testbedLog}, Dir: db.Dir,
		Logger: pgtest.Logger(b, slog.LevelInfo)}
	for _, change := range changes {
		change(&config)
	}
	return Promote(b.ctx(), b.client, config)
}

func (b *testbed) mustPromote(db *pgtest.DB, changes ...func(*PromoteConfig)) Promotion {
	b.Helper()
	p, err := b.promote(db, changes...)
	b.check(err)
	return p
}

// refusesPromotion also checks that the log was not even opened.
func (b *testbed) refusesPromotion(db *pgtest.DB, kind error, phrase string, changes ...func(*PromoteConfig)) {
	b.Helper()
	before := b.snapshot()
	_, err := b.promote(db, changes...)
	if err == nil || kind != nil && !errors.Is(err, kind) || !strings.Contains(err.Error(), phrase) {
		b.Fatalf("got %v, want %v and %q", err, kind, phrase)
	}
	after := b.snapshot()
	b.equal("the seal", after.end.Seal, before.end.Seal)
	if !errors.Is(err, ErrSealed) {
		b.equal("the epoch", after.info.Epoch, before.info.Epoch)
	}
}

func (b *testbed) rows(db *pgtest.DB) string { return db.SQL("SELECT count(*) FROM t") }

func replacing(name string) func(*PromoteConfig) { return func(c *PromoteConfig) { c.Replace = name } }

func TestPromotedStandbyHasEveryCommitOfALivingPrimary(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	link := pgtest.NewLink(t, b.db.Port)
	standby := b.candidate(link.Port)
	receivers := []*testbedReceiver{b.receive(b.db.Port, standby.Port),
		b.run(b.client, ReceiverConfig{DSN: pgtest.DSN(b.db.Port, standby.Port)})}
	link.Cut() // The standby's WAL receiver now waits for ever.
	b.write(b.db, 3<<20)
	b.db.SQL("SELECT pg_switch_wal()")
	b.commit(b.db)
	b.equal("the standby's rows", b.rows(standby), "0")

	p := b.mustPromote(standby)
	b.equal("the standby's rows", b.rows(standby), "1")
	b.equal("the repeated seal", b.mustPromote(standby).Seal, p.Seal)
	b.beginCommit(b.db, "on")
	for _, r := range receivers {
		r.awaitProblem("sealed")
	}
	record, err := b.snapshot().reader.Read(b.ctx(), b.snapshot().tail, nil)
	b.check(err)
	if !isKind(record, kindSeal) {
		t.Fatalf("the last record begins with %q, which a receiver without seals would accept", record[:prefixBytes])
	}
	findings, err := Doctor(b.ctx(), b.client, Source{DSN: pgtest.DSN(b.db.Port, standby.Port), Log: testbedLog})
	b.check(err)
	if !strings.HasPrefix(findingsText(findings), "problem seal: commits are blocked") {
		t.Errorf("doctor finds:\n%s", findingsText(findings))
	}

	standby.Promote()
	b.verify(standby)
	b.equal("the old primary's waiting commits", b.waitingCommits(b.db), "1")
	b.equal("the seal", b.snapshot().end.Seal, Seal{})
	b.equal("a repeat on the new primary", b.mustPromote(standby).Primary, true)
	b.refusesPromotion(b.db, ErrDiverged, "former primary")

	// Both are primaries now, and the former one comes first.
	both := pgtest.DSN(b.db.Port, standby.Port)
	status, err := ReadStatus(b.ctx(), b.client, Source{DSN: both, Log: testbedLog})
	b.check(err)
	b.equal("the primary in the status", status.Primary.Timeline, Timeline(2))
	backup, err := TakeBackup(b.ctx(), b.client, BackupConfig{DSN: both, Log: testbedLog, Fast: true})
	b.check(err)
	b.equal("the backup's timeline", backup.Timeline, Timeline(2))
}

func TestSealOutlastsTheWALOfACandidateThatWasAhead(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.record(b.db)
	b.write(b.db, 4<<20)
	standby.CatchUp(b.db)
	sealed := b.mustPromote(standby).Seal
	standby.Promote()

	// A receiver stops after the first bytes of the new primary.
	w, err := asPostgres(b.client).OpenWriter(b.ctx(), testbedLog, btrlog.WriterOptions{})
	b.check(err)
	r := resumption{Receiver: &Receiver{config: ReceiverConfig{Slot: DefaultName, Name: DefaultName}}}
	r.log, err = newAppender(b.ctx(), b.client, w)
	b.check(err)
	r.conn, err = connectPrimary(b.ctx(), standby.DSN(), modePhysical)
	b.check(err)
	defer r.conn.close()
	r.server, err = r.conn.identify(b.ctx())
	b.check(err)
	next, err := r.plan(b.ctx())
	b.check(err)
	wal, err := r.fetch(b.ctx(), sealed.End, sealed.End+100)
	b.check(err)
	b.check(r.log.appendCatalog(b.ctx(), next))
	b.check(r.log.appendChunk(b.ctx(), append(make([]byte, chunkHeaderBytes), wal...), 1))
	b.check(w.Close(b.ctx()))
	b.equal("the seal in the rest of the old timeline", b.snapshot().end.Seal, sealed)
	b.refuses(ReceiverConfig{AcceptAnyTimeline: true, AcceptTimeline: 1}, ErrDiverged, "sealed", "--replace")
	b.receive(standby.Port)
	b.verify(standby)
}

func TestOnlyOneCandidateWinsAndCanBeReplaced(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standbys := []*pgtest.DB{b.candidate(b.db.Port), b.candidate(b.db.Port)}
	b.detach(standbys[0])
	b.detach(standbys[1])
	b.record(b.db)
	b.db.Kill()

	var wg sync.WaitGroup
	errs := make([]error, 2)
	for i, db := range standbys {
		wg.Go(func() { _, errs[i] = b.promote(db) })
	}
	wg.Wait()
	if errs[0] != nil {
		standbys[0], standbys[1], errs[0], errs[1] = standbys[1], standbys[0], errs[1], errs[0]
	}
	if errs[0] != nil || !errors.Is(errs[1], ErrSealed) {
		t.Fatalf("the candidates got %v", errs)
	}
	winner := standbys[0]
	other := standbys[1]
	first := b.snapshot().end.Seal
	b.refusesPromotion(other, ErrSealed, "--replace "+first.Candidate, replacing("somebody else"),
		func(c *PromoteConfig) { c.ReplaceAfter = time.Hour })

	winner.Promote() // No receiver sees this.
	b.equal("the replacement's timeline", b.mustPromote(other, replacing(first.Candidate)).Seal.Next, Timeline(3))
	b.refuses(ReceiverConfig{DSN: winner.DSN()}, ErrDiverged, "starts timeline 3")

	// A restart must not fail at the file that reserves timeline 2.
	other.Kill()
	program := b.nodes.Command().Path
	b.check(other.Configure(fmt.Sprintf("restore_command = '%s pg wal-get --log %s --nodes %s %%f %%p'",
		program, testbedLog, b.nodes.Addresses())))
	b.equal("the timeline after a restart", b.mustPromote(other.Start()).Seal.Next, Timeline(3))
	other.Promote()
	b.receive(winner.Port, other.Port)
	b.verify(other)
	b.equal("the timelines", b.snapshot().Timelines(), []Timeline{1, 3})
	b.equal("the rows", b.rows(other), "2")
}

func TestCandidateCrossesATimelineThatItMissed(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	second, third := b.candidate(b.db.Port), b.candidate(b.db.Port)
	b.detach(third)
	b.receive(b.db.Port, second.Port, third.Port)
	b.commit(b.db)
	b.db.Kill()
	b.mustPromote(second)
	second.Promote()
	b.write(second, 2<<20)
	b.commit(second)
	second.Kill()
	b.equal("the timeline", b.mustPromote(third).Seal.Next, Timeline(3))
	third.Promote()
	b.commit(third)
	b.equal("the rows", b.rows(third), "3")
}

func TestPromoteRefusesWithoutStoppingThePrimary(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.receive(b.db.Port)
	b.commit(b.db)
	for _, c := range []struct {
		name, bad, good string
		kind            error
	}{
		{"synchronous_standby_names", "ANY 1 (btrlog, other)", "btrlog", ErrUnprotected},
		{"synchronous_standby_names", "", "btrlog", ErrUnprotected},
		{"synchronous_commit", "local", "on", ErrUnprotected},
		{"recovery_min_apply_delay", "1h", "0", nil},
	} {
		standby.Set(c.name, c.bad)
		b.refusesPromotion(standby, c.kind, c.name)
		standby.Set(c.name, c.good)
	}
	b.db.SQL("ALTER DATABASE postgres SET synchronous_commit = off")
	b.commit(b.db)
	standby.CatchUp(b.db)
	b.refusesPromotion(standby, ErrUnprotected, "DATABASE postgres")
	b.db.SQL("ALTER DATABASE postgres RESET synchronous_commit")
	b.commit(b.db)
	standby.CatchUp(b.db)
	pgtest.Eventually(t, "the primary's own setting to be found", func() bool {
		hosts, err := parseHosts(pgtest.DSN(standby.Port, b.db.Port))
		b.check(err)
		primaries := findPrimaries(b.ctx(), hosts, DefaultName)
		return len(primaries) == 1 && primaries[0].view.serverLevel().value == "local"
	})

	standby.SQL("SELECT pg_wal_replay_pause()")
	b.refusesPromotion(standby, nil, "paused")
	standby.SQL("SELECT pg_wal_replay_resume()")
	b.refusesPromotion(standby, ErrWrongServer, "does not run in", func(c *PromoteConfig) { c.Dir = b.db.Dir })
	b.refusesPromotion(standby, nil, "no server is running", func(c *PromoteConfig) { c.Dir = pgtest.TempDir(t) })
	b.commit(b.db)
}

func TestPromoteRefusesNothingThatCannotSaveACommit(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.db.SQL("CREATE ROLE nightly", "ALTER ROLE nightly SET synchronous_commit = off",
		"CREATE ROLE reports", "ALTER ROLE reports SET synchronous_commit = remote_apply",
		"CREATE DATABASE bulk TEMPLATE postgres", "ALTER DATABASE bulk SET synchronous_commit = local")
	b.record(b.db)
	standby.CatchUp(b.db)

	// No receiver runs, so only the standby's stream shows that the primary lives.
	standby.Set("synchronous_standby_names", "")
	b.refusesPromotion(standby, ErrUnprotected, "the old primary is alive")
	b.db.Kill()
	standby.Await("SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'", "0")
	standby.Set("synchronous_standby_names", "other")
	b.refusesPromotion(standby, ErrUnprotected, "another standby may have commits")

	standby.Set("synchronous_standby_names", "")
	standby.Set("recovery_min_apply_delay", "1h")
	standby.SQL("SELECT pg_wal_replay_pause()")
	b.mustPromote(standby)
	standby.Promote()
	b.equal("the rows", b.rows(standby), "1")
}

func TestPromoteRefusesAPausedStandbyThatLacksCommits(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.detach(standby)
	b.record(b.db)
	b.db.Kill()
	standby.SQL("SELECT pg_wal_replay_pause()")
	b.refusesPromotion(standby, nil, "paused")
}

func TestPromoteRefusesAStandbyOfAnotherHistory(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	b.db.Stop()
	twin := b.db.Clone().Start()
	follower := b.db.Clone()
	b.db.Start()
	rogue := b.candidate(b.db.Port)
	b.detach(rogue)
	b.record(b.db)

	// The twin has the log's identity and timeline, and more WAL.
	b.check(follower.Follow(twin.Port))
	follower.Start().Set("synchronous_commit", "on")
	b.write(twin, 100<<10)
	follower.CatchUp(twin)
	b.refusesPromotion(follower, ErrDiverged, "different WAL")

	rogue.Promote()
	rogue.SQL("CHECKPOINT")
	follower = rogue.Standby()
	follower.CatchUp(rogue)
	b.refusesPromotion(follower, ErrDiverged, "pg_rewind")
	findings, err := Doctor(b.ctx(), b.client, Source{DSN: pgtest.DSN(b.db.Port, follower.Port), Log: testbedLog})
	b.check(err)
	if text := findingsText(findings); !strings.Contains(text, "its history leaves that of the log's timeline 1") {
		t.Errorf("doctor finds:\n%s", text)
	}
}

func TestPromoteCommand(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	standby := b.candidate(b.db.Port)
	b.detach(standby)
	b.record(b.db)
	promote := func(want int, flags ...string) string {
		t.Helper()
		stdout, stderr, code := b.nodes.Run(append([]string{"pg", "promote", "--log", testbedLog, "--timeout=1m",
			standby.Dir, standby.DSN()}, flags...)...)
		if code != want {
			t.Fatalf("%q exited with %d, want %d: %s%s", flags, code, want, stdout, stderr)
		}
		return stdout + stderr
	}
	standby.Set("synchronous_standby_names", "ANY 1 (btrlog, other)")
	promote(9)
	if out := promote(0, "--accept-unprotected", "--candidate=a"); !strings.Contains(out, "pg_ctl promote -D") {
		t.Errorf("no next step in %q", out)
	}
	promote(10, "--accept-unprotected", "--candidate=b")
	if out := promote(0, "--accept-unprotected", "--candidate=b", "--replace-after=1ns", "--json"); !strings.Contains(
		strings.Join(strings.Fields(out), ""), `"candidate":"b","next":3`) {
		t.Errorf("the replacement printed %q", out)
	}
	if left, _ := filepath.Glob(filepath.Join(standby.Dir, "pg_wal", "xlogtemp*")); len(left) > 0 {
		t.Errorf("%q remain", left)
	}
	if _, err := os.Stat(filepath.Join(standby.Dir, "standby.signal")); err != nil {
		t.Errorf("the server is no longer a standby: %v", err)
	}
}

func TestReceiversDoNotFenceEachOtherOverARefusedServer(t *testing.T) {
	t.Parallel()
	b := newTestbed(t)
	fork := b.standby()
	b.detach(fork)
	b.record(b.db)
	b.db.Kill()
	fork.Promote()
	var receivers []*testbedReceiver
	for range 2 {
		receivers = append(receivers, b.run(b.client, ReceiverConfig{DSN: pgtest.DSN(b.db.Port, fork.Port)}))
	}
	// Each attempt asks the server for its history.
	fork.Set("log_replication_commands", "on")
	pgtest.Eventually(t, "three rounds of refusals", func() bool {
		return strings.Count(fork.Log(), "TIMELINE_HISTORY") >= 7
	})
	for _, r := range receivers {
		if n := r.Stats().Takeovers; n > 1 {
			t.Errorf("a receiver took the log %d times", n)
		}
	}
}

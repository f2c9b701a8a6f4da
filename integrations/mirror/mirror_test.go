package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

func TestACopyHasAllOfItsOriginal(t *testing.T) {
	t.Parallel()
	east := &region{Cluster: cluster.NewForLargeRecords(t)}
	west := &region{Cluster: cluster.NewForLargeRecords(t)}
	east.client, west.client = east.Client(), west.Client()
	ctx := cluster.Patient(t)
	keys := cluster.NewKeys(t)
	withKeys := func(cfg *btrlog.Config) { cfg.Keys = keys }
	owner := east.Client(withKeys).As(btrlog.Mark{Kind: "shop", Trimmable: true})
	east.Create(owner, "old", btrlog.LogOptions{Positions: true, RetainAge: time.Hour, Window: 2048})
	w := east.Writer(owner, "old")
	write := func(position btrlog.Position) {
		largest := make([]byte, btrlog.MaxRecordBytes-8-btrlog.EncryptionOverhead)
		for i, batch := range [][][]byte{{{}}, {largest}, {[]byte("a"), make([]byte, 8192), {}}, make([][]byte, 2048)} {
			_, last, err := w.AppendBatchAt(ctx, position+btrlog.Position(i), batch)
			cluster.Must(t, errors.Join(err, w.Sync(ctx, last)))
		}
	}
	write(10)
	cluster.Must(t, w.Archive(ctx, w.Committed()))
	cluster.Must(t, owner.SetHold(ctx, "old", btrlog.Hold{Name: "reader", From: 3}))

	// Only the nodes can tell this mirror of a new log.
	startMirror(t, east.client, west.client, func(cfg *Config) { cfg.ScanEvery = time.Hour })
	awaitCopy(t, east, west, "old")
	write(20)
	east.fill("new", 30)
	awaitCopy(t, east, west, "old")
	awaitCopy(t, east, west, "new")

	if !strings.Contains(strings.Join(west.stored("old", 1), ""), "more true") {
		t.Error("the reader shows no batch")
	}
	if got := must[[]byte](t)(west.Reader(west.Client(withKeys), "old").Read(ctx, 3, nil)); string(got) != "a" {
		t.Errorf("the copy's third record decrypts to %q", got)
	}
	want, got := east.record("old"), west.record("old")
	if got.Options != want.Options || got.Mark != want.Mark || len(got.Holds) != 1 || got.Holds[0].From != 3 {
		t.Errorf("the original is %+v, and the copy %+v", want, got)
	}
	if want.Role != (meta.Role{}) || want.Epoch != 1 {
		t.Errorf("the mirror has changed the original's record: %+v", want)
	}
}

func TestACopyIsReadOnly(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("log", 10)
	startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	info := must[btrlog.LogInfo](t)(west.client.Info(ctx, "log"))
	age := time.Hour

	_, opening := west.client.OpenWriter(ctx, "log", btrlog.WriterOptions{})
	_, owning := own.StandBy(ctx, west.client, own.Config{Log: "log", Mark: btrlog.Mark{Kind: "shop"}})
	_, limiting := west.client.UpdateLog(ctx, "log", btrlog.LogUpdate{RetainAge: &age})
	for _, err := range []error{
		opening, owning, limiting, info.CheckWritable(),
		west.client.Trim(ctx, "log", 5),
		west.client.Delete(ctx, "log"),
		west.client.Discard(ctx, "log", info.ID, btrlog.LostRange{From: 5, To: 10}),
		west.client.SetMark(ctx, "log", info.ID, btrlog.Mark{Kind: "shop"}),
	} {
		wantReadOnly(t, err, east)
	}
	if after := west.record("log"); btrlog.Epoch(after.Epoch) != info.Epoch {
		t.Errorf("a refused call has fenced the mirror: the epoch went from %d to %d", info.Epoch, after.Epoch)
	}
	wantSame(t, east, west, "log")
}

func TestOnlyChosenLogsAreCopied(t *testing.T) {
	east, west := twoRegions(t)
	for _, name := range []string{"shop", "shop-1", "shopping", "other"} {
		east.fill(name, 3)
	}
	east.Create(east.client, "shop-never-opened", btrlog.LogOptions{})
	m := startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Logs = []string{"shop", "shop-*"} })
	back := startMirror(t, west.client, east.client)
	awaitCopy(t, east, west, "shop-never-opened")
	m.awaitCovered(t)
	back.awaitCovered(t)
	for side, want := range map[*region][]string{
		west: {m.Name(), "shop", "shop-1", "shop-never-opened"},
		east: {back.Name(), "other", "shop", "shop-1", "shop-never-opened", "shopping"},
	} {
		var got []string
		for log, err := range side.client.Logs(t.Context(), "") {
			cluster.Must(t, err)
			got = append(got, log.Name)
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("a cluster has the logs %v, want %v", got, want)
		}
	}
}

func TestObjectsArriveBeforeTheirRecords(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	keys := cluster.NewKeys(t)
	withKeys := func(cfg *btrlog.Config) { cfg.Keys = keys }
	objects := shutValve(func(op, key string) bool { return op == "put" && strings.HasSuffix(key, "/chunk") })
	startMirror(t, east.client, west.through(objects.hook))
	for kind, folder := range map[string]string{"mount": "mount", "kafka": "kafka", "shop": "shop", "": "mount"} {
		name := kind + "log"
		owner := east.Client(withKeys).As(btrlog.Mark{Kind: kind})
		east.Create(owner, name, btrlog.LogOptions{})
		w := east.Writer(owner, name)
		cluster.Fill(t, w, 2)
		awaitCopy(t, east, west, name)

		objects.shut.Store(true)
		cluster.Must(t, own.ObjectsOf(owner, east.Reader(owner, name), folder).Put(ctx, "chunk", []byte("pages")))
		cluster.Fill(t, w, 1)
		objects.awaitRetries(t)
		if tail := west.tail(name); tail != 2 {
			t.Fatalf("%s: the copy ends at LSN %d, and lacks the object that LSN 3 may name", name, tail)
		}
		objects.shut.Store(false)
		awaitCopy(t, east, west, name)
		reader := west.Client(withKeys)
		body, _, err := own.ObjectsOf(reader, west.Reader(reader, name), folder).Get(ctx, "chunk", 1000)
		if err != nil || string(body) != "pages" {
			t.Fatalf("%s: the copied object is %q, %v", name, body, err)
		}
	}
}

func TestAnIndexArrivesAfterWhatItNames(t *testing.T) {
	east, west := twoRegions(t)
	owner := east.client.As(btrlog.Mark{Kind: "postgres"})
	id := east.Create(owner, "pg", btrlog.LogOptions{}).ID
	w := east.Writer(owner, "pg")
	cluster.Fill(t, w, 2)
	parts := shutValve(func(op, key string) bool { return op == "put" && strings.Contains(key, "base.tar") })
	var early atomic.Bool
	target := west.through(func(ctx context.Context, op, key string) error {
		if op == "put" && strings.HasSuffix(key, "backups.json") {
			early.CompareAndSwap(false, west.object(id, "pg", "b1/base.tar.0") == "" || west.tail("pg") < 5)
		}
		return parts.hook(ctx, op, key)
	})
	startMirror(t, east.client, target)
	awaitCopy(t, east, west, "pg")

	east.put("pg", "pg", "b1/base.tar.0", "files")
	cluster.Fill(t, w, 3)
	east.put("pg", "pg", "backups.json", "one")
	parts.awaitRetries(t)
	cluster.Fill(t, w, 3)
	awaitCopy(t, east, west, "pg") // a base backup holds up no record
	parts.shut.Store(false)
	wait.For(t, "the index", func() bool { return west.object(id, "pg", "backups.json") == "one" })
	east.put("pg", "pg", "backups.json", "two") // of the same size, and without a record
	wait.For(t, "the new index", func() bool { return west.object(id, "pg", "backups.json") == "two" })
	if early.Load() {
		t.Error("the index was written before its backup or its records")
	}
}

// ordersNeedMembers is like the format of groups.
var ordersNeedMembers = own.Format{Needs: func(_ context.Context, s own.Site) (*own.Need, error) {
	if s.Info.Name != "order" {
		return nil, nil
	}
	return &own.Need{Match: func(log btrlog.LogInfo) bool { return len(log.Holds) > 0 }}, nil
}}

func TestARecordWaitsForTheLogsThatItNeeds(t *testing.T) {
	east, west := twoRegions(t)
	order, member, stranger := east.fill("order", 1), east.fill("member", 1), east.fill("stranger", 1)
	var blocked atomic.Value
	blocked.Store("")
	objects := shutValve(func(op, key string) bool {
		return op == "list" && strings.Contains(key, blocked.Load().(string))
	})
	objects.shut.Store(false)
	m := startMirror(t, east.through(objects.hook), west.client, func(cfg *Config) {
		cfg.Formats = []own.Format{ordersNeedMembers}
		cfg.ScanEvery = time.Hour
	})
	m.awaitCovered(t)
	block := func(w *btrlog.Writer) {
		blocked.Store(w.Info().ID.String())
		objects.shut.Store(true)
		cluster.Fill(t, w, 1)
		objects.awaitRetries(t)
	}

	block(stranger)
	cluster.Fill(t, order, 1)
	awaitCopy(t, east, west, "order")

	// The log joins while it is behind.
	block(member)
	cluster.Must(t, east.client.SetHold(t.Context(), "member", btrlog.Hold{Name: "joined"}))
	cluster.Fill(t, order, 1)
	objects.awaitRetries(t)
	if tail := west.tail("order"); tail != 2 {
		t.Fatalf("the order's copy ends at LSN %d, ahead of its member", tail)
	}
	objects.shut.Store(false)
	awaitCopy(t, east, west, "order")
	wantSame(t, east, west, "member")
}

func TestOnlyAPartialNeedGoesOnWithoutADeletedCopy(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.Create(east.client.As(btrlog.Mark{Kind: "kafka"}), "member", btrlog.LogOptions{})
	partial, whole := east.fill("partial", 1), east.fill("whole", 1)
	needMember := own.Format{Needs: func(_ context.Context, s own.Site) (*own.Need, error) {
		if s.Info.Name == "member" {
			return nil, nil
		}
		isMember := func(log btrlog.LogInfo) bool { return log.Name == "member" }
		return &own.Need{Match: isMember, Partial: s.Info.Name == "partial"}, nil
	}}
	m := startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Formats = []own.Format{needMember} })
	awaitCopy(t, east, west, "member")
	awaitCopy(t, east, west, "whole")
	operator := west.client.As(btrlog.Mark{Kind: "kafka"})
	wait.For(t, "the deletion", func() bool { return operator.DeleteHeld(ctx, "member") == nil })
	m.awaitProblem(t, "member", "delete its topic") // 'log copy' would take a partition from its gateways

	cluster.Fill(t, whole, 1)
	for range 3 {
		cluster.Fill(t, partial, 1)
		awaitCopy(t, east, west, "partial")
	}
	if tail := west.tail("whole"); tail != 1 {
		t.Errorf("the copy ends at LSN %d, ahead of a log without which it is of no use", tail)
	}
}

func TestAForkWaitsForItsPin(t *testing.T) {
	east, west := twoRegions(t)
	parent := east.fill("parent", 1).Info().ID
	east.put("parent", "mount", "index.json", "no pin")
	forks := own.Format{Needs: func(_ context.Context, s own.Site) (*own.Need, error) {
		if s.Info.Name != "fork" {
			return nil, nil
		}
		return &own.Need{Match: func(log btrlog.LogInfo) bool { return log.ID == parent }, Indexes: true}, nil
	}}
	startMirror(t, east.client, west.client, func(cfg *Config) {
		cfg.Formats = []own.Format{forks}
		cfg.ScanEvery = time.Hour
	})
	awaitCopy(t, east, west, "parent")
	east.put("parent", "mount", "index.json", "a pin")
	east.fill("fork", 1)
	awaitCopy(t, east, west, "fork")
	if index := west.object(parent, "mount", "index.json"); index != "a pin" {
		t.Errorf("the fork has arrived, and its parent's index says %q", index)
	}
}

func TestMistakesReachTheCopyOnlyAfterTheDelay(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	w := east.fill("trimmed", 20)
	id := w.Info().ID
	east.put("trimmed", "mount", "chunk", "pages")
	deleted := east.fill("deleted", 5).Info().ID
	east.put("deleted", "mount", "chunk", "pages")
	east.put("deleted", "proofs", "checkpoint", "signed")
	reused := east.fill("reused", 5).Info().ID
	m := startMirror(t, east.client, west.client)
	for _, name := range []string{"trimmed", "deleted", "reused"} {
		awaitCopy(t, east, west, name)
	}

	cluster.Must(t, w.Trim(ctx, 15))
	cluster.Must(t, own.PlainObjects(east.client, id, "mount").Remove(ctx, "chunk"))
	cluster.Must(t, own.PlainObjects(east.client, deleted, "mount").Remove(ctx, "chunk"))
	cluster.Must(t, east.client.Delete(ctx, "deleted"))
	cluster.Must(t, east.client.Delete(ctx, "reused"))
	east.fill("reused", 2)
	m.awaitProblem(t, "reused", "keeps its name")
	wait.For(t, "the mirror to see all that", func() bool {
		return west.record("trimmed").Role.Trimmed == 15 && west.record("deleted").Role.Orphan
	})
	m.stop()
	cluster.Check(t, west.Reader(west.client, "trimmed"), 1, 20)
	cluster.Check(t, west.Reader(west.client, "deleted"), 1, 5)
	if west.object(id, "mount", "chunk") == "" || btrlog.LogID(west.record("reused").ID) != reused {
		t.Fatal("a deletion has reached the copy at once")
	}

	cluster.Must(t, west.client.SetHold(ctx, "trimmed", btrlog.Hold{Name: "export", From: 3}))
	m = startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Delay = 200 * time.Millisecond })
	awaitCopy(t, east, west, "reused")
	wait.For(t, "the deletion", func() bool { return west.object(deleted, "mount", "chunk") == "" })
	if west.record("deleted").ID != 0 || west.object(deleted, "proofs", "checkpoint") == "" {
		t.Error("the copy of a deleted log should go, and its proofs should stay")
	}
	m.awaitCovered(t)
	if west.record("trimmed").TrimBefore != 1 || west.object(id, "mount", "chunk") == "" {
		t.Error("the mirror has passed over the hold of the copy's reader")
	}
	cluster.Must(t, west.client.ReleaseHold(ctx, "trimmed", btrlog.Hold{Name: "export"}))
	wait.For(t, "the trim", func() bool { return west.object(id, "mount", "chunk") == "" })
	if point := west.record("trimmed").TrimBefore; point != 15 {
		t.Errorf("the object is gone, and the copy begins at LSN %d", point)
	}
}

func TestTheCopyOfADeletedMountKeepsWhatALateForkShares(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	parent := east.fill("parent", 5).Info().ID
	east.put("parent", "mount", "chunk", "pages")
	east.put("parent", "mount", "index.json", `{"version": 1}`)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "parent")
	wait.For(t, "the index", func() bool { return west.object(parent, "mount", "index.json") != "" })
	m.stop()

	fork := east.fill("fork", 1).Info().ID
	east.put("parent", "mount", "index.json",
		fmt.Sprintf(`{"version": 1, "pins": [{"fork": "fork", "id": %d, "manifest": {}}]}`, uint64(fork)))
	cluster.Must(t, east.client.Delete(ctx, "parent"))
	startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Delay = 200 * time.Millisecond })
	wait.For(t, "the deletion", func() bool { return west.record("parent").ID == 0 })

	must[btrlog.Remains](t)(west.client.Sweep(ctx, parent))
	if west.object(parent, "mount", "chunk") == "" {
		t.Error("the copy of the fork has lost its parent's chunk")
	}
}

// loseThePlace gives a log with positions a copy of 5 records, and then trims all of its 12.
func loseThePlace(t *testing.T, east, west *region) *btrlog.Writer {
	east.Create(east.client, "log", btrlog.LogOptions{Positions: true})
	w := east.Writer(east.client, "log")
	cluster.AppendAt(t, w, 1, 2, 3, 4, 5)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	m.stop()
	cluster.AppendAt(t, w, 6, 7, 8, 9, 10, 11, 70)
	cluster.Must(t, w.Trim(t.Context(), 13))
	return w
}

func TestACopyThatHasLostItsPlaceIsSeededAnew(t *testing.T) {
	east, west := twoRegions(t)
	loseThePlace(t, east, west)
	objects := shutValve(func(op, key string) bool { return op == "list" && strings.HasPrefix(key, "proofs/") })
	m := startMirror(t, east.through(objects.hook), west.client)
	if r := m.awaitProblem(t, "log", "seeded anew"); r.Broken != 1 {
		t.Errorf("the report counts %d broken copies", r.Broken)
	}
	objects.shut.Store(false)
	awaitCopy(t, east, west, "log")
	m.awaitCovered(t)
	if old := west.stored("log", 1); len(old) != 6 {
		t.Errorf("the trim may be a mistake, but the copy has only %v", old)
	}

	must[[]Promoted](t)(Promote(t.Context(), west.client, Options{}))
	if r := west.record("log"); r.TrimBefore != 13 || len(r.Lost) != 1 {
		t.Errorf("the promoted log begins at LSN %d, and has the gaps %v", r.TrimBefore, r.Lost)
	}
	cluster.WantPosition(t, west.Writer(west.client, "log"), 70)
}

func TestAnUnfinishedSeedIsPromotedAsTheOldPrefix(t *testing.T) {
	east, west := twoRegions(t)
	cluster.AppendAt(t, loseThePlace(t, east, west), 80, 81)
	objects := shutValve(func(op, key string) bool { return op == "list" && strings.HasPrefix(key, "proofs/") })
	startMirror(t, east.through(objects.hook), west.client)
	wait.For(t, "the new records", func() bool { return west.tail("log") == 14 })

	done := must[[]Promoted](t)(Promote(t.Context(), west.client, Options{}))
	if len(done) != 1 || done[0].Last != 5 || !strings.Contains(done[0].Warning, "lost its place") {
		t.Errorf("the promotion reports %+v", done)
	}
	records := slices.DeleteFunc(west.stored("log", 1), func(s string) bool { return strings.HasPrefix(s, "gap") })
	if len(records) != 5 {
		t.Errorf("the promoted log has %v", records)
	}
	cluster.WantPosition(t, west.Writer(west.client, "log"), 5)
}

func TestAStandbyTakesOver(t *testing.T) {
	east, west := twoRegions(t)
	w := east.fill("log", 5)
	first := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	second := startMirror(t, east.client, west.Client())
	first.stop()
	cluster.Fill(t, w, 5)
	second.awaitCovered(t)
	wantSame(t, east, west, "log")
}

func TestASilentSourceCountsAsLag(t *testing.T) {
	east, west := twoRegions(t)
	cluster.Must(t, east.fill("idle", 5).Close(t.Context()))
	m := startMirror(t, east.client, west.client)
	m.awaitCovered(t)
	east.Stop("n1")
	m.awaitCovered(t) // two nodes still see every commit
	east.Stop("n2")
	silentFrom := time.Now()
	wait.For(t, "the lag in the stored report", func() bool {
		s := must[Status](t)(ReadStatus(t.Context(), west.client, nil))
		return len(s.Logs) == 1 && s.Logs[0].LagSeconds != nil && *s.Logs[0].LagSeconds > 1 &&
			s.Mirrors[0].LagSeconds > 1
	})

	// A new leader must not take its own start for the time of the copies.
	m.stop()
	m = startMirror(t, east.client, west.client)
	m.awaitReport(t, "the log", func(r meta.MirrorReport) bool { return r.Copies == 1 })
	done := must[[]Promoted](t)(Promote(t.Context(), west.client, Options{}))
	if covered := done[0].Covered; covered.IsZero() || covered.After(silentFrom) {
		t.Errorf("the source fell silent at %v, and the promotion reports %v", silentFrom, covered)
	}
}

func TestIdleLogsCostNothing(t *testing.T) {
	east, west := twoRegions(t)
	for i := range 20 {
		cluster.Must(t, east.fill(fmt.Sprint("idle-", i), 1).Close(t.Context()))
	}
	var aboutLogs, scans atomic.Int64
	count := func(_ context.Context, op, key string) error {
		if op == "list" && key == "logs/" {
			scans.Add(1)
		} else if !strings.HasPrefix(key, "nodes/") && !strings.Contains(key, "mirror") && strings.Contains(key, "/") {
			aboutLogs.Add(1)
		}
		return nil
	}
	m := startMirror(t, east.through(count), west.through(count))
	quietScans := func() bool {
		requests, before := aboutLogs.Load(), scans.Load()
		wait.For(t, "two scans", func() bool { return scans.Load() >= before+5 })
		return aboutLogs.Load() == requests
	}
	m.awaitCovered(t)
	wait.For(t, "scans without another request", quietScans)
	l := m.active.Load()
	l.table.mu.Lock()
	defer l.table.mu.Unlock()
	if len(l.table.busy) != 0 || l.table.followed != 20 {
		t.Errorf("%d of %d logs are busy", len(l.table.busy), l.table.followed)
	}
}

func TestCommitsThatNoNodeReportsAreFound(t *testing.T) {
	east, west := twoRegions(t)
	w, busy := east.fill("log", 5), east.fill("busy", 1)
	m := startMirror(t, east.client, west.client, func(cfg *Config) { cfg.ScanEvery = time.Hour })
	awaitCopy(t, east, west, "log")
	m.awaitCovered(t)

	// Each poller stops at the mutex after its next reply. So the nodes restart before they have
	// reported the last commits.
	l := m.active.Load()
	l.table.mu.Lock()
	since := time.Now()
	for time.Since(since) < 5*pollEvery {
		cluster.Fill(t, busy, 1)
	}
	cluster.Fill(t, w, 5)
	cluster.Must(t, errors.Join(w.Close(t.Context()), busy.Close(t.Context())))
	for _, node := range cluster.Three {
		east.Stop(node)
		east.Start(node)
	}
	l.table.mu.Unlock()
	m.awaitCovered(t)
	wantSame(t, east, west, "log")
}

func TestACopyKeepsWhatItsSourceGivesUpUntilThatIsSaved(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	giveUp := func(name string) {
		lost := btrlog.LostRange{From: 8, To: 10, Skipped: true}
		cluster.Must(t, east.client.Discard(ctx, name, btrlog.LogID(east.record(name).ID), lost))
		cluster.Fill(t, east.Writer(east.client, name), 2)
	}
	names := []string{"saved", "kept", "unseen"}
	for _, name := range names {
		east.fill(name, 10)
	}
	giveUp("unseen")
	m := startMirror(t, east.client, west.client, func(cfg *Config) { cfg.Delay = time.Millisecond })
	for _, name := range names {
		awaitCopy(t, east, west, name)
	}
	giveUp("saved")
	giveUp("kept")
	m.awaitProblem(t, "saved", "rejoin")
	west.awaitState("kept", Diverged)
	cluster.Must(t, east.client.Trim(ctx, "kept", 12))

	var files kept
	must[[]Rejoined](t)(Rejoin(ctx, east.client, west.client, Options{Logs: []string{"saved"}}, files.save))
	files.want(t, 8, 10)
	awaitCopy(t, east, west, "saved")
	west.awaitState("saved", Following)
	cluster.Check(t, west.Reader(west.client, "kept"), 1, 10)
}

func TestACopyGoesOnAfterItsOwnClusterWasRestored(t *testing.T) {
	east, west := twoRegions(t)
	w := east.fill("log", 10)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	m.stop()
	west.ArchiveAll()
	m = startMirror(t, east.client, west.client)
	cluster.Fill(t, w, 10)
	awaitCopy(t, east, west, "log")
	m.stop()

	west.LoseDisks(cluster.Three...)
	west.AcceptLoss(cluster.Three...)
	cluster.Fill(t, w, 10)
	startMirror(t, east.client, west.Client())
	awaitCopy(t, east, west, "log")
	cluster.Check(t, west.Reader(west.client, "log"), 1, 30)
}

func TestTheMirrorRefusesWhatItCannotCopy(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	for _, cfg := range []Config{
		{From: east.client, To: east.client},
		{From: east.client, To: west.client, Logs: []string{"shop["}},
		{From: east.client, To: west.client, Delay: -1},
		{From: east.client},
	} {
		if _, err := New(ctx, cfg); !errors.Is(err, btrlog.ErrInvalid) {
			t.Errorf("%+v: got %v, want ErrInvalid", cfg, err)
		}
	}
	east.fill("taken", 3)
	west.fill("taken", 7)
	east.fill("dropped", 3)
	m := startMirror(t, east.client, west.client)
	m.awaitProblem(t, "taken", "another log has its name")
	cluster.Check(t, west.Reader(west.client, "taken"), 1, 7)
	awaitCopy(t, east, west, "dropped")
	wait.For(t, "the deletion", func() bool { return west.client.DeleteHeld(ctx, "dropped") == nil })
	m.awaitProblem(t, "dropped", "never reuses")
	ready := must[Readiness](t)(Check(ctx, east.client, west.client, Options{}))
	if len(ready.Logs) != 2 || len(ready.Copies) != 0 {
		t.Errorf("the check finds %+v", ready)
	}
}

func TestASmallLogDoesNotQueueBehindLargeTransfers(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("small", fewRecords)
	l := must[*link](t)(openLink(ctx, east.client, west.client, nil))
	p := must[*pair](t)(l.openPair(ctx, must[*view](t)(l.view(ctx, "small"))))
	defer p.close(ctx)
	cluster.Must(t, p.copyThrough(ctx, fewRecords, roundHooks{transfers: make(slots)}))
	if got := west.tail("small"); got != fewRecords {
		t.Errorf("the copy ends at LSN %d", got)
	}
}

func TestACheckMissesBaseBackups(t *testing.T) {
	east, west := twoRegions(t)
	east.fill("log", 3)
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	problems := func() string {
		ready := must[Readiness](t)(Check(cluster.Patient(t), east.client, west.client, Options{}))
		return strings.Join(ready.Logs, "; ")
	}
	wait.Until(t, wait.Patience, problems)
	m.stop()
	east.put("log", "pg", "part", "pages")
	east.put("log", "pg", "backups.json", "one backup")
	if said := problems(); !strings.Contains(said, "base backups") {
		t.Fatalf("the copy has no backup, and the check says %q", said)
	}
	startMirror(t, east.client, west.client)
	wait.Until(t, wait.Patience, problems)
}

func TestANameThatChoosesNothingIsDoubted(t *testing.T) {
	east, west := twoRegions(t)
	east.fill("shop", 1)
	var doubted sync.Map
	note := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == "name" {
			doubted.Store(a.Value.String(), true)
		}
		return a
	}
	m := startMirror(t, east.client, west.client, func(cfg *Config) {
		cfg.Logs = []string{"shop", "sh*", "shpo"}
		cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{ReplaceAttr: note}))
	})
	m.awaitCovered(t)
	for _, name := range m.cfg.Logs {
		if _, warned := doubted.Load(name); warned != (name == "shpo") {
			t.Errorf("a warning about %q: %t", name, warned)
		}
	}
}

// The records whose tail was read ahead must wait for their members like any others.
func TestATailThatWasReadAheadWaitsToo(t *testing.T) {
	east, west := twoRegions(t)
	order, member := east.fill("order", 1), east.fill("member", 1)
	cluster.Must(t, east.client.SetHold(t.Context(), "member", btrlog.Hold{Name: "joined"}))
	var listings atomic.Int64
	var slow atomic.Bool
	slowMember := func(_ context.Context, op, key string) error {
		isMember := op == "list" && strings.Contains(key, "objects/"+member.Info().ID.String())
		if slow.Load() && isMember && listings.Add(1)%4 != 0 {
			return errors.New("most rounds of the member fail, so it falls behind")
		}
		return nil
	}
	m := startMirror(t, east.through(slowMember), west.client, func(cfg *Config) {
		cfg.Formats = []own.Format{ordersNeedMembers}
	})
	m.awaitCovered(t)
	slow.Store(true)
	wait.For(t, "several rounds", func() bool {
		cluster.Fill(t, member, 1)
		cluster.Fill(t, order, 1)
		if ordered, has := west.tail("order"), west.tail("member"); ordered > has {
			t.Fatalf("the order's copy ends at LSN %d, and its member's at %d", ordered, has)
		}
		return listings.Load() >= 40
	})
	slow.Store(false)
	awaitCopy(t, east, west, "order")
	m.awaitCovered(t)
}

package mirror

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

// These tests follow traces of the models in test/spec, and their relatives.

func (r *region) texts(name string) string {
	var all []string
	for rec, err := range r.Reader(r.client, name).AcceptingLag().ScanStored(cluster.Patient(r.T), 1, 0) {
		cluster.Must(r.T, err)
		all = append(all, string(rec.Data))
	}
	return strings.Join(all, ",")
}

func appendTexts(t *testing.T, w *btrlog.Writer, records ...string) {
	ctx := cluster.Patient(t)
	for _, record := range records {
		cluster.Must(t, w.Sync(ctx, must[btrlog.LSN](t)(w.Append(ctx, []byte(record)))))
	}
}

func pairOf(t *testing.T, east, west *region, name string) *pair {
	ctx := cluster.Patient(t)
	l := must[*link](t)(openLink(ctx, east.client, west.client, nil))
	return must[*pair](t)(l.openPair(ctx, must[*view](t)(l.view(ctx, name))))
}

// oneRound is a round of a mirror that is killed afterwards.
func oneRound(t *testing.T, p *pair) {
	ctx := cluster.Patient(t)
	cluster.Must(t, p.copyThrough(ctx, must[tailReading](t)(p.readTail(ctx, nil)).tail, roundHooks{}))
	p.close(ctx)
}

func ledger(t *testing.T) (east, west *region, rollBack func()) {
	east, west = twoRegions(t)
	east.Create(east.client, "ledger", btrlog.LogOptions{Durability: btrlog.Memory})
	east.write("ledger", "begin")
	return east, west, east.checkpoint()
}

func wantEqualOrRefused(t *testing.T, east, west *region, switched error) {
	t.Helper()
	if switched != nil {
		wantError(t, switched, "lost or replaced")
		return
	}
	if old, now := east.texts("ledger"), west.texts("ledger"); old != now {
		t.Error(violation.Errorf("the switch has succeeded; the old home had %q, and the new one has %q", old, now))
	}
}

func TestASwitchVouchesOnlyForRecordsThatItHasSeen(t *testing.T) {
	east, west, rollBack := ledger(t)
	w := east.Writer(east.client, "ledger")
	mirror := pairOf(t, east, west, "ledger")
	oneRound(t, mirror)
	step := func(what string) {
		if strings.HasPrefix(what, "bringing") {
			appendTexts(t, w, "pay 5", "commit")
			cluster.Must(t, w.Close(cluster.Patient(t)))
			cluster.Must(t, mirror.copyThrough(cluster.Patient(t), 3, roundHooks{}))
			mirror.close(cluster.Patient(t))
			rollBack()
			east.write("ledger") // the next epoch is a later one, as after a power failure
			east.write("ledger", "pay 70", "commit")
		}
	}
	_, err := Switch(cluster.Patient(t), east.client, west.client, Options{Step: step})
	wantEqualOrRefused(t, east, west, err)
}

func TestAnEpochThatARollbackRepeatsIsFound(t *testing.T) {
	east, west, rollBack := ledger(t)
	east.write("ledger", "pay 5", "pay 6", "commit")
	m := startMirror(t, east.client, west.client)
	west.awaitState("ledger", Following)
	m.stop()
	rollBack()
	east.write("ledger", "pay 70", "pay 80", "commit")
	east.write("ledger", "begin")
	_, err := Switch(cluster.Patient(t), east.client, west.client, Options{})
	wantEqualOrRefused(t, east, west, err)
}

func TestARoundSplicesNoTwoHistories(t *testing.T) {
	east, west, rollBack := ledger(t)
	ctx := cluster.Patient(t)
	east.write("ledger", "pay 5", "pay 6")
	p := pairOf(t, east, west, "ledger")
	must[tailReading](t)(p.readTail(ctx, nil))
	cluster.Must(t, p.copyThrough(ctx, 2, roundHooks{}))
	rollBack()
	east.write("ledger")
	east.write("ledger", "pay 70", "pay 80")
	err := p.copyThrough(ctx, 3, roundHooks{})
	p.close(ctx)
	if got := west.texts("ledger"); strings.Contains(got, "pay 80") {
		t.Errorf("the copy has %q; its note has %v, and the source %v", got, west.note("ledger").History,
			east.record("ledger").History)
	}
	wantError(t, err, "new writer")
}

func TestACopyOfAThirdClusterDoesNotPassForClosed(t *testing.T) {
	east, west := twoRegions(t)
	north := newRegion(t)
	ctx := cluster.Patient(t)
	sealed(t, east, west, "log")
	seen := east.record("log")
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{}))
	now := east.record("log") // as if that switch had died before its last step
	must[meta.Log](t)(east.Catalog().SetRole(ctx, &now, seen.Role, false))
	must[[]Switched](t)(Switch(ctx, west.client, north.client, Options{}))

	_, err := Switch(ctx, east.client, west.client, Options{})
	wantError(t, err, "newer home")
	var k kept
	if _, err := Rejoin(ctx, north.client, east.client, Options{Overrule: true}, k.save); err != nil {
		t.Errorf("east has the term %d, and the home %d: %v", east.record("log").Role.Term,
			north.record("log").Role.Term, err)
	}
}

func TestTheHigherTermHasTheHigherLSNsAfterHalfACancellation(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	sealed(t, east, west, "log")
	l := must[*link](t)(openLink(ctx, east.client, west.client, nil))
	cluster.Must(t, l.closeNewHome(ctx, must[*view](t)(l.view(ctx, "log"))))
	must[[]Promoted](t)(Promote(ctx, east.client, Options{}))
	cluster.Fill(t, east.Writer(east.client, "log"), 1)
	must[[]Promoted](t)(Promote(ctx, west.client, Options{}))
	e, w := east.record("log").Role, west.record("log").Role
	if (e.Term < w.Term) != (e.Next < w.Next) {
		var k kept
		done, err := Rejoin(ctx, west.client, east.client, Options{}, k.save)
		t.Errorf("east: term %d, next %d; west: term %d, next %d; rejoin: %+v, %v", e.Term, e.Next, w.Term, w.Next,
			done, err)
	}
}

func TestAReusedNameDeletesNoStrayCopy(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	sealed(t, east, west, "log")
	cluster.Must(t, east.Catalog().DeleteAsDecided(ctx,
		meta.Destruction{Name: "log", ID: east.record("log").ID, Despite: meta.CheckRole}, nil))
	id := west.record("log").ID
	m := startMirror(t, east.client, west.client, func(c *Config) { c.Delay = time.Millisecond })
	awaitStray := func(of protocol.LogID) {
		m.awaitReport(t, "a stray copy", func(r meta.MirrorReport) bool {
			entry, _ := r.Find("log")
			return entry.Cause == string(pairs.SourceDeleted) && (of == 0 || entry.ID == of.String())
		})
	}
	awaitStray(0)
	m.stop()
	east.fill("log", 1)
	m = startMirror(t, east.client, west.client, func(c *Config) { c.Delay = time.Millisecond })
	awaitStray(east.record("log").ID)
	if west.record("log").ID != id {
		t.Error("the stray copy is deleted")
	}
}

func TestASlowMirrorAppendsNothingBehindANewerNote(t *testing.T) {
	east, west, rollBack := ledger(t)
	ctx := cluster.Patient(t)
	oneRound(t, pairOf(t, east, west, "ledger"))
	east.write("ledger", "pay 5", "commit")
	var slow atomic.Bool
	waiting, goOn, done := make(chan struct{}), make(chan struct{}), make(chan error)
	to := west.through(func(_ context.Context, op, _ string) error {
		if op == "put" && slow.CompareAndSwap(true, false) { // the open of the copy
			close(waiting)
			<-goOn
		}
		return nil
	})
	l := must[*link](t)(openLink(ctx, east.client, to, nil))
	mirror := must[*pair](t)(l.openPair(ctx, must[*view](t)(l.view(ctx, "ledger"))))
	slow.Store(true)
	go func() { done <- mirror.copyThrough(ctx, 3, roundHooks{}) }()
	<-waiting
	rollBack()
	east.write("ledger")
	east.write("ledger", "pay 70", "commit")

	step := func(what string) {
		if strings.HasPrefix(what, "bringing") {
			close(goOn)
			<-done
			mirror.close(ctx)
		}
	}
	_, err := Switch(ctx, east.client, west.client, Options{Step: step})
	wantEqualOrRefused(t, east, west, err)
}

// The nodes report the mirror's own fence as an open, which must not lead to the next fence.
func TestAFormerHomeIsFencedOnce(t *testing.T) {
	east, west := twoRegions(t)
	promoted(t, east, west, "a")
	writers := east.record("a").Epoch
	m := startMirror(t, east.client, west.client)
	m.awaitReport(t, "the fence", func(r meta.MirrorReport) bool {
		return east.record("a").History.Last().Epoch > writers && r.Copies == 0
	})
	m.awaitCovered(t)

	fenced := east.record("a")
	for range 10 {
		m.awaitCovered(t)
	}
	if now := east.record("a"); now.UserEpoch() != fenced.UserEpoch() {
		t.Errorf("the sealed log has gone from epoch %d to %d", fenced.UserEpoch(), now.UserEpoch())
	}
}

// The rejoin finds nothing to save in this copy, and frees the logs for which its round waits.
func TestARoundThatHasWaitedCopiesNothingThatWasGivenUpMeanwhile(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("log", 3)
	p := pairOf(t, east, west, "log")
	defer p.close(ctx)
	var read []btrlog.Record
	for r, err := range p.source.ScanStored(ctx, 1, 3) {
		cluster.Must(t, err)
		r.Data = slices.Clone(r.Data)
		read = append(read, r)
	}
	out := appender{pair: p}
	addAfterWait := func(r btrlog.Record) error {
		out.movedAt = time.Now().Add(-needPatience)
		return out.add(ctx, r)
	}
	cluster.Must(t, addAfterWait(read[0]))

	east.LoseDisks(cluster.Three...)
	east.AcceptLoss(cluster.Three...)
	wantError(t, addAfterWait(read[1]), "new gap")
	cluster.Must(t, p.out.Sync(ctx))
	if tail := west.tail("log"); tail != 1 {
		t.Errorf("the copy ends at LSN %d, want 1", tail)
	}
}

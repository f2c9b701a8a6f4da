package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// writeUntilFenced returns the last acknowledged LSN, and the error that has ended the writer.
func writeUntilFenced(ctx context.Context, w *btrlog.Writer) (acknowledged btrlog.LSN, _ error) {
	for {
		lsn, err := w.Append(ctx, cluster.Payload(w.Info().Next))
		if err == nil {
			err = w.Sync(ctx, lsn)
		}
		if err != nil {
			return acknowledged, err
		}
		acknowledged = lsn
	}
}

func TestTheFormerHomeHasALagFromItsFirstMoment(t *testing.T) {
	east, west := twoRegions(t)
	east.fill("log", 3)
	began := time.Now()
	must[[]Switched](t)(Switch(cluster.Patient(t), east.Client(), west.Client(), Options{}))

	// No mirror runs, so nothing but the switch can have told it.
	s := east.status("log")
	if s.State != Unknown || s.LagSeconds == nil || *s.LagSeconds > time.Since(began).Seconds() {
		t.Fatalf("the former home has the status %+v; want no protection, and the time since the switch as lag", s)
	}

	cluster.Fill(t, west.Writer(west.client, "log"), 2)
	startMirror(t, west.Client(), east.Client())
	wait.For(t, "the mirror's own claim", func() bool {
		note, err := east.Catalog().LoadCopyNote(t.Context(), east.record("log").ID)
		return err == nil && !note.BySwitch && note.End == 5
	})
}

// The epochs of the fifth term no longer fit in 32 bits.
func TestSwitchesUnderLoadLoseNothing(t *testing.T) {
	home, other := twoRegions(t)
	ctx := cluster.Patient(t)
	home.Create(home.client, "log", btrlog.LogOptions{})
	startMirror(t, home.Client(), other.Client())
	startMirror(t, other.Client(), home.Client())
	var epoch btrlog.Epoch
	for range 6 {
		w := home.Writer(home.client, "log")
		if w.Info().Epoch <= epoch {
			t.Fatalf("the epoch has gone from %d to %d", epoch, w.Info().Epoch)
		}
		epoch = w.Info().Epoch
		var acknowledged btrlog.LSN
		var ended error
		var writer sync.WaitGroup
		writer.Go(func() { acknowledged, ended = writeUntilFenced(ctx, w) })
		wait.For(t, "the mirror", func() bool { return other.tail("log") > w.Info().Start+5 })

		done := must[[]Switched](t)(Switch(ctx, home.Client(), other.Client(), Options{}))
		writer.Wait()
		wantReadOnly(t, ended, other)
		_, err := home.client.OpenWriter(ctx, "log", btrlog.WriterOptions{})
		wantReadOnly(t, err, other)
		tail := other.tail("log")
		if len(done) != 1 || done[0].Next != tail+1 || tail < acknowledged || !errors.Is(ended, btrlog.ErrFenced) {
			t.Fatal(violation.Errorf("LSN %d was acknowledged, the new home ends at %d, and the switch says %+v",
				acknowledged, tail, done))
		}
		cluster.Check(t, other.Reader(other.client, "log"), 1, tail)
		home, other = other, home
	}
	w := home.Writer(home.client, "log")
	cluster.Fill(t, w, 5)
	home.CloseArchived(w)
	awaitCopy(t, home, other, "log")
}

// If both appended to the copy, each would fence the other over and over.
func TestASwitchLeavesTheCopyToItsMirrorUntilTheSeal(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	w := east.fill("log", 5)
	var messages lockedText
	m := startMirror(t, east.Client(), west.Client(), func(cfg *Config) {
		cfg.ScanEvery = time.Hour // so that it never closes its writer of the copy
		cfg.Logger = slog.New(slog.NewTextHandler(&messages, nil))
	})
	awaitCopy(t, east, west, "log")
	wait.For(t, "the mirror's report", func() bool { return must[bool](t)(IsMirrored(ctx, east.client, west.client)) })
	var writer sync.WaitGroup
	writer.Go(func() { _, _ = writeUntilFenced(ctx, w) })
	wait.For(t, "the mirror to append", func() bool { return west.tail("log") > 5 })

	var epochs []protocol.Epoch
	step := func(what string) {
		if strings.HasPrefix(what, "bringing") || strings.HasPrefix(what, "sealing") {
			log := west.record("log")
			epochs = append(epochs, log.UserEpoch())
		}
		if strings.HasPrefix(what, "copying") {
			m.awaitProblem(t, "log", "unfinished")
		}
	}
	must[[]Switched](t)(Switch(ctx, east.Client(), west.Client(), Options{Step: step}))
	writer.Wait()
	if epochs[0] != epochs[1] {
		t.Errorf("before the seal, the copy's epoch has gone from %d to %d", epochs[0], epochs[1])
	}
	if text := messages.String(); strings.Contains(text, "cannot mirror") {
		t.Errorf("the mirror warns of a switch that goes well:\n%s", text)
	}
}

// lockedText collects a logger's output.
type lockedText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lockedText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func TestASwitchNeedsNoMirrorAndLeavesTheSameLog(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	w := east.fill("log", 20)
	id := w.Info().ID
	east.put("log", "pg", "old/base.tar.0", "files")
	m := startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	m.stop()
	cluster.Fill(t, w, 5)
	cluster.Must(t, w.Trim(ctx, 10))
	cluster.Must(t, own.PlainObjects(east.client, id, "pg").Remove(ctx, "old/base.tar.0"))
	east.put("log", "pg", "backups.json", "none")
	east.Create(east.client, "empty", btrlog.LogOptions{})

	var late sync.Once
	o := Options{AcceptLoss: true, Step: func(what string) {
		if strings.HasPrefix(what, "sealing") {
			late.Do(func() { east.fill("late", 3) })
		}
	}}
	if done := must[[]Switched](t)(Switch(ctx, east.client, west.client, o)); len(done) != 3 {
		t.Fatalf("the switch has moved %+v", done)
	}
	for _, name := range []string{"log", "empty", "late"} {
		wantSame(t, west, east, name)
		cluster.Fill(t, west.Writer(west.client, name), 1)
	}
	if west.record("log").TrimBefore != 10 || west.object(id, "pg", "old/base.tar.0") != "" ||
		west.object(id, "pg", "backups.json") != "none" {
		t.Error("the new home has other records or objects than the old one")
	}
}

func TestASwitchThatCannotWorkStopsNoWriter(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	writers := []*btrlog.Writer{east.fill("order", 1), east.fill("member", 1), east.fill("taken", 1)}
	cluster.Must(t, east.client.SetHold(ctx, "member", btrlog.Hold{Name: "joined"}))
	west.fill("taken", 1)
	for text, logs := range map[string][]string{
		"choose these too: member": {"order"},
		"choose these too: order":  {"member"},
		"another log has its name": nil,
		`is named "ordre"`:         {"member", "ordre"},
	} {
		_, err := Switch(ctx, east.client, west.client, Options{Logs: logs, Formats: []own.Format{ordersNeedMembers}})
		wantError(t, err, text, "stopped no writer")
	}
	for _, w := range writers {
		cluster.Fill(t, w, 1)
	}
}

// promoted leaves a log with 10 records in both regions, 5 more in the east, and 3 new ones in the
// west. It returns the eastern writer, which is not fenced.
func promoted(t *testing.T, east, west *region, name string) *btrlog.Writer {
	w := copied(t, east, west, name)
	cluster.Fill(t, w, 5)
	done := must[[]Promoted](t)(Promote(t.Context(), west.client, Options{Logs: []string{name}}))
	fresh := west.Writer(west.client, name)
	if len(done) != 1 || done[0].Last != 10 || done[0].Next != fresh.Info().Next {
		t.Fatalf("the promotion says %+v, and the log goes on at LSN %d", done, fresh.Info().Next)
	}
	cluster.Fill(t, fresh, 3)
	return w
}

// copied leaves a log with 10 records in both regions, without a mirror.
func copied(t *testing.T, east, west *region, name string) *btrlog.Writer {
	ctx := cluster.Patient(t)
	w := east.fill(name, 10)
	l := must[*link](t)(openLink(ctx, east.client, west.client, nil))
	s := &switcher{link: l, options: &Options{Logs: []string{name}}}
	defer s.close(ctx)
	cluster.Must(t, s.prepare(ctx, must[[]meta.Log](t)(s.choose(ctx))))
	return w
}

func TestAPromotionAndTheWayBack(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	stale := promoted(t, east, west, "log")
	var files kept
	_, err := Rejoin(ctx, east.client, west.client, Options{}, files.save)
	wantError(t, err, "swapped")
	_, err = Switch(ctx, west.client, east.client, Options{})
	wantError(t, err, "rejoin")

	// The region answers again.
	back := startMirror(t, west.client, east.client)
	last, ended := writeUntilFenced(ctx, stale)
	wantReadOnly(t, ended, west)
	back.awaitProblem(t, "log", "rejoin")
	_, err = Switch(ctx, east.client, west.client, Options{DryRun: true})
	wantError(t, err, "promoted instead", "has stopped no writer")
	failing := func(context.Context, Surplus) error { return errors.New("the disk is full") }
	if _, err := Rejoin(ctx, west.client, east.client, Options{}, failing); err == nil {
		t.Fatal("the rejoin has ignored a failure to save")
	}
	end := east.tail("log")
	if end < last {
		t.Fatal(violation.Errorf("LSN %d was acknowledged, and the former home ends at %d", last, end))
	}
	must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, Options{}, files.save))
	files.want(t, 11, end)
	awaitCopy(t, west, east, "log")
	back.awaitCovered(t)

	must[[]Switched](t)(Switch(ctx, west.client, east.client, Options{}))
	wantSame(t, east, west, "log")
	cluster.Fill(t, east.Writer(east.client, "log"), 1)
}

func TestAPromotionNeedsNothingFromTheSource(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("log", 10)
	east.fill("deleted", 10)
	west.fill("local", 1)
	startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	awaitCopy(t, east, west, "deleted")
	cluster.Must(t, east.client.Delete(ctx, "deleted"))
	wait.For(t, "the orphan", func() bool { return west.record("deleted").Role.Orphan })
	for _, node := range cluster.Three {
		east.Stop(node)
	}
	for i, logs := range [][]string{nil, nil, {"deleted"}} {
		done := must[[]Promoted](t)(Promote(ctx, west.client, Options{Logs: logs}))
		if len(done) != 1 || done[0].Already != (i == 1) || done[0].Deleted != (i == 2) || done[0].Last != 10 {
			t.Fatalf("promotion %d says %+v", i, done)
		}
		cluster.Check(t, west.Reader(west.client, done[0].Log), 1, 10)
		info := must[btrlog.LogInfo](t)(west.client.Info(ctx, done[0].Log))
		if ends := own.LostEnds(info); len(ends) != 1 || ends[0].From != 11 || ends[0].To != done[0].Next-1 {
			t.Fatalf("the promoted log has the gaps %+v", info.Lost)
		}
	}
}

// A repeated promotion cannot tell that, so it must not be lost with a command that is killed.
func TestAPromotionSaysHowOldTheCopiesAreBeforeItChangesOne(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("log", 10)
	startMirror(t, east.client, west.client)
	awaitCopy(t, east, west, "log")
	wait.For(t, "the copy's lag", func() bool {
		return must[Status](t)(ReadStatus(ctx, west.client, nil)).Logs[0].LagSeconds != nil
	})
	var said string
	step := func(what string) {
		if west.record("log").Role.Kind == meta.Copy {
			said += what
		}
	}
	done := must[[]Promoted](t)(Promote(ctx, west.client, Options{Step: step}))
	if !strings.Contains(said, done[0].Covered.UTC().Format(time.RFC3339)) {
		t.Fatalf("the log is complete up to %v, and the promotion has said %q", done[0].Covered, said)
	}
}

func TestAFormerHomeThatHasTrimmedTooFarIsNoWholeCopy(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	cluster.Must(t, promoted(t, east, west, "log").Trim(ctx, 13))
	var files kept
	done := must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, Options{}, files.save))
	files.want(t, 13, 15)
	if len(done) != 1 || done[0].Warning == "" {
		t.Errorf("the rejoin says %+v", done)
	}
	startMirror(t, west.client, east.client).awaitProblem(t, "log", "still has")
	_, err := Switch(ctx, west.client, east.client, Options{})
	wantError(t, err, "still has")
	cluster.Must(t, west.client.Trim(ctx, "log", west.tail("log")))
	awaitCopy(t, west, east, "log")
}

func TestAFormerHomeThatWasRestoredRejoins(t *testing.T) {
	east, west := twoRegions(t)
	promoted(t, east, west, "log")
	east.ArchiveAll()
	east.LoseDisks(cluster.Three...)
	east.AcceptLoss(cluster.Three...)
	east.client = east.Client()
	var files kept
	must[[]Rejoined](t)(Rejoin(cluster.Patient(t), west.client, east.client, Options{}, files.save))
	files.want(t, 11, 15)
	startMirror(t, west.client, east.client)
	wait.For(t, "the copy", func() bool {
		return east.tail("log") == west.tail("log") && east.record("log").Role.Broken == ""
	})
	cluster.Check(t, east.Reader(east.client, "log"), west.tail("log")-2, west.tail("log"))
}

// dying is a program that dies just before one of its writes to either bucket.
type dying struct {
	ctx      context.Context
	kill     context.CancelFunc
	left     atomic.Int64
	from, to *btrlog.Client
}

// newDying also checks after each write that a log is not writable on both sides, if it has a name.
func newDying(t *testing.T, from, to *region, writes int, onlyOneHome string) *dying {
	d := new(dying)
	d.ctx, d.kill = context.WithCancel(cluster.Patient(t))
	d.left.Store(int64(writes))
	before := func(_ context.Context, op, _ string) error {
		if (op == "put" || op == "delete") && d.left.Add(-1) < 0 {
			d.kill()
		}
		return d.ctx.Err()
	}
	after := func(_, _ string) {
		if onlyOneHome == "" {
			return
		}
		there := to.record(onlyOneHome)
		if there.ID != 0 && there.Role.Kind == meta.Writable && from.record(onlyOneHome).Role.Kind == meta.Writable {
			t.Errorf("log %s is writable on both sides", onlyOneHome)
		}
	}
	connect := func(r *region) *btrlog.Client {
		return r.Client(func(cfg *btrlog.Config) { cfg.Store = hooked{Store: r.Store, before: before, after: after} })
	}
	d.from, d.to = connect(from), connect(to)
	return d
}

// atEveryStep calls try with 0, 1, 2 and so on, until its program has lived to its end.
func atEveryStep(t *testing.T, least int, try func(name string, writes int) *dying) {
	for writes := 0; ; writes++ {
		d := try(fmt.Sprint("log-", writes), writes)
		cluster.Must(t, errors.Join(d.from.Close(), d.to.Close()))
		if d.left.Load() >= 0 {
			if writes < least {
				t.Errorf("the program has made only %d writes", writes)
			}
			return
		}
	}
}

func TestASwitchThatDiesAtAnyStepIsRepeated(t *testing.T) {
	east, west := twoRegions(t)
	atEveryStep(t, 15, func(name string, writes int) *dying {
		ctx := cluster.Patient(t)
		w := east.fill(name, 10)
		east.put(name, "mount", "chunk", "pages")
		cluster.Must(t, w.Trim(ctx, 4))
		o := Options{Logs: []string{name}}
		d := newDying(t, east, west, writes, name)
		_, _ = Switch(d.ctx, d.from, d.to, o)

		// If the old writer still commits, its record must arrive too. If it is fenced, the record
		// may survive all the same.
		end := btrlog.LSN(10)
		if lsn, err := w.Append(ctx, cluster.Payload(11)); err == nil && w.Sync(ctx, lsn) == nil {
			end = lsn
			if replica := west.record(name); replica.ID != 0 && replica.Role.Kind != meta.Copy {
				t.Fatalf("%s: the old writer commits, and the other side is %+v", name, replica.Role)
			}
		}
		for range 2 {
			must[[]Switched](t)(Switch(ctx, east.client, west.client, o))
			from, to, tail := east.record(name), west.record(name), west.tail(name)
			if from.Role.Kind != meta.Copy || from.Role.Term != 1 || to.Role.Kind != meta.Writable ||
				to.Role.Term != 1 || len(to.Lost) != 0 || to.TrimBefore != 4 || tail < end || tail > 11 {
				t.Fatalf("%s: the switch has left %+v and %+v", name, from, to)
			}
		}
		wantSame(t, west, east, name)
		if west.object(w.Info().ID, "mount", "chunk") != "pages" {
			t.Fatalf("%s: the object is missing", name)
		}
		return d
	})
}

func TestAnUnfinishedSwitchIsGivenUpByAPromotion(t *testing.T) {
	east, west := twoRegions(t)
	atEveryStep(t, 10, func(name string, writes int) *dying {
		ctx := cluster.Patient(t)
		cluster.Fill(t, copied(t, east, west, name), 2)
		o := Options{Logs: []string{name}}
		d := newDying(t, east, west, writes, name)
		_, _ = Switch(d.ctx, d.from, d.to, o)

		// The west is unreachable, whatever has become of the log there.
		must[[]Promoted](t)(Promote(ctx, east.client, o))
		cluster.Check(t, east.Reader(east.client, name), 1, 12)
		cluster.Fill(t, east.Writer(east.client, name), 1)
		if west.record(name).Role.Kind == meta.Writable {
			cluster.Fill(t, west.Writer(west.client, name), 1)
		}
		var files kept
		must[[]Rejoined](t)(Rejoin(ctx, east.client, west.client, o, files.save))
		must[[]Switched](t)(Switch(ctx, east.client, west.client, o))
		wantSame(t, west, east, name)
		return d
	})
}

func TestAPromotionThatDiesAtAnyStepIsRepeated(t *testing.T) {
	east, west := twoRegions(t)
	atEveryStep(t, 6, func(name string, writes int) *dying {
		copied(t, east, west, name)
		o := Options{Logs: []string{name}}
		d := newDying(t, east, west, writes, "")
		_, _ = Promote(d.ctx, d.to, o)
		must[[]Promoted](t)(Promote(cluster.Patient(t), west.client, o))
		r := west.record(name)
		if r.Role.Kind != meta.Writable || r.Role.Term != 1 || west.tail(name) != btrlog.LSN(10+promotionSkip) {
			t.Fatalf("%s: the promotion has left %+v", name, r)
		}
		cluster.Check(t, west.Reader(west.client, name), 1, 10)
		return d
	})
}

func TestARejoinThatDiesAtAnyStepIsRepeated(t *testing.T) {
	east, west := twoRegions(t)
	atEveryStep(t, 6, func(name string, writes int) *dying {
		promoted(t, east, west, name)
		o := Options{Logs: []string{name}}
		var files kept
		d := newDying(t, west, east, writes, "")
		_, _ = Rejoin(d.ctx, d.from, d.to, o, files.save)
		must[[]Rejoined](t)(Rejoin(cluster.Patient(t), west.client, east.client, o, files.save))
		files.want(t, 11, 15)
		if r := east.record(name); r.Role.Kind != meta.Copy || east.tail(name) != btrlog.LSN(10+promotionSkip) {
			t.Fatalf("%s: the rejoin has left %+v", name, r)
		}
		return d
	})
}

func TestARejoinThatWasFrozenLeavesAFormerHomeThatIsTheHomeAgain(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	promoted(t, east, west, "log")
	var files kept
	moveBack := func(what string) {
		if strings.HasPrefix(what, "rejoining") {
			must[[]Rejoined](t)(Rejoin(ctx, west.client, east.client, Options{}, files.save))
			must[[]Switched](t)(Switch(ctx, west.client, east.client, Options{}))
		}
	}

	_, err := Rejoin(ctx, west.client, east.client, Options{Step: moveBack}, files.save)
	if role := east.record("log").Role; !isStuck(err) || role.Kind != meta.Writable {
		t.Errorf("the rejoin ends with %v, and the home has the role %+v; want a refusal", err, role)
	}
}

func TestAMirrorThatDiesAtAnyStepIsReplaced(t *testing.T) {
	east, west := twoRegions(t)
	atEveryStep(t, 15, func(name string, writes int) *dying {
		ctx := cluster.Patient(t)
		w := east.fill(name, 10)
		cluster.Must(t, w.Trim(ctx, 4))
		cluster.Must(t, east.client.Discard(ctx, name, w.Info().ID, btrlog.LostRange{From: 9, To: 99, Skipped: true}))
		cluster.Fill(t, east.Writer(east.client, name), 3)
		east.put(name, "mount", "index.json", "latest")
		only := func(cfg *Config) {
			cfg.Logs = []string{name}
			cfg.Name = "mirror-" + name
			cfg.TakeoverAfter = 200 * time.Millisecond
			cfg.ScanEvery = time.Hour
		}
		d := newDying(t, east, west, writes, name)
		m := startMirror(t, d.from, d.to, only)
		wait.For(t, "its end", func() bool {
			r := west.record(name)
			return d.ctx.Err() != nil || r.ID != 0 && r.Role.Broken == ""
		})
		m.stop()
		m = startMirror(t, east.client, west.client, only)
		defer m.stop()
		awaitCopy(t, east, west, name)
		if west.record(name).TrimBefore != 4 || west.object(w.Info().ID, "mount", "index.json") != "latest" {
			t.Fatalf("%s: the copy is %+v", name, west.record(name))
		}
		return d
	})
}

func TestAFrozenMirrorChangesNothingAfterASwitchAndBack(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	copied(t, east, west, "log")
	frozen := must[*side](t)(openSide(ctx, west.client, nil))
	seen := west.record("log")
	for _, move := range [][2]*region{{east, west}, {west, east}} {
		must[[]Switched](t)(Switch(ctx, move[0].client, move[1].client, Options{}))
		_, opening := frozen.asMirror(&seen).OpenWriter(ctx, "log", btrlog.WriterOptions{})
		_, trimming := frozen.trim(ctx, &seen, protocol.Mark{LSN: 5})
		_, changing := frozen.setRole(ctx, &seen, meta.Role{Kind: meta.Copy, Term: 9})
		discarding := frozen.discard(ctx, &seen, protocol.Lost{From: 5, To: 10})
		for _, err := range []error{opening, trimming, changing, discarding} {
			if !errors.Is(err, btrlog.ErrFenced) {
				t.Errorf("got %v, want ErrFenced", err)
			}
		}
	}
	cluster.Check(t, west.Reader(west.client, "log"), 1, 10)
}

// The two clusters have different authorities, and the programs reach them only through the nodes.
func TestTheFewestRightsWork(t *testing.T) {
	t.Parallel()
	ctx := cluster.Patient(t)
	east, west := &region{Cluster: cluster.NewSecure(t)}, &region{Cluster: cluster.NewSecure(t)}
	east.client, west.client = east.Client().AcceptingLag(), west.Client().AcceptingLag()
	const all = auth.Read | auth.Append | auth.Create | auth.Trim | auth.Delete
	as := func(r *region, ops auth.Ops) *btrlog.Client {
		return r.Client(func(cfg *btrlog.Config) {
			cfg.Store = nil
			cfg.Nodes = []string{r.Address("n1")}
			cfg.Credentials.Dir = r.CA.Client(t.TempDir(), "mirror", auth.Grant{Tenant: "acme", Ops: ops})
		})
	}
	stale := east.fill("acme.log", 10)
	cluster.Must(t, stale.Trim(ctx, 3))
	cluster.Must(t, east.client.SetHold(ctx, "acme.log", btrlog.Hold{Name: "reader"}))
	east.put("acme.log", "mount", "chunk", "pages")
	secret := east.fill("other.log", 1)
	named := func(cfg *Config) { cfg.Name = "acme.mirror" }
	reader := as(east, auth.Mirror)
	m := startMirror(t, reader, as(west, all|auth.Mirror), named)
	awaitCopy(t, east, west, "acme.log")
	cursor := must[btrlog.Activity](t)(reader.Activity(ctx, "n1", "")).Cursor
	cluster.Fill(t, secret, 1)
	cluster.Fill(t, stale, 1)
	wait.For(t, "the node's report", func() bool {
		logs := must[btrlog.Activity](t)(reader.Activity(ctx, "n1", cursor)).Logs
		if len(logs) > 1 || len(logs) == 1 && logs[0] != "acme.log" {
			t.Fatalf("a tenant learns of the logs %v", logs)
		}
		return len(logs) == 1
	})
	awaitCopy(t, east, west, "acme.log")

	if _, err := Promote(ctx, as(west, all&^auth.Delete), Options{}); !errors.Is(err, btrlog.ErrDenied) {
		t.Fatalf("a promotion without the right to delete: %v", err)
	}
	wait.For(t, "a report", func() bool {
		return must[Status](t)(ReadStatus(ctx, as(west, auth.Read), nil)).Logs[0].LagSeconds != nil
	})
	if done := must[[]Promoted](t)(Promote(ctx, as(west, all), Options{})); len(done) != 1 || done[0].Covered.IsZero() {
		t.Fatalf("the promotion says %+v", done)
	}
	if r := m.awaitProblem(t, "acme.log", "may not seal"); r.Split != 1 {
		t.Errorf("the report counts %d logs that are writable on both sides", r.Split)
	}
	cluster.Fill(t, stale, 2)
	var files kept
	must[[]Rejoined](t)(Rejoin(ctx, as(west, auth.Read), as(east, all&^auth.Create), Options{}, files.save))
	files.want(t, 12, 13)
	must[[]Switched](t)(Switch(ctx, as(west, all), as(east, all), Options{}))
	wantSame(t, east, west, "acme.log")

	_, err := east.Catalog().UpdatePolicy(ctx, func(p *auth.Policy) error {
		p.Tenants = map[string]auth.Tenant{"acme": {Logs: 5}}
		return nil
	})
	cluster.Must(t, err)
	ready := must[Readiness](t)(Check(ctx, east.client, west.client, Options{Logs: []string{"acme.log"}}))
	if len(ready.Policy) != 1 || !strings.Contains(ready.Policy[0], "tenant acme") {
		t.Errorf("the check of the policy finds %v", ready.Policy)
	}
}

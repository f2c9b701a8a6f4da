package mirror

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

func only(logs ...string) func(*Config) { return func(cfg *Config) { cfg.Logs = logs } }

func (r *region) declare(name string, d btrlog.Declaration) {
	cluster.Must(r.T, r.fill(name, 2).Declare(cluster.Patient(r.T), d))
}

func (r *region) awaitOrder(want bool) (s Status) {
	r.T.Helper()
	wait.For(r.T, "the verdict of the status", func() bool {
		s, _ = ReadStatus(cluster.Patient(r.T), r.client, nil) // it is not in order then
		return s.InOrder() == want
	})
	return s
}

var ofShop = btrlog.Declaration{Whole: btrlog.Ref{Name: "shop"}}

func TestPartThatIsMissingOrLate(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.declare("shop", btrlog.Declaration{Parts: []string{"index"}})
	late := east.fill("index", 2)
	startMirror(t, east.client, west.client, only("shop"))
	awaitCopy(t, east, west, "shop")

	if s := west.awaitOrder(false); !slices.ContainsFunc(s.Logs, func(l LogStatus) bool { return l.Name == "index" }) {
		t.Fatalf("the status does not name the missing part: %+v", s)
	}
	_, err := Promote(ctx, west.client, Options{Logs: []string{"shop"}, MaxLoss: time.Hour, DryRun: true})
	if err == nil || !strings.Contains(err.Error(), "index") {
		t.Fatalf("want a promotion within a limit to miss the part, got %v", err)
	}
	_, err = Promote(ctx, west.client, Options{Logs: []string{"shop"}, DryRun: true})
	cluster.Must(t, err)
	if west.record("index").ID != 0 {
		t.Fatal("the mirror has copied a log that does not name the whole")
	}

	cluster.Must(t, late.Declare(ctx, ofShop))
	awaitCopy(t, east, west, "index")
	west.awaitOrder(true)
}

func TestRestartedMirrorDeletesTheCopiesOfParts(t *testing.T) {
	east, west := twoRegions(t)
	east.declare("shop", btrlog.Declaration{Parts: []string{"index"}})
	east.declare("index", ofShop)
	first := startMirror(t, east.client, west.client, only("shop"))
	west.awaitOrder(true)
	wait.For(t, "a report that has the part", func() bool {
		reports, _ := west.Catalog().MirrorReports(t.Context()) // it is asked again
		return len(reports) == 1 && reports[0].Taken["index"] == "shop"
	})
	first.stop()

	shop := must[btrlog.LogInfo](t)(east.client.Info(cluster.Patient(t), "shop"))
	must[btrlog.Remains](t)(own.DeleteLog(cluster.Patient(t), east.client, shop, btrlog.Terms{}))
	startMirror(t, east.client, west.client, only("shop"), func(cfg *Config) { cfg.Delay = time.Millisecond })
	wait.For(t, "the copies to go", func() bool { return west.record("shop").ID+west.record("index").ID == 0 })
}

// numbers is the state of a set whose records count upwards.
type numbers struct{ last int }

func (n *numbers) Reset(_ context.Context, snapshot []byte) error {
	n.last, _ = strconv.Atoi(string(snapshot)) // the first one is empty
	return nil
}

func (n *numbers) Apply(_ int, record btrlog.Record) error {
	n.last++
	if got := string(record.Data); got != strconv.Itoa(n.last) {
		return violation.Errorf("the set has the number %s in place of %d", got, n.last)
	}
	return nil
}

// count owns the set until it is lost or stopped. Its result is the last acknowledged number.
func (r *region) count(atLeast int) (stop func() int) {
	r.T.Helper()
	var state numbers
	control := own.Config{Log: "set", Mark: btrlog.Mark{Kind: "numbers"}, Create: &btrlog.LogOptions{}, Force: true}
	ctx, cancel := context.WithCancel(cluster.Patient(r.T))
	set := must[*own.Set](r.T)(own.AcquireSet(ctx, r.client, own.SetConfig{Config: control, Members: 3, State: &state}))
	if state.last < atLeast {
		r.T.Fatal(violation.Errorf("the set ends at %d, but %d was acknowledged", state.last, atLeast))
	}

	acked := make(chan int)
	go func() {
		pace := time.NewTicker(5 * time.Millisecond)
		defer pace.Stop()
		last := state.last
		for ; ; last++ {
			position, err := set.Append(ctx, last%3, strconv.AppendInt(nil, int64(last+1), 10))
			if err != nil || set.Sync(ctx, position) != nil {
				break
			}
			<-pace.C
		}
		_ = set.Close(ctx) // it may be lost
		acked <- last
	}()
	return func() int {
		cancel()
		return <-acked
	}
}

func TestWholeIsRejoined(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	byName := Options{Logs: []string{"set"}}
	there := startMirror(t, east.client, west.client, only("set")) // before the set exists
	stop := east.count(0)
	west.awaitOrder(true)
	if moved := must[[]Switched](t)(Switch(ctx, east.client, west.client, byName)); len(moved) != 5 {
		t.Fatalf("the switch has moved %+v", moved)
	}
	there.stop()

	switched := stop()
	stop = west.count(switched)
	back := startMirror(t, west.client, east.client, only("set"))
	east.awaitOrder(true)
	back.stop()
	must[[]Promoted](t)(Promote(ctx, east.client, byName))
	stop()
	east.count(switched)()

	save := func(_ context.Context, surplus Surplus) error {
		for _, err := range surplus.Records {
			if err != nil {
				return err
			}
		}
		return nil
	}
	byName.SaveObjects = func(context.Context, SurplusObjects) error { return nil } // the former owner's claim
	must[[]Rejoined](t)(Rejoin(ctx, east.client, west.client, byName, save))
	for _, log := range []string{"set", "set.0", "set.1", "set.2", "set.checkpoints"} {
		if home, former := east.record(log).Role.Kind, west.record(log).Role.Kind; home != "" || former != meta.Copy {
			t.Errorf("log %s has the roles %q and %q", log, home, former)
		}
	}
}

// That mirror copies only the logs of its list, and its report calls them all protected.
func TestControlLogThatAMirrorOfTheLastReleaseHasCopiedAlone(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	for _, name := range []string{"set", "plain"} {
		east.Create(east.client, name, btrlog.LogOptions{})
		writer := must[*btrlog.Writer](t)(east.client.OpenWriter(ctx, name, btrlog.WriterOptions{Generation: 1}))
		if name == "plain" {
			cluster.Fill(t, writer, 1)
		}
		cluster.Must(t, writer.Close(ctx))
	}
	m := startMirror(t, east.client, west.client, only("set", "plain"))
	awaitCopy(t, east, west, "plain")
	west.awaitOrder(true) // this mirror would have found any parts
	m.stop()
	west.rewriteReport(m, func(r *meta.MirrorReport) { r.TakesParts = false })

	s := must[Status](t)(ReadStatus(ctx, west.client, []string{"set"}))
	if !slices.ContainsFunc(s.Logs, func(l LogStatus) bool { return l.Name == "set.checkpoints" && l.Problem != "" }) {
		t.Errorf("the status does not name a missing part: %+v", s)
	}
	_, err := Promote(ctx, west.client, Options{Logs: []string{"set"}, MaxLoss: time.Hour, DryRun: true})
	if err == nil || !strings.Contains(err.Error(), "set.checkpoints") {
		t.Errorf("want a promotion within a limit to miss a part, got %v", err)
	}
	must[[]Promoted](t)(Promote(ctx, west.client, Options{Logs: []string{"plain"}, MaxLoss: time.Hour, DryRun: true}))
}

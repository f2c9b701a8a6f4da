package mirror

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func (r *region) write(name string, records ...string) {
	r.T.Helper()
	ctx := cluster.Patient(r.T)
	w := r.Writer(r.client, name)
	for _, record := range records {
		cluster.Must(r.T, w.Sync(ctx, must[btrlog.LSN](r.T)(w.Append(ctx, []byte(record)))))
	}
	cluster.Must(r.T, w.Close(ctx))
}

// checkpoint returns a function that takes the region's disks and bucket back to this moment, as a
// power failure does to what was only in memory.
func (r *region) checkpoint() (rollBack func()) {
	restart := func(between func(node string)) {
		for _, node := range cluster.Three {
			r.Stop(node)
		}
		for _, node := range cluster.Three {
			between(node)
		}
		for _, node := range cluster.Three {
			r.Start(node)
		}
		r.client = r.Client()
	}
	saved := map[string]string{}
	var bucket cluster.Bucket
	restart(func(node string) {
		saved[node] = r.T.TempDir()
		cluster.Must(r.T, os.CopyFS(saved[node], os.DirFS(r.Dirs[node])))
		bucket = r.CopyBucket()
	})
	return func() {
		restart(func(node string) {
			r.Dirs[node] = saved[node]
			r.RestoreBucket(bucket)
		})
	}
}

func (r *region) note(name string) meta.CopyNote {
	return must[meta.CopyNote](r.T)(r.Catalog().LoadCopyNote(r.T.Context(), r.record(name).ID))
}

// forgetNote leaves a copy as release 0.4.0 has written it.
func (r *region) forgetNote(name string) {
	cluster.Must(r.T, r.Store.Delete(r.T.Context(), meta.CopyDir+r.record(name).ID.String()+"/note.json"))
}

// savedTexts collects what Rejoin saves of one log.
func savedTexts(texts *[]string) func(context.Context, Surplus) error {
	return func(_ context.Context, s Surplus) error {
		for r, err := range s.Records {
			if err != nil {
				return err
			}
			*texts = append(*texts, string(r.Data))
		}
		return nil
	}
}

// In each case, the copy's last record is also the original's, or the original has fewer.
func TestACopyThatDiffersStopsUntilItsRecordsAreSaved(t *testing.T) {
	for name, c := range map[string]struct {
		again    []string
		withNote bool
	}{
		"replaced":       {[]string{"pay 70", "pay 80", "commit", "begin"}, true},
		"lost":           {nil, true},
		"without a note": {[]string{"pay 70", "pay 80", "commit", "begin"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			east, west := twoRegions(t)
			ctx := cluster.Patient(t)
			east.Create(east.client, "ledger", btrlog.LogOptions{Durability: btrlog.Memory})
			east.write("ledger", "begin")
			rollBack := east.checkpoint()
			east.write("ledger", "pay 5", "pay 6", "commit")
			m := startMirror(t, east.client, west.client)
			west.awaitState("ledger", Following)
			m.stop()
			rollBack()
			if c.again != nil {
				east.write("ledger", c.again...)
			}
			if !c.withNote {
				west.forgetNote("ledger")
			}

			_, err := Switch(ctx, east.client, west.client, Options{})
			wantError(t, err, "lost or replaced", "stopped no writer")
			startMirror(t, east.client, west.client)
			west.awaitState("ledger", Diverged)
			if ready := must[Readiness](t)(Check(ctx, east.client, west.client, Options{})); len(ready.Logs) == 0 {
				t.Error("the check finds nothing")
			}

			var saved []string
			must[[]Rejoined](t)(Rejoin(ctx, east.client, west.client, Options{}, savedTexts(&saved)))
			if got := strings.Join(saved, ","); !strings.HasPrefix(got, "pay 5,pay 6,commit") {
				t.Errorf("the rejoin has saved %q", got)
			}
			done := must[[]Promoted](t)(Promote(ctx, west.client, Options{DryRun: true}))
			if done[0].Last != 1 || done[0].Warning == "" {
				t.Errorf("a promotion would say %+v, and only LSN 1 is the original's", done[0])
			}

			// The copy is whole again once the original has trimmed what it lacks.
			east.write("ledger", "a", "b", "c", "d", "e")
			cluster.Must(t, east.client.Trim(ctx, "ledger", east.tail("ledger")))
			west.awaitState("ledger", Following)
			awaitCopy(t, east, west, "ledger")
		})
	}
}

func TestACopyWithoutANoteIsComparedWhileItFollows(t *testing.T) {
	east, west := twoRegions(t)
	w := east.fill("log", 5*firstStride)
	m := startMirror(t, east.client, west.client)
	west.awaitState("log", Following)
	m.stop()
	west.forgetNote("log")
	if s := west.status("log"); s.State == Following || s.LagSeconds != nil {
		t.Errorf("nothing proves the copy, and its status is %+v", s)
	}

	cluster.Fill(t, w, 3)
	m = startMirror(t, east.client, west.client)
	m.awaitReport(t, "the proof", func(r meta.MirrorReport) bool {
		if r.Broken+r.Split > 0 {
			t.Fatalf("the comparison raises an alert: %+v", r)
		}
		return west.status("log").State == Following
	})
	awaitCopy(t, east, west, "log")
}

// The records of a former home, and those of a third copy, were proved once already.
func TestASwitchLeavesNothingToCompare(t *testing.T) {
	east, west := twoRegions(t)
	north := newRegion(t)
	ctx := cluster.Patient(t)
	east.fill("log", 100)
	m := startMirror(t, east.client, north.client)
	north.awaitState("log", Following)
	must[[]Switched](t)(Switch(ctx, east.client, west.client, Options{}))
	m.stop()

	for _, other := range []*region{east, north} {
		l := must[*link](t)(openLink(ctx, west.client, other.client, nil))
		v := must[*view](t)(l.view(ctx, "log"))
		p := must[*proof](t)(l.prove(ctx, v, 100, nil))
		if p.note.Doubt != (protocol.Range{}) || p.stride > 4*firstStride/2 {
			t.Errorf("the note is %+v, after strides of up to %d records", p.note, p.stride)
		}
	}
}

func TestAClaimCountsOnlyIfTheCopyHasItsEnd(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	east.fill("log", 10)
	m := startMirror(t, east.client, west.client)
	west.awaitState("log", Following)

	// The note alone gives that state, and a report from before the note says nothing of the copy.
	own := west.record(m.Name()).ID
	var report meta.MirrorReport
	wait.For(t, "a stored report that is newer than the copy", func() bool {
		report = must[meta.MirrorReport](t)(west.Catalog().LoadMirrorReport(ctx, own))
		return report.Written.After(west.note("log").Since)
	})
	m.stop()
	limit := Options{MaxLoss: wait.Patience, DryRun: true}
	must[[]Promoted](t)(Promote(ctx, west.client, limit))

	report.Ends = map[string]protocol.LSN{west.record("log").ID.String(): 11}
	cluster.Must(t, west.Catalog().StoreMirrorReport(ctx, own, report))
	if s := west.status("log"); s.State != Unknown || s.LagSeconds != nil || s.InOrder() {
		t.Errorf("the copy lacks a record that was reported, and its status is %+v", s)
	}
	_, err := Promote(ctx, west.client, limit)
	wantError(t, err, "loss is unknown", "nothing was changed")
}

func TestAMirrorEndsWhenAnotherClusterTakesItsSourcesPlace(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	m := must[*Mirror](t)(New(ctx, Config{From: east.client, To: west.client, Logger: cluster.Logger(t)}))
	other := newRegion(t).CopyBucket()
	east.RestoreBucket(other)
	if err := m.Run(ctx); !errors.Is(err, ErrOtherCluster) {
		t.Fatal(fmt.Errorf("the mirror ends with %w", err))
	}
}

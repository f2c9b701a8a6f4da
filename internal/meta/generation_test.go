package meta

import (
	"errors"
	"math"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/release"
)

func TestGoldenRecordWithAGeneration(t *testing.T) {
	r := sampleRecord()
	r.Generation = math.MaxUint64
	body := mustEncode(t, &r)
	want, err := os.ReadFile("testdata/log-generation.json")
	if err != nil || string(want) != string(body)+"\n" {
		t.Fatalf("the record differs from its golden file (%v):\n%s", err, body)
	}
	var back LogRecord
	if err := back.decode(want); err != nil || !reflect.DeepEqual(back, r) {
		t.Errorf("decoded %+v, %v; want %+v", back, err, r)
	}

	for _, bad := range []string{`18446744073709551615`, `"18446744073709551616"`, `"-1"`, `"0"`, `""`} {
		text := strings.Replace(string(want), `"18446744073709551615"`, bad, 1)
		if new(LogRecord).decode([]byte(text)) == nil {
			t.Errorf("the generation %s was decoded", bad)
		}
	}
}

func TestAdmitGeneration(t *testing.T) {
	for _, c := range []struct {
		stored, given uint64
		force         bool
		want          error
	}{
		{stored: 0, given: 0},
		{stored: 0, given: 1},
		{stored: 5, given: 5},
		{stored: 5, given: 6},
		{stored: 5, given: 4, want: ErrFenced},
		{stored: 5, given: 4, force: true, want: ErrFenced},
		{stored: 5, given: 0, want: ErrNoGeneration},
		{stored: 5, given: 0, force: true},
	} {
		r := sampleRecord()
		r.Generation = c.stored
		if err := r.AdmitGeneration(c.given, c.force); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

// catalogAt returns a Catalog of a new cluster with the given level, and the log "a".
func (w *world) catalogAt(level release.Level) *Catalog {
	c := w.catalog(1)
	if _, err := c.cluster(w.t.Context(), 7, level); err != nil {
		w.t.Fatal(err)
	}
	mustCreate(w.t, c, "a")
	return c
}

func TestTheSwapOfTheEpochChecksTheGeneration(t *testing.T) {
	ctx := t.Context()
	c := newWorld(t, 1).catalogAt(release.Level6)
	stale := mustLoad(t, c, "a")
	owner, err := c.RaiseEpoch(ctx, "a", Raise{Nonce: "owner", Generation: 5})
	if err != nil || owner.Record.Generation != 5 {
		t.Fatalf("got %+v, %v", owner.Record, err)
	}

	// The version that this open knows would admit it.
	_, err = c.RaiseEpoch(ctx, "a", Raise{Nonce: "replaced", Generation: 4, Known: &stale})
	wantKind(t, "a lower generation", err, ErrFenced)
	if now := mustLoad(t, c, "a"); now.ETag != owner.ETag {
		t.Errorf("the refused open has left %+v", now.Record)
	}

	if kept := mustRaise(t, c, "a").Record.Generation; kept != 5 {
		t.Errorf("an open without a generation has left %d", kept)
	}
	if err := c.Delete(ctx, "a", Owner{}); err != nil {
		t.Fatal(err)
	}
	if again := mustCreate(t, c, "a").Record; again.version() != firstVersion {
		t.Errorf("a new log of the same name is %+v", again)
	}
}

func TestTheReviewOfAGeneration(t *testing.T) {
	byUser := func(next *LogRecord) {
		next.Epoch++
		next.OpenNonce = "n9"
		next.Displaced = User{}
	}
	byMaintenance := func(next *LogRecord) {
		next.Epoch++
		next.OpenNonce = ForMaintenance.Nonce("n9")
	}
	alone := func(*LogRecord) {}
	for _, c := range []struct {
		name  string
		role  RoleKind
		write func(*LogRecord)
		to    uint64
		needs auth.Ops // of the last step; zero if the write is refused
	}{
		{name: "a user raises it", write: byUser, to: 6, needs: auth.Append | auth.Delete},
		{name: "a user lowers it", write: byUser, to: 4},
		{name: "a user removes it", write: byUser, to: 0},
		{name: "maintenance keeps it", write: byMaintenance, to: 5, needs: auth.Append | auth.Delete},
		{name: "maintenance raises it", write: byMaintenance, to: 6},
		{name: "it rises beside the writer", write: alone, to: 6},
		{name: "a copy follows", role: Copy, write: alone, to: 6, needs: auth.Delete},
		{name: "a copy falls back", role: Copy, write: alone, to: 4},
	} {
		old := fullRecord()
		old.Role = Role{Kind: c.role}
		old.Generation = 5
		next := successor(old)
		c.write(next)
		next.Generation = c.to

		var needs auth.Ops
		got, err := review(t, release.Level6, old, next)
		if err == nil {
			needs = got.Steps[len(got.Steps)-1].Needs
		}
		if needs != c.needs {
			t.Errorf("%s: got %+v, %v", c.name, got, err)
		}
	}
}

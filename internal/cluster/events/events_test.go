package events

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func open(t *testing.T, path string) *Journal {
	t.Helper()
	j, err := Open(path, "a")
	if err != nil {
		t.Fatal(err)
	}
	return j
}

func save(t *testing.T, j *Journal) {
	t.Helper()
	if err := j.Save(); err != nil {
		t.Fatal(err)
	}
}

func reasons(list []Event) (out []string) {
	for _, e := range list {
		out = append(out, e.Reason)
	}
	return out
}

func TestJournalSurvivesARestartAndATornLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "events")
	j := open(t, path)
	first := j.Add(Event{Kind: Drain, Reason: "one"})
	save(t, j)
	j.Add(Event{Kind: Drain, Reason: "two\x1b\n"})
	save(t, j)
	if err := write(path, os.O_APPEND, []byte(`{"kind":"dra`)); err != nil {
		t.Fatal(err)
	}
	j = open(t, path)
	j.Add(Event{Kind: Drain, Reason: "three"})
	save(t, j)
	if got := reasons(open(t, path).After(first.Seq)); !slices.Equal(got, []string{"two  ", "three"}) {
		t.Errorf("the events after the first are %q", got)
	}
}

func TestAStormIsBoundedAndSparesOtherKinds(t *testing.T) {
	path := filepath.Join(t.TempDir(), "events")
	j := open(t, path)
	j.Add(Event{Kind: Drain, Reason: "kept"})
	for i := range 20 * PerKind {
		j.Add(Event{Kind: Refusal, Reason: strings.Repeat("x", 1000)})
		if i%20 == 19 {
			save(t, j)
		}
	}
	if got := open(t, path).After(0); len(got) != PerKind+1 || got[0].Reason != "kept" {
		t.Errorf("%d events are kept, first %q", len(got), got[0].Reason)
	}
	if info, err := os.Stat(path); err != nil || info.Size() > 2*slackBytes {
		t.Errorf("the file is not bounded: %v, %v", info, err)
	}
}

func TestAFailedSaveIsTriedAgain(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "later")
	j := open(t, filepath.Join(dir, "events"))
	j.Add(Event{Kind: Drain, Reason: "one"})
	if j.Save() == nil {
		t.Fatal("saved to a missing directory")
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	save(t, j)
	if got := open(t, j.path).After(0); len(got) != 1 {
		t.Errorf("%d events were saved", len(got))
	}
}

func TestMergeShowsEachOccurrenceOnce(t *testing.T) {
	at := func(second int64, reporter, key, reason string) Event {
		return Event{Time: time.Unix(second, 0), Kind: NodeDown, Reporter: reporter, Key: key, Reason: reason,
			Count: uint64(second)}
	}
	got := Merge(
		[]Event{at(2, "a", "c", "first by a"), at(20, "a", "c", "second"), at(30, "a", "", "no key")},
		[]Event{at(1, "b", "c", "first"), at(21, "b", "c", "second by b"), at(31, "b", "", "no key")},
		[]Event{at(500, "d", "c", "much later")})
	if want := []string{"first", "second", "no key", "no key", "much later"}; !slices.Equal(reasons(got), want) {
		t.Fatalf("merged to %q, want %q", reasons(got), want)
	}
	if got[0].Count != 2 {
		t.Errorf("the count is %d, want the highest reported", got[0].Count)
	}
}

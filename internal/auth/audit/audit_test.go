package audit

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

func open(t *testing.T, path string, fileBytes int64, details ...string) *Log {
	t.Helper()
	l, err := Open(path, fileBytes)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	for _, d := range details {
		if err := l.Write(Event{Action: "open", Detail: d}); err != nil {
			t.Fatal(err)
		}
	}
	return l
}

func details(t *testing.T, l *Log) (all []string) {
	t.Helper()
	var b bytes.Buffer
	if _, err := l.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(b.Bytes()) {
		var e Event
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		all = append(all, e.Detail)
	}
	return all
}

func TestRotationKeepsTheNewestEventsInOrder(t *testing.T) {
	var written []string
	for i := range 10 {
		written = append(written, strconv.Itoa(i))
	}
	dir := t.TempDir()
	l := open(t, filepath.Join(dir, "audit.log"), 1, written...) // one event per file
	if got := details(t, l); !slices.Equal(got, written[6:]) {
		t.Errorf("kept %v, want %v", got, written[6:])
	}
	if files, _ := os.ReadDir(dir); len(files) != oldFiles+1 {
		t.Errorf("%d files", len(files))
	}
}

func TestTornLineCostsOnlyItself(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l := open(t, path, FileBytes, "forged\n{\"action\":\"delete\"}", "torn")
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, l.size-5); err != nil {
		t.Fatal(err)
	}
	want := []string{"forged\n{\"action\":\"delete\"}", "after"}
	if got := details(t, open(t, path, FileBytes, "after")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

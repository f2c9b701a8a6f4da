package lst

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"
)

func TestAStoreOfALaterReleaseIsNotSalvaged(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	o := Options{SegmentBytes: 1 << 20, Salvage: true}
	s, _, err := Open(dir, o)
	must(err)
	var b Batch
	b.Put([]byte("key"), []byte("value"))
	_, err = s.Commit(&b, Forced)
	must(err)
	must(s.Close())

	path := segmentPath(dir, 1)
	file, err := os.ReadFile(path)
	must(err)
	head, _ := decodeHeader(file, 1)
	head.version = formatVersion + 1
	copy(file, head.encode())
	must(os.WriteFile(path, file, 0o600))

	s, report, err := Open(dir, o)
	if err == nil {
		must(s.Close())
		t.Fatalf("the store opens, with the losses %v", report.Losses)
	}
	var damage *Corruption
	if errors.As(err, &damage) || !strings.Contains(err.Error(), "later release") {
		t.Errorf("got %v, want an error that names a later release", err)
	}
	after, err := os.ReadFile(path)
	must(err)
	if !bytes.Equal(after, file) {
		t.Error("the segment has changed")
	}
}

package meta

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Folding saves three lines per history entry and changes nothing but white space.
func TestFoldHistory(t *testing.T) {
	long := protocol.History{{Epoch: 3, Start: 1}, {Epoch: 5, Start: 20}, {Epoch: 1 << 63, Start: protocol.MaxLSN}}
	for _, h := range []protocol.History{nil, {}, long[:1], long} {
		j := logJSON{Opener: "\n \"history\": [\n  {\n   \n ]", History: h, Lost: []lostJSON{{From: 1, To: 2}}}
		want, err := json.MarshalIndent(j, "", " ")
		if err != nil {
			t.Fatal(err)
		}
		got := foldHistory(want)
		var indented bytes.Buffer
		if err := json.Indent(&indented, got, "", " "); err != nil || !bytes.Equal(indented.Bytes(), want) {
			t.Fatalf("%v:\n%s\nwant, apart from white space,\n%s", err, got, want)
		}
		if saved := bytes.Count(want, []byte("\n")) - bytes.Count(got, []byte("\n")); saved != 3*len(h) {
			t.Errorf("saved %d lines, want %d:\n%s", saved, 3*len(h), got)
		}
	}
}

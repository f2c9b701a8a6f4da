package archivecmd

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
)

func TestStretchesRepeatRanges(t *testing.T) {
	var out bytes.Buffer
	var got map[string]json.RawMessage
	if err := cli.PrintJSON(&out, archivedLog{Log: "a", Ranges: []archivedRange{{First: 1, Last: 9}}}); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out.Bytes(), &got); err != nil || got["log"] == nil || got["ranges"] == nil ||
		!bytes.Equal(got["ranges"], got["stretches"]) {
		t.Errorf("%s, %v", &out, err)
	}
}

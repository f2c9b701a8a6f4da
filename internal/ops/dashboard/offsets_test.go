package dashboard

import (
	"encoding/json"
	"fmt"
	"testing"
)

func TestOffsetsAreUnknownWithoutEnoughNodes(t *testing.T) {
	silent, blank := Copy{Problem: "it does not answer"}, Copy{}
	behind := Copy{Activated: 1, Archived: 2, Committed: 3, Highest: 99}
	ahead := Copy{Activated: 2, Archived: 4, Committed: 8, Highest: 9}
	for want, copies := range map[string][]Copy{
		"0 0 0":                   nil,
		"unknown unknown unknown": {silent, silent, blank},
		"2 unknown unknown":       {silent, silent, behind},
		"4 8 9":                   {silent, ahead, behind},
	} {
		sent := Detail{Quorum: 2, Epochs: []Epoch{{2, 4}, {1, 1}}, Copies: copies}
		sent.FindOffsets()
		var d Detail
		if err := json.Unmarshal(marshal(sent), &d); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprintf("%d %d %d", d.Archived, d.Committed, d.Tail); got != want {
			t.Errorf("%+v: %s, want %s", copies, got, want)
		}
	}
}

package archivecmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/archivecheck"
)

// What cannot be told is a fault, and reads so; what is not archived yet is none.
func TestVerdictWords(t *testing.T) {
	type verdict = archivecheck.Verdict
	type lsns = archivecheck.LSNs
	for want, v := range map[string]verdict{
		"sound":                        {Sound: true, Copies: 1},
		"sound; no record is archived": {Sound: true},
		"sound; not archived yet: LSN 3..9 and 1 range more": {
			Sound: true, Pending: []lsns{{From: 3, To: 9}, {From: 12, To: 12}},
		},
		"missing: LSN 2; not archived yet: LSN 3": {
			Missing: []lsns{{From: 2, To: 2}}, Pending: []lsns{{From: 3, To: 3}},
		},
		"unknown whether missing or not archived yet: LSN 3..9 (n1 does not answer, n2 does not answer)": {
			Unknown: []lsns{{From: 3, To: 9}},
			Silent:  []string{"n1 does not answer", "n2 does not answer"},
		},
	} {
		if got := summaryOf(&v); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	var s verified
	s.add(&verdict{Sound: true, Pending: []lsns{{From: 3, To: 9}}}, nil)
	if err := s.err(); err != nil {
		t.Error(err)
	}
	s.add(&verdict{Unknown: []lsns{{From: 3, To: 9}}}, nil)
	s.add(&verdict{}, fmt.Errorf("log x: the store is on fire"))
	if err := s.err(); err == nil || !strings.Contains(err.Error(), "1 log of 3 with records that are missing or not "+
		"archived yet") ||
		!strings.Contains(err.Error(), "1 log of 3 could not be checked; log x: the store is on fire") {
		t.Error(err)
	}
}

package admin

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/cluster/health"
)

func TestStatusShowsAnArchivingErrorOnOneLineWhileRecordsWait(t *testing.T) {
	for _, waiting := range []uint64{0, 1} {
		rep := Report{Health: new(health.Assessment),
			Nodes: []*NodeReport{{Name: "n1", FlushError: "first\nsecond", Unarchived: waiting}}}
		var out strings.Builder
		if err := rep.Print(&out, false); err != nil || strings.Contains(out.String(),
			"first; second") != (waiting > 0) ||
			strings.Contains(out.String(), "\nsecond") {
			t.Errorf("with %d bytes waiting: %v\n%s", waiting, err, &out)
		}
	}
}

func TestEveryFindingHasANextStep(t *testing.T) {
	for _, k := range health.Kinds {
		fix := fixOf(k, new(health.Assessment))
		if fix == "" {
			t.Errorf("%s has no fix", k)
		}
		for _, runbook := range regexp.MustCompile(`docs/\S+\.md`).FindAllString(fix, -1) {
			if _, err := os.Stat("../../../" + runbook); err != nil {
				t.Error(err)
			}
		}
	}
}

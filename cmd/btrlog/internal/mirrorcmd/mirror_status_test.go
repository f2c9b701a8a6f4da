package mirrorcmd

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/mirror"
)

func TestALagThatFailsTheCheckIsCalledAProblem(t *testing.T) {
	for lag, isProblem := range map[float64]bool{1: false, mirror.TolerableLag.Seconds() + 1: true} {
		var out strings.Builder
		err := printStatus(&out, mirror.Status{Mirrors: []mirror.MirrorStatus{{Name: "dr", LagSeconds: lag}}})
		if err != nil || strings.Contains(out.String(), "PROBLEM") != isProblem {
			t.Errorf("a lag of %v s: %v\n%s", lag, err, &out)
		}
	}
}

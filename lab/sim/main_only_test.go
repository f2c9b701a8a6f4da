package sim

import (
	"strings"
	"testing"
)

func TestUnknownMutantIsAUsageError(t *testing.T) {
	for _, only := range []string{"typo", "no-repair,typo"} {
		var out, errs strings.Builder
		code := Main([]string{"mutants", "--only", only}, &out, &errs)
		if code != 2 || out.Len() > 0 || !strings.Contains(errs.String(), `"typo"`) {
			t.Errorf("--only %s: exit %d, stdout %q, stderr %q", only, code, out.String(), errs.String())
		}
	}
}

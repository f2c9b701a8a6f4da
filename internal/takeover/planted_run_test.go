//go:build planted

package takeover

import (
	"os/exec"
	"regexp"
	"testing"
)

func TestTheSimulatorNoticesPlantedFaults(t *testing.T) {
	for _, f := range plantedFaults {
		t.Run(f.name, func(t *testing.T) {
			overlay, err := f.plant(t).Write(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}

			out, _ := exec.CommandContext(t.Context(), "go", "test", "-vet=off", overlay,
				"-run", "^Test(Race|Audit)", "../../lab/sim").CombinedOutput()
			failed := regexp.MustCompile(`(?m)^--- FAIL: (\w+)`).FindAllString(string(out), -1)
			if len(failed) == 0 {
				t.Errorf("no test has failed:\n%s", out)
			}
			t.Log(failed)
		})
	}
}

//go:build planted

package takeover

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

func TestTheSimulatorNoticesPlantedFaults(t *testing.T) {
	for _, f := range plantedFaults {
		t.Run(f.name, func(t *testing.T) {
			original, err := filepath.Abs(f.file)
			if err != nil {
				t.Fatal(err)
			}
			overlay, err := json.Marshal(map[string]any{"Replace": map[string]string{original: save(t, f.plant(t))}})
			if err != nil {
				t.Fatal(err)
			}

			out, _ := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-overlay", save(t, string(overlay)),
				"-run", "^Test(Race|Audit)", "../sim").CombinedOutput()
			failed := regexp.MustCompile(`(?m)^--- FAIL: (\w+)`).FindAllString(string(out), -1)
			if len(failed) == 0 {
				t.Errorf("no test has failed:\n%s", out)
			}
			t.Log(failed)
		})
	}
}

func save(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyAnIdleMachineMayMeasure(t *testing.T) {
	for name, c := range map[string]struct {
		stat, allow, want string
		refused           bool
	}{
		"idle":    {stat: "procs_running 1\nprocs_blocked 0\n", want: "the load is 0.00 at the start"},
		"busy":    {stat: "procs_running 2\nprocs_blocked 1\n", want: "the load is still 2.00", refused: true},
		"allowed": {stat: "procs_running 3\nprocs_blocked 0\n", allow: "1", want: "the load is 2.00 at the start"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			stat := filepath.Join(t.TempDir(), "stat")
			if err := os.WriteFile(stat, []byte(c.stat), 0o600); err != nil {
				t.Fatal(err)
			}
			idle := exec.CommandContext(t.Context(), "./idle")
			idle.Env = append(os.Environ(), "ALLOW_LOAD="+c.allow, "IDLE_STAT="+stat, "IDLE_PATIENCE=0")
			out, err := idle.CombinedOutput()
			if (err != nil) != c.refused || !strings.Contains(string(out), c.want) {
				t.Errorf("output %q, error %v; want %q", out, err, c.want)
			}
		})
	}
}

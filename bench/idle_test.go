package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The script reads the load with cut or uptime, so the test gives it its own two.
func TestAnIdleMachineMayMeasure(t *testing.T) {
	tools := t.TempDir()
	for name, output := range map[string]string{"cut": "0.25", "uptime": "load average: 0.25, 0.5, 0.5"} {
		if err := os.WriteFile(filepath.Join(tools, name), []byte("#!/bin/sh\necho "+output+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	idle := exec.CommandContext(t.Context(), "./idle")
	idle.Env = append(os.Environ(), "ALLOW_LOAD=", "PATH="+tools+":"+os.Getenv("PATH"))
	out, err := idle.CombinedOutput()
	if want := "bench: the load is 0.25 at the start"; err != nil || strings.TrimSpace(string(out)) != want {
		t.Errorf("output %q, error %v; want %q", out, err, want)
	}
}

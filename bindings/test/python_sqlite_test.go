package test

import (
	"os/exec"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// A Python from pyenv lacks load_extension, and that of a distribution has it.
func TestPythonOpensSQLite(t *testing.T) {
	t.Parallel()
	for name, python := range map[string]string{"first in PATH": "python3", "distribution": "/usr/bin/python3"} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command(python, "-W", "error", rig.Built("programs/sqlite_module.py"), startNodes(t, nil).list)
			cmd.Dir = t.TempDir()
			cmd.Env = process.Environ()
			equal(t, run(t, cmd), "")
		})
	}
}

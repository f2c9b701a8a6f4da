package test

import (
	"os/exec"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
)

func TestPythonGivesFiguresAsNumbers(t *testing.T) {
	equal(t, run(t, rig.Command("described.py", startNodes(t, nil).list)), "")
}

func TestPythonLogsTheClientsWarnings(t *testing.T) {
	n := startNodes(t, nil)
	for how, command := range map[string]func(string, ...string) *exec.Cmd{
		"idle": rig.Command, "close": rig.Command, "collected": rig.Command,
		"gevent": withGreenThreads, "eventlet": withGreenThreads,
	} {
		t.Run(how, func(t *testing.T) { equal(t, run(t, command("warned.py", n.list, how)), "") })
	}
	t.Run("exit", func(t *testing.T) {
		printed := run(t, rig.Command("warned.py", n.list, "exit"))
		equal(t, matches(`(?m)^(btrlog: writer ended log=\w+)`, printed), "btrlog: writer ended log=exit")
	})
}

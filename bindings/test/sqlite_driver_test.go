package test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// eachSQLite runs a test on the oldest supported SQLite, and on the newest available one.
func eachSQLite(t *testing.T, test func(t *testing.T, version string)) {
	for _, version := range []string{"oldest", "newest"} {
		t.Run(version, func(t *testing.T) { test(t, version) })
	}
}

// sqlDriver is a process of sql_driver.c, which describes the commands.
type sqlDriver struct {
	*process.Process
	t *testing.T
}

func sqlCommand(version string) *exec.Cmd {
	cmd := rig.Command("sql_driver", rig.Built("programs/btrlog_sqlite"))
	cmd.Env = append(cmd.Env, "LD_LIBRARY_PATH="+rig.Built("sqlite-"+version))
	return cmd
}

func startSQL(t *testing.T, version string) sqlDriver {
	return sqlDriver{Process: process.Options{Pipes: true}.MustStart(t, sqlCommand(version)), t: t}
}

// answer returns the next answer, or an error if the process has ended.
func (d sqlDriver) answer() (string, error) {
	defer time.AfterFunc(wait.Patience, d.Kill).Stop()
	line, err := d.Out.ReadString('\n')
	return strings.TrimSuffix(line, "\n"), err
}

// send does not wait for the answer.
func (d sqlDriver) send(command string) {
	d.t.Helper()
	_, err := fmt.Fprintln(d.In, command)
	cluster.Must(d.t, err)
}

func (d sqlDriver) try(command string) string {
	d.t.Helper()
	d.send(command)
	answer, err := d.answer()
	if err != nil {
		d.t.Fatalf("%s: the driver has ended: %s", command, d.Tail())
	}
	return answer
}

// do runs commands that must succeed, and returns the last value.
func (d sqlDriver) do(commands ...string) (value string) {
	d.t.Helper()
	for _, command := range commands {
		var ok bool
		value, ok = strings.CutPrefix(d.try(command), "ok ")
		if !ok {
			d.t.Fatalf("%s: want success, got %s", command, value)
		}
	}
	return value
}

// refuses runs a command that must fail for a reason.
func (d sqlDriver) refuses(reason, command string) {
	d.t.Helper()
	answer := d.try(command)
	if !strings.HasPrefix(answer, "error ") || !strings.Contains(answer, reason) {
		d.t.Fatalf("%s: want an error that mentions %q, got %q", command, reason, answer)
	}
}

// await repeats a command until it has the given value.
func (d sqlDriver) await(want, command string) {
	d.t.Helper()
	var answer string
	defer func() {
		if d.t.Failed() {
			d.t.Log("the last answer:", answer)
		}
	}()
	wait.For(d.t, fmt.Sprintf("%q to give %q", command, want), func() bool {
		answer = d.try(command)
		return answer == "ok "+want
	})
}

package postgres

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

// restoreCommands returns each form of restore_command that users get, and whether it is meant for
// a standby.
func restoreCommands(t *testing.T) map[string]bool {
	j := restoreJob{RestoreConfig: RestoreConfig{Command: []string{"btrlog", "pg", "wal-get"}}}
	forms := map[string]bool{}
	for _, conf := range []string{
		j.recoverySettings(),
		recipe.Take(t, guide, "EXIT; btrlog pg wal-get %f %p"),
		recipe.Take(t, guide, "wal-get --nodes"),
		recipe.Take(t, guide, "pgbackrest", "pgbackrest", "false"),
	} {
		forms[assignments([]byte(conf))["restore_command"]] = false
	}
	patroni, err := readPatroni("../../deploy/patroni/patroni.yml")
	pgtest.Check(t, err)
	forms[patroni.at("bootstrap", "dcs", "postgresql", "recovery_conf").text("restore_command")] = true
	forms[assignments([]byte(j.standbySettings()))["restore_command"]] = true
	return forms
}

func TestOnlyTheEndOfTheLogEndsARecovery(t *testing.T) {
	t.Parallel()
	for line, forStandby := range restoreCommands(t) {
		// The function stands for the program. An error in an expansion ends the shell itself with
		// 2, as a failed fork does.
		for program, want := range map[string]int{
			": >out": 0, "return 1": 1, "return 0": 255, "return 2": 255, "return 124": 255, "return 255": 255,
			"/nonexistent": 255, "/bin/sh -c 'kill -9 $$'": 255, ": ${unset?}": 255,
		} {
			dir := t.TempDir()
			run := func() int {
				cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c",
					"btrlog() { "+program+"; }; "+strings.NewReplacer("%f", "name", "%p", "out").Replace(line))
				cmd.Dir = dir
				output, err := cmd.CombinedOutput()
				if cmd.ProcessState == nil {
					t.Fatalf("%v: %s", err, output)
				}
				return cmd.ProcessState.ExitCode()
			}
			if got := run(); got != want {
				t.Errorf("after %q, the exit code is %d, want %d: %s", program, got, want, line)
			}
			pgtest.Check(t, os.WriteFile(filepath.Join(dir, "standby.signal"), nil, 0o600))
			if got := run(); forStandby && want != 0 && (got == 0 || got == 255) {
				t.Errorf("after %q, a standby gets the exit code %d: %s", program, got, line)
			}
		}
	}
}

func TestDoctorKnowsAGuardedRestoreCommand(t *testing.T) {
	t.Parallel()
	for line := range restoreCommands(t) {
		var e examiner
		e.checkRecoveryEnd("here", line)
		if calls := callsIn("here", line); len(calls) != 1 || calls[0].Command != "wal-get" || len(e.findings) > 0 {
			t.Errorf("%s has the calls %v and the findings %v", line, calls, e.findings)
		}
	}
}

func TestDoctorWarnsOfAnUnguardedRestoreCommand(t *testing.T) {
	v := newVault(t, pgtest.Options{Settings: []string{"restore_command = 'btrlog pg wal-get %f %p || exit 1'"}})
	v.doctorFinds("takes a crash of 'btrlog pg wal-get' for the end of the WAL")
}

func TestRecoveryOfAnOldTimelineDoesNotEndAtTheFork(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	plain := v.plainBackup()
	standby := v.db.Standby()
	v.insert(1)
	v.fork(standby)
	v.insert(2)
	v.check(plain.Configure("recovery_target_timeline = 1"))
	v.recovers(plain, "1 99")
}

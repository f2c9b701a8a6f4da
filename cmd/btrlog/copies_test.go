package main_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// checkCopiesAreNamed needs the logs orders and postgres, with their home in the west.
func checkCopiesAreNamed(o operator) {
	for _, line := range []string{
		"log cat orders", "log export orders", "log copy orders drill", "export orders --to " + o.t.TempDir(),
		"pg restore " + filepath.Join(o.t.TempDir(), "data"),
		"sqlite restore orders " + filepath.Join(o.t.TempDir(), "db"),
	} {
		if res := o.try(line + " --context east"); res.code == 0 || !strings.Contains(res.err, "--accept-lag") {
			o.t.Errorf("%s takes a copy without a mirror for the log: %+v", line, res)
		}
	}
	walGet := "pg wal-get 00000002.history " + filepath.Join(o.t.TempDir(), "RECOVERYHISTORY")
	bad(o.t, o.try(walGet+" --context east"), 255, "--accept-lag")
	for _, line := range []string{"log cat orders --accept-lag", "log info orders", "archive verify orders"} {
		o.do(line + " --context east")
	}
	for _, contexts := range []string{"west", "east,west"} {
		if res := o.try("log cat orders --context " + contexts); res.err != "" {
			o.t.Errorf("a warning in the home: %s", res.err)
		}
	}
	hasAll(o.t, o.try("pg status --context east").out, "COPY the log is read-only here")
	hasAll(o.t, askPGDoctor(o, "east", "east,west"), `log "postgres" is a read-only copy here`)

	const stale = "runs 'btrlog pg promote' on a read-only copy"
	hasAll(o.t, askPGDoctor(o, "west", "east"), stale)
	if report := askPGDoctor(o, "west", "east,west"); strings.Contains(report, "read-only copy") {
		o.t.Errorf("the doctor blames a hook that lists the home:\n%s", report)
	}
}

// askPGDoctor examines a server that is down, whose Patroni names some contexts in its hook.
func askPGDoctor(o operator, context, ofHook string) string {
	dir := o.t.TempDir()
	file := filepath.Join(dir, "patroni.yml")
	hook := fmt.Sprintf("btrlog pg promote %s --config %s --context %s", dir, o.file, ofHook)
	noError(o.t, os.WriteFile(file, []byte("postgresql:\n  pre_promote: "+hook+"\n"), 0o600))
	return o.try("pg doctor host=" + dir + " --patroni " + file + " --context " + context).out
}

package test

import (
	"strings"
	"testing"
)

// A switch leaves a copy in the former home, and no mirror follows it.
func TestSQLiteReadsAStaleCopyOnlyIfItAcceptsTheLag(t *testing.T) {
	east := startNodes(t, nil)
	west := startGroup(t, nil)
	dir := t.TempDir()
	run(t, east.sqlite(dir+"/writer", "db&takeover_after=1s", "CREATE TABLE t AS SELECT 41 + 1 x"))
	east.btrlog(t, "mirror", "switch", "--to-nodes", west.list)

	const query = "SELECT x FROM t"
	refused(t, "accept_lag", east.sqlite(dir+"/frozen", "db&mode=ro", query))
	refused(t, "accept_lag", east.sqlite(dir+"/waiting", "db&standby=true", "PRAGMA btrlog_wait"))
	for file, parameters := range map[string]string{"/old": "&mode=ro&accept_lag=true", "/standby": "&standby=true"} {
		if got := run(t, east.sqlite(dir+file, "db"+parameters, query)); !strings.HasSuffix(got, "42") {
			t.Errorf("an open with %s shows %q", parameters, got)
		}
	}
}

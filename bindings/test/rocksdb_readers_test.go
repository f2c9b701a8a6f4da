package test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/process"
)

func allChecksums(t *testing.T, dir string) string {
	return run(t, shell(dir, "find . -type f -exec cksum {} + | sort"))
}

// serveRocks starts a host whose commands rocksdb_host.cc describes.
func (n nodes) serveRocks(t *testing.T, dir, open string) sqlDriver {
	return sqlDriver{Process: process.Options{Pipes: true}.MustStart(t, n.rocksHost("db", dir, open+" serve")), t: t}
}

func TestRocksDBReadersChangeNoFile(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	run(t, n.rocksHost("db", dir, "open put save back-up put flush put-at-exit"))
	backups, saved := allChecksums(t, dir+".backups"), allChecksums(t, dir+".saved")

	run(t, n.rocksHost("db", dir, "verify-and-restore"))
	for _, copied := range []string{dir + ".saved", dir + ".restored"} {
		equal(t, n.serveRocks(t, copied, "open-to-read").try("list"), "ok end key")
	}
	equal(t, allChecksums(t, dir+".backups"), backups)
	equal(t, allChecksums(t, dir+".saved"), saved)
	equal(t, n.info(t, "db").Epoch, 1)

	// What a reader has seen misleads no later call of its process.
	run(t, n.rocksHost("db", dir+".saved", "open-to-read close destroy"))
	equal(t, n.serveRocks(t, dir+".restored", "open-to-read close open").try("list"), "ok end key")
}

func TestRocksDBSecondaryMissesNoWrite(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	primary := n.serveRocks(t, dir, "open")
	equal(t, primary.try("checkpoint "+dir+".saved"), "ok")
	secondary := n.serveRocks(t, dir+".saved", "open-secondary")
	want := "ok"
	overBlocks := strings.Repeat("d", 70000)
	for _, commands := range []string{"add a", "add b,flush,add c", "add " + overBlocks, "flush,add e"} {
		for command := range strings.SplitSeq(commands, ",") {
			equal(t, primary.try(command), "ok")
			if key, adds := strings.CutPrefix(command, "add "); adds {
				want += " " + key
			}
		}
		equal(t, secondary.try("catch-up"), "ok")
		equal(t, secondary.try("list"), want)
	}

	run(t, n.rocksHost("db", dir+".saved", "open"))
	secondary.send("catch-up")
	if answer, err := secondary.answer(); err == nil || secondary.Wait() == nil ||
		!strings.Contains(secondary.Stderr(), "opened for writing") {
		t.Fatalf("the secondary answers %q, and says: %s", answer, secondary.Stderr())
	}
}

package test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// rocks runs one of RocksDB's stock tools, with the plugin unless the log is "".
func (n nodes) rocks(tool, log, dir string, args ...string) *exec.Cmd {
	cmd := exec.Command(tool, append([]string{"--db=" + dir}, args...)...)
	if log != "" {
		cmd.Args = append(cmd.Args, "--fs_uri=btrlog://"+n.list+"/"+log)
		cmd.Env = process.Environ("LD_PRELOAD=" + rig.Built("rocksdb/libbtrlog_rocksdb.so"))
	}
	return cmd
}

func (n nodes) createRocks(t *testing.T, logs ...string) {
	for _, log := range logs {
		n.btrlog(t, "log", "create", "--kind", "rocksdb", log)
	}
}

func (n nodes) checkpoint(t *testing.T, log, dir string) string {
	saved := t.TempDir() + "/checkpoint"
	run(t, n.rocks("ldb", log, dir, "checkpoint", "--checkpoint_dir="+saved))
	return saved
}

func (n nodes) trimCommand(log, checkpoint string) *exec.Cmd {
	return exec.Command(rig.Built("rocksdb/btrlog-rocksdb-trim"), "btrlog://"+n.list+"/"+log, checkpoint)
}

func (n nodes) trimTo(t *testing.T, log, checkpoint string) { run(t, n.trimCommand(log, checkpoint)) }

func copyOf(t *testing.T, dir string) string {
	to := t.TempDir()
	cluster.Must(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

// A second database without the plugin gets the same seeds and the acknowledged number of writes.
func TestRocksDBLosesHosts(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir()
	reference := t.TempDir()
	random := rand.New(rand.NewPCG(*seed, 0))
	run(t, n.rocks("db_bench", "db", dir, "--benchmarks=fillseq", "--num=100"))
	run(t, n.rocks("db_bench", "", reference, "--benchmarks=fillseq", "--num=100"))
	saved := n.checkpoint(t, "db", dir)
	total := 0
	for round := range *rounds {
		size := []int{100, 5000, 70000}[round%3]
		load := strings.Fields(fmt.Sprintf("--benchmarks=overwrite --use_existing_db --num=1000000000000 --seed=%d "+
			"--value_size=%d --write_buffer_size=200000", 1+random.Uint32N(1e9), size))
		old := process.MustStart(t, n.rocks("db_bench", "db", dir, append(load, "--sync", "--stats_interval=1")...))
		// The tool reports each write before it looks at the status, so its last report may be a
		// failure.
		acknowledged := func() int { return strings.Count(old.Stderr(), ") ops and (") - 1 }
		enough := 10 + random.IntN(min(1000, 2e6/size))
		cluster.Must(t, old.Await(t.Context(), "writes", func() bool { return acknowledged() > enough }))
		old.Pause()
		node := n.Nodes[random.IntN(3)]
		if round%2 == 1 {
			node.Kill()
			node.MustStart(t)
		}
		dir = copyOf(t, saved)
		newer := n.checkpoint(t, "db", dir)
		returns(t, old)

		total += acknowledged()
		run(t, n.rocks("db_bench", "", reference, append(load, fmt.Sprint("--writes=", acknowledged()))...))
		const lost = `export LC_ALL=C; scan() { ldb --db=$1 scan --key_hex | sort; }
			scan $WANT >$WANT.txt; test -s $WANT.txt; scan $GOT | comm -23 $WANT.txt - | wc -l`
		equal(t, run(t, shell("", lost, "WANT="+reference, "GOT="+newer)), "0")
		if round%3 == 2 {
			n.trimTo(t, "db", newer)
			refused(t, "too old", n.rocks("ldb", "db", copyOf(t, saved), "put", "a", "b"))
			saved = newer
		}
	}
	t.Logf("%d hosts lost, and none of %d writes", *rounds, total)
}

func TestRocksDBNeverLeavesAGap(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "other")
	dir := t.TempDir()
	run(t, n.rocks("ldb", "", dir, "put", "a", "1", "--create_if_missing"))
	early := n.checkpoint(t, "", dir)
	run(t, n.rocks("ldb", "", dir, "put", "b", "2"))
	refused(t, "adopt:true", n.rocks("ldb", "db", dir, "put", "c", "3"))
	run(t, n.rocks("ldb", "db?adopt:true", dir, "compact"))
	refused(t, "holds a database", n.rocks("ldb", "db", t.TempDir(), "put", "e", "5", "--create_if_missing"))
	run(t, n.rocks("ldb", "db?adopt:true", dir, "put", "c", "3"))
	saved := n.checkpoint(t, "db", dir)
	run(t, n.rocks("ldb", "db", dir, "put", "d", "4"))
	epoch := n.info(t, "db").Epoch
	touched := copyOf(t, saved)
	run(t, n.rocks("ldb", "", touched, "put", "x", "y"))
	for _, wrong := range []string{early, touched} {
		refused(t, "too old", n.rocks("ldb", "db?adopt:true", wrong, "put", "e", "5"))
		refused(t, "too old", n.rocks("ldb", "db", wrong, "scan"))
		refused(t, "too old", n.rocks("ldb", "db?adopt:true", wrong, "scan"))
	}
	refused(t, "holds a database", n.rocks("ldb", "db", t.TempDir(), "put", "e", "5", "--create_if_missing"))
	equal(t, matches(`(\d)`, run(t, n.rocks("ldb", "db", copyOf(t, saved), "scan"))), "1 2 3 4")
	equal(t, n.info(t, "db").Epoch, epoch)

	const more = "--column_family=column_family_name_000001"
	run(t, n.rocks("db_bench", "db", dir, "--benchmarks=stats", "--use_existing_db", "--num_column_families=2"))
	refused(t, "lacks the column family", n.rocks("ldb", "db", copyOf(t, saved), "put", "e", "5"))
	equal(t, run(t, n.rocks("ldb", "db?allow_gap:true", copyOf(t, saved), "get", "d")), "4")
	saved = n.checkpoint(t, "db", dir)
	n.trimTo(t, "db", saved)
	run(t, n.rocks("ldb", "db", dir, more, "put", "f", "6"))
	equal(t, run(t, n.rocks("ldb", "db", saved, more, "get", "f")), "6")
	refused(t, "wal_dir", n.rocks("db_bench", "other", t.TempDir(), "--benchmarks=fillseq", "--wal_dir="+t.TempDir()))
}

func (n nodes) rocksHost(log, dir, steps string) *exec.Cmd {
	return rig.Command("rocksdb_host", append([]string{"btrlog://" + n.list + "/" + log, dir},
		strings.Fields(steps)...)...)
}

// Until their first flush, all databases have the same manifest.
func TestRocksDBTellsYoungDatabasesApart(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db", "shorter", "different", "empty")
	dir := t.TempDir() + "/db"
	run(t, n.rocksHost("db", dir, "open put put save"))
	run(t, n.rocksHost("shorter", t.TempDir(), "open put"))
	run(t, n.rocksHost("different", t.TempDir(), "open put put-at-exit"))
	run(t, n.rocksHost("empty", t.TempDir(), "open"))
	for _, log := range []string{"shorter", "different", "empty"} {
		t.Run(log, func(t *testing.T) {
			own, saved := copyOf(t, dir), copyOf(t, dir+".saved")
			refused(t, "another log", n.rocksHost(log, own, "open"))
			refused(t, "another database", n.rocksHost(log, saved, "open"))
			refused(t, "another database", n.rocks("ldb", log, saved, "scan"))
			equal(t, checksums(t, own, "*.log"), checksums(t, dir, "*.log"))
			equal(t, checksums(t, saved, "*.log"), checksums(t, dir, "*.log"))
			equal(t, n.info(t, log).Epoch, 1)
		})
	}
	moved := copyOf(t, dir)
	run(t, n.rocksHost("empty?adopt:true", moved, "open"))
	run(t, n.rocksHost("empty", moved, "open"))
	equal(t, run(t, n.rocks("ldb", "empty", moved, "get", "key")), "value")

	// A power failure leaves zeros in a file that was never synced.
	run(t, shell(dir, `dd if=/dev/zero of="$(echo *.log)" bs=1 seek=8 count=20 conv=notrunc`))
	run(t, n.rocksHost("db", dir, "open"))
	equal(t, run(t, n.rocks("ldb", "db", dir, "get", "key")), "value")
}

func TestRocksDBSavesOnlyWhatTheLogHas(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	old, err := process.Options{Pipes: true}.Start(n.rocksHost("db", t.TempDir()+"/db", "open pause put-unsynced save"))
	cluster.Must(t, err)
	t.Cleanup(old.Kill)
	cluster.Must(t, old.Await(cluster.Patient(t), "the open", func() bool { return old.Stderr() != "" }))
	old.Pause()
	run(t, n.rocksHost("db", t.TempDir(), "open"))
	cluster.Must(t, old.In.Close())
	returns(t, old)
}

// Without the lock, a reader could replace a WAL that a writer has just begun to use.
func TestRocksDBOpensInTurn(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	run(t, n.rocksHost("db", dir, "open put save put"))
	saved := dir + ".saved"
	lock, err := os.Open(saved)
	cluster.Must(t, err)
	cluster.Must(t, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	waiting := func(cmd *exec.Cmd) *process.Process {
		p := process.MustStart(t, cmd)
		waits := regexp.MustCompile(fmt.Sprintf(`-> FLOCK\D+%d `, p.Pid))
		cluster.Must(t, p.Await(cluster.Patient(t), "a wait for the lock", func() bool {
			locks, err := os.ReadFile("/proc/locks")
			return err == nil && waits.Match(locks)
		}))
		return p
	}
	waiting(n.rocksHost("db", saved, "open")).Kill()
	reader := waiting(n.rocks("ldb", "db", saved, "scan"))
	wals := checksums(t, saved, "*.log")
	cluster.Must(t, os.Link(dir+"/BTRLOG", saved+"/BTRLOG")) // as a writer that came first leaves it
	cluster.Must(t, lock.Close())
	cluster.Must(t, reader.Wait())
	equal(t, checksums(t, saved, "*.log"), wals)
}

func TestRocksDBNoticesColumnFamilies(t *testing.T) {
	n := startNodes(t, nil)
	for log, c := range map[string]struct{ steps, reason string }{
		"created":      {"open save block-options create put", "lacks the column family more"},
		"new-manifest": {"tiny-manifests open save block-options create put", "lacks the column family more"},
		"imported":     {"open put save import", "lacks the column family more"},
		"dropped":      {"open create put save drop", "has the dropped column family more"},
		"replaced":     {"open create put save block-options drop create", "lacks the column family more"},
	} {
		t.Run(log, func(t *testing.T) {
			dir := t.TempDir() + "/db"
			n.createRocks(t, log)
			run(t, n.rocksHost(log, dir, c.steps))
			refused(t, c.reason, n.rocksHost(log, dir+".saved", "open"))
			run(t, n.rocksHost(log, dir, "open"))
			run(t, n.rocksHost(log+"?allow_gap:true", dir+".saved", "open"))
			run(t, n.rocksHost(log, dir+".saved", "open"))
		})
	}
}

func TestRocksDBWithOnlyTablesIsNotVacant(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "copied", "linked", "flushed")
	run(t, n.rocksHost("copied", t.TempDir(), "open ingest-copy"))
	run(t, n.rocksHost("linked", t.TempDir(), "open ingest-link"))
	run(t, n.rocks("db_bench", "flushed", t.TempDir(), "--benchmarks=fillseq,flush", "--num=9", "--disable_wal"))
	for _, log := range []string{"copied", "linked", "flushed"} {
		t.Run(log, func(t *testing.T) { refused(t, "holds a database", n.rocksHost(log, t.TempDir(), "open")) })
	}
}

// The thread's own variables are destroyed by then.
func TestRocksDBWritesAtExit(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	equal(t, run(t, n.rocksHost("db", dir, "open save put put-at-exit")), "")
	equal(t, run(t, n.rocks("ldb", "db", dir+".saved", "get", "end")), "value")
}

// Without --use_existing_db, db_bench begins with DestroyDB.
func TestRocksDBDestroysOnlyADirectory(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	run(t, n.rocksHost("db", dir, "open save put"))
	saved, former := copyOf(t, dir+".saved"), copyOf(t, dir)
	for _, scratch := range []string{copyOf(t, saved), former} {
		refused(t, "holds a database", n.rocks("db_bench", "db", scratch, "--benchmarks=readrandom", "--num=1"))
	}
	equal(t, n.info(t, "db").Epoch, 1)
	run(t, n.rocksHost("db", dir, "open destroy-saved put-at-exit"))
	run(t, exec.Command("cp", "-rT", saved, former))
	equal(t, matches(`(key|end)`, run(t, n.rocks("ldb", "db", former, "scan"))), "end key")

	run(t, n.rocks("db_bench", "db?destroy:true", dir, "--benchmarks=fillseq,fillrandom", "--num=9"))
	refused(t, "NotFound", n.rocks("ldb", "db", dir, "get", "key"))
}

func TestRocksDBRefusesRecoveriesThatSkipTheLog(t *testing.T) {
	n := startNodes(t, nil)
	n.createRocks(t, "db")
	dir := t.TempDir() + "/db"
	run(t, n.rocksHost("db", dir, "open save put"))
	for _, steps := range []string{"best-efforts open", "repair"} {
		refused(t, "best_efforts_recovery", n.rocksHost("db", dir+".saved", steps))
	}
	refused(t, "best_efforts_recovery", n.rocksHost("db", t.TempDir(), "best-efforts open"))
	equal(t, n.info(t, "db").Epoch, 1)
	equal(t, run(t, n.rocks("ldb", "db", dir+".saved", "get", "key")), "value")
}

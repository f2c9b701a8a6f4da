package mount_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
)

// outage is longer than the client's timeout by default.
var outage = flag.Duration("outage", 12*time.Second, "how long the nodes or the object store stay away")

// statOf returns a process's state letter and parent. A process that is gone counts as a zombie.
func statOf(pid int) (state string, parent int) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if _, err := fmt.Sscan(string(stat[strings.LastIndexByte(string(stat), ')')+1:]), &state, &parent); err != nil {
		return "Z", 0
	}
	return state, parent
}

func stateOf(pid int) string {
	state, _ := statOf(pid)
	return state
}

func parentOf(pid int) int {
	_, parent := statOf(pid)
	return parent
}

// sleeper returns flags that run a process under the mount, and a function that returns its ID. The
// process leaves its parent and its session, as a server does that goes to the background.
func sleeper(t *testing.T) (flags []string, pid func() int) {
	file := filepath.Join(testbed.TempDir(t), "pid")
	return []string{"--exec", "setsid sh -c 'echo $$ >" + file + "; exec sleep 600' &"}, func() (pid int) {
		await(t, "the command to start", func() bool {
			text, _ := os.ReadFile(file)
			pid, _ = strconv.Atoi(strings.TrimSpace(string(text)))
			return pid != 0
		})
		return pid
	}
}

func awaitState(t *testing.T, pid int, state string) {
	t.Helper()
	await(t, fmt.Sprintf("process %d to be in state %s", pid, state), func() bool { return stateOf(pid) == state })
}

func TestSecondMount(t *testing.T) {
	flags, pid := sleeper(t)
	c, old := mounted(t, flags...)
	command := pid()
	check(t, put(old.Path("f"), []byte("one")))
	f, dir, epoch := open(t, old.Path("f"), 0), testbed.Mountpoint(t), old.Status().Epoch

	wantExit(t, testbed.Start(t, c.Command("mount", "log", dir)), 3, "--force")
	wantExit(t, testbed.Start(t, c.Command("mount", "log", old.Dir, "--force")), 1, "already mounted")
	if check(t, put(old.Path("f"), []byte("two"))); old.Status().Epoch != epoch {
		t.Fatal("a refused mount took the log")
	}

	next := c.Mount("log", dir, "--force")
	_, err := f.WriteAt([]byte("old"), 0)
	wantError(t, "a sync after the takeover", errors.Join(err, f.Sync()),
		syscall.EIO, syscall.ENOTCONN, syscall.ECONNABORTED)
	wantExit(t, old.Process, 4, "fenced")
	wantExit(t, old.Process, 4, "do not start the database here again")
	wantContent(t, next.Path("f"), []byte("two"))
	wantError(t, "a write to the old directory", put(old.Path("new"), nil), syscall.ENOTCONN)
	if state := stateOf(command); state != "Z" {
		t.Errorf("the old host's command is in state %s", state)
	}
}

func TestRacingMounts(t *testing.T) {
	c, first := mounted(t)
	first.Stop()
	var racers []*testbed.Process
	for range 4 {
		racers = append(racers, testbed.Start(t, c.Command("mount", "log", testbed.Mountpoint(t))))
	}
	winners := 0
	for _, p := range racers {
		await(t, "a result", func() bool { return p.Exited() || strings.Contains(p.Output(), "msg=mounted") })
		if strings.Contains(p.Output(), "msg=mounted") {
			winners++
		}
	}
	if winners != 1 {
		t.Errorf("%d mounts won", winners)
	}
}

// The old daemon is frozen, so it hears nothing of the takeover. A read is queued before it thaws.
func TestFrozenHostServesNoStaleRead(t *testing.T) {
	flags, pid := sleeper(t)
	c, old := mounted(t, flags...)
	command := pid()
	check(t, put(old.Path("f"), []byte("old")))
	f := open(t, old.Path("f"), 0)
	wantContent(t, old.Path("f"), []byte("old"))
	old.Signal(syscall.SIGSTOP)
	awaitState(t, old.Pid, "T")

	next := c.Mount("log", testbed.Mountpoint(t))
	if state := stateOf(command); state != "T" {
		t.Errorf("the new mount serves, and the old host's command is in state %s", state)
	}
	check(t, put(next.Path("f"), []byte("new")))
	c.SignalNodes(syscall.SIGSTOP)
	read := background(func() error {
		_, err := f.ReadAt(make([]byte, 3), 0)
		return err
	})
	old.Signal(syscall.SIGCONT)
	await(t, "the warning", func() bool { return old.Exited() || strings.Contains(old.Output(), "lease has ended") })
	c.SignalNodes(syscall.SIGCONT)
	wantError(t, "the read", result(t, read), syscall.EIO, syscall.ENOTCONN, syscall.ECONNABORTED)
	wantExit(t, old.Process, 4, "fenced")
	awaitState(t, command, "Z")
}

func TestNodesAway(t *testing.T) {
	flags, pid := sleeper(t)
	c, m := mounted(t, flags...)
	command := pid()
	check(t, put(m.Path("before"), []byte("before")))
	c.Nodes[0].Kill()
	check(t, put(m.Path("two nodes"), []byte("enough")))
	f, big := open(t, m.Path("before"), 0), noise(1, 40<<20) // more than the append window
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	gone := time.Now()

	calls := []chan error{
		background(func() error { return put(m.Path("small"), []byte("during")) }),
		background(func() error { return put(m.Path("big"), big) }),
	}
	await(t, "the lease to end", func() bool { return !m.Status().Serving })
	awaitState(t, command, "T")
	calls = append(calls, background(func() error {
		_, err := f.ReadAt(make([]byte, 6), 0)
		return err
	}))
	if err := m.Restart(); err == nil || !strings.Contains(err.Error(), "do not answer") {
		t.Errorf("a restart without nodes: %v", err)
	}
	// A kill ends a waiting process. Any other signal must not interrupt its call.
	waiter := testbed.Start(t, exec.Command("cat", m.Path("before")))
	await(t, "cat to wait", func() bool {
		where, _ := os.ReadFile(fmt.Sprintf("/proc/%d/wchan", waiter.Pid))
		return strings.Contains(string(where), "request_wait") ||
			stateOf(waiter.Pid) != "R" && time.Since(gone) > *outage
	})
	waiter.Kill()
	pace := time.Tick(200 * time.Millisecond)
	await(t, "the end of the outage", func() bool {
		threads, _ := os.ReadDir("/proc/self/task")
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name())
			_ = syscall.Tgkill(os.Getpid(), id, syscall.SIGURG)
		}
		return (<-pace).Sub(gone) > *outage
	})
	for i, call := range calls {
		if len(call) > 0 {
			t.Fatalf("call %d returned %v without a quorum", i, <-call)
		}
	}

	for i := range c.Nodes {
		c.StartNode(i)
	}
	for _, call := range calls {
		check(t, result(t, call))
	}
	awaitState(t, command, "S")
	m.Kill()
	awaitState(t, command, "Z")
	m = c.Mount("log", m.Dir, "--force")
	wantContent(t, m.Path("small"), []byte("during"))
	wantContent(t, m.Path("big"), big)
}

// No fsync request follows a synchronous write, so each way to ask for one must wait by itself.
func TestEverySyncWaitsForTheQuorum(t *testing.T) {
	c, m := mounted(t)
	write := func(name string, openFlags, writeFlags int, then func(fd int) error) func() error {
		fd := int(open(t, m.Path(name), openFlags).Fd())
		return func() error {
			if _, err := unix.Pwritev2(fd, [][]byte{make([]byte, 512)}, 0, writeFlags); err != nil || then == nil {
				return err
			}
			return then(fd)
		}
	}
	dir, err := os.Open(m.Dir)
	check(t, err)
	defer dir.Close()
	calls := []func() error{
		write("O_DSYNC", unix.O_DSYNC, 0, nil), write("O_SYNC", unix.O_SYNC, 0, nil),
		write("O_DIRECT", unix.O_DSYNC|unix.O_DIRECT, 0, nil),
		write("RWF_DSYNC", 0, unix.RWF_DSYNC, nil), write("RWF_SYNC", 0, unix.RWF_SYNC, nil),
		write("fsync", 0, 0, unix.Fsync), write("fdatasync", 0, 0, unix.Fdatasync),
		write("msync", 0, 0, func(fd int) error { return writeMapped(fd, 0, []byte("x"), msync) }),
		write("directory", 0, 0, func(int) error { return dir.Sync() }),
	}
	for _, n := range c.Nodes[1:] {
		n.Signal(syscall.SIGSTOP)
		awaitState(t, n.Pid, "T")
	}
	var results []chan error
	for _, call := range calls {
		results = append(results, background(call))
	}
	await(t, "the lease to end", func() bool { return !m.Status().Serving })
	for i, r := range results {
		if len(r) > 0 {
			t.Fatalf("call %d returned %v with one node", i, <-r)
		}
	}
	c.SignalNodes(syscall.SIGCONT)
	for _, r := range results {
		check(t, result(t, r))
	}
}

func TestStopWhileNodesAreAway(t *testing.T) {
	c, m := mounted(t)
	for _, n := range c.Nodes {
		n.Kill()
	}
	call := background(func() error { return put(m.Path("f"), []byte("unconfirmed")) })
	await(t, "the lease to end", func() bool { return !m.Status().Serving })
	m.Signal(syscall.SIGTERM)
	wantExit(t, m.Process, 1, "no quorum of nodes answered")
	wantError(t, "the waiting call", result(t, call), syscall.EIO, syscall.ENOTCONN, syscall.ECONNABORTED)
}

func TestStoreAway(t *testing.T) {
	c, m := mounted(t, "--keep", "0")
	client := c.Client()
	check(t, put(m.Path("constant"), noise(0, 100_000)))
	c.StoreAway.Store(true)
	gone, last := time.Now(), uint64(0)
	for ; last < 40; last++ {
		check(t, put(m.Path("f"), noise(last+1, 500_000)))
	}
	if err := m.Restart(); err == nil || !strings.Contains(err.Error(), "still serves") {
		t.Errorf("a restart without the store: %v", err)
	}
	pace := time.Tick(100 * time.Millisecond)
	await(t, "the end of the outage", func() bool {
		check(t, put(m.Path("g"), []byte("still writable")))
		return (<-pace).Sub(gone) > *outage && strings.Contains(m.Output(), "cannot trim")
	})
	c.StoreAway.Store(false)
	await(t, "the trim", func() bool {
		info, err := client.Info(t.Context(), "log")
		return err == nil && info.TrimBefore > 1 && uint64(info.TrimBefore) == m.Status().FirstLSN
	})
	m.Kill()
	m = c.Mount("log", m.Dir, "--force")
	wantContent(t, m.Path("f"), noise(last, 500_000))
	wantContent(t, m.Path("constant"), noise(0, 100_000))
}

func TestLogDeleted(t *testing.T) {
	c, m := mounted(t)
	f := open(t, m.Path("f"), unix.O_DSYNC)
	check(t, c.Client().Delete(t.Context(), "log"))
	_, err := f.Write([]byte("late"))
	wantError(t, "a write", err, syscall.EIO, syscall.ENOTCONN, syscall.ECONNABORTED)
	wantExit(t, m.Process, 4, "stays blocked")
}

func TestFullCache(t *testing.T) {
	t.Parallel()
	c, small := testbed.NewCluster(t, testbed.TempDir(t)), testbed.Mountpoint(t)
	check(t, syscall.Mount("tmpfs", small, "tmpfs", 0, "size=4m"))
	for log, flags := range map[string][]string{"limit": {"--max-size", "4MiB"}, "disk": {"--cache", small}} {
		m := c.Mount(log, testbed.Mountpoint(t), flags...)
		check(t, put(m.Path("first"), noise(1, 1<<20)))
		check(t, os.Rename(m.Path("first"), m.Path("second")))
		f := open(t, m.Path("fill"), 0)
		var written []byte
		for i := uint64(0); ; i++ {
			n, err := f.Write(noise(i, 100_000))
			if written = append(written, noise(i, 100_000)[:n]...); err != nil || i > 100 {
				wantError(t, log+": a write", err, syscall.ENOSPC)
				break
			}
		}
		wantError(t, log+": truncate", f.Truncate(1<<30), syscall.ENOSPC)
		wantError(t, log+": fallocate", unix.Fallocate(int(f.Fd()), 0, 0, 1<<30), syscall.ENOSPC)
		wantError(t, log+": an absurd size", f.Truncate(1<<62), syscall.EFBIG)
		if _, err := os.ReadFile(m.Path(".history/first")); log == "disk" {
			wantError(t, "the history on a full disk", err, syscall.ENOSPC)
		} else {
			check(t, err)
		}
		check(t, put(m.Path("second"), noise(2, 1<<20))) // Overwriting needs no space.
		check(t, os.Remove(m.Path("second")))
		await(t, "the space to return", func() bool { return put(m.Path("third"), noise(3, 1<<20)) == nil })
		m.Kill()

		// A lower limit must not make the log unreadable.
		m = c.Mount(log, m.Dir, "--force", "--max-size", "1MiB")
		wantContent(t, m.Path("fill"), written)
		wantContent(t, m.Path("third"), noise(3, 1<<20))
		m.Stop()
	}
	check(t, syscall.Mount("", small, "", syscall.MS_REMOUNT, "size=1m"))
	wantExit(t, testbed.Start(t, c.Command("mount", "disk", testbed.Mountpoint(t), "--cache", small)), 1, "no space")
}

// limitedCgroup returns the file that admits a process to a new cgroup with a memory limit, and a
// function that says whether the limit was reached.
func limitedCgroup(t *testing.T, bytes int) (procs string, reached func() bool) {
	parent, limit, counter, untouched := "/sys/fs/cgroup", "memory.max", "memory.events", "\nmax 0\n"
	own, err := os.ReadFile("/proc/self/cgroup")
	check(t, err)
	if _, path, v1 := strings.Cut(string(own), ":memory:"); v1 {
		path, _, _ = strings.Cut(path, "\n")
		if parent += "/memory"; syscall.Access(parent+path, 0) == nil {
			parent += path
		}
		limit, counter, untouched = "memory.limit_in_bytes", "memory.failcnt", "\n0\n"
	}
	dir, err := os.MkdirTemp(parent, "btrlog-test-")
	check(t, err)
	t.Cleanup(func() { await(t, "the cgroup to empty", func() bool { return os.Remove(dir) == nil }) })
	check(t, os.WriteFile(filepath.Join(dir, limit), []byte(strconv.Itoa(bytes)), 0))
	return filepath.Join(dir, "cgroup.procs"), func() bool {
		text, err := os.ReadFile(filepath.Join(dir, counter))
		check(t, err)
		return !strings.Contains("\n"+string(text), untouched)
	}
}

// The daemon and a writer share a cgroup that is smaller than the files. It has the size that
// the documentation asks for.
func TestMemoryPressure(t *testing.T) { memoryPressure(t) }

func memoryPressure(t *testing.T, flags ...string) {
	t.Parallel()
	c, dir, local := testbed.NewCluster(t, testbed.TempDir(t)), testbed.Mountpoint(t), testbed.TempDir(t)
	c.Create("log")
	procs, reached := limitedCgroup(t, 260<<20)
	limited := func(args ...string) *testbed.Process {
		cmd := c.Command(append([]string{"mount", "log", dir, "--max-size", "400MiB", "--exec"}, args...)...)
		cmd.Args = append(cmd.Args, flags...)
		cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, procs}, cmd.Args...)
		return testbed.Start(t, cmd)
	}
	limited(fmt.Sprintf("head -c 300M /dev/urandom | tee %s/f >%s/f && sync %[2]s/f", local, dir)).Succeed()
	limited(fmt.Sprintf("cmp %s/f %s/f", local, dir)).Succeed()
	if !reached() {
		t.Error("the cgroup never reached its limit")
	}
}

func TestWrongLogs(t *testing.T) {
	c, m := mounted(t, "--keep", "8MiB")
	client, ctx := c.Client(), t.Context()
	refused := func(log, text string) {
		t.Helper()
		wantExit(t, testbed.Start(t, c.Command("mount", log, m.Dir, "--force")), 5, text)
	}
	for i := range 4 {
		check(t, put(m.Path(fmt.Sprint(i)), noise(uint64(i), 600_000)))
	}
	m.Stop()
	reader, err := client.OpenReader(ctx, "log")
	check(t, err)
	var snapshot btrlog.LSN
	for rec, err := range reader.Scan(ctx, 1, 0) {
		if check(t, err); rec.Data[0] == 1 {
			snapshot = rec.LSN
		}
	}
	check(t, client.SetMark(ctx, "log", 0, btrlog.Mark{})) // The mark would refuse the trims.
	check(t, client.Trim(ctx, "log", snapshot-1))
	refused("log", "something else has trimmed it")
	check(t, client.Trim(ctx, "log", snapshot))
	refused("log", "parts of its files are lost")

	_, err = client.Create(ctx, "retained", btrlog.LogOptions{RetainAge: time.Hour})
	check(t, err)
	refused("retained", "retention limit")

	_, err = client.As(btrlog.Mark{Kind: "pebble"}).Create(ctx, "marked", btrlog.LogOptions{})
	check(t, err)
	refused("marked", "of kind pebble")

	_, err = client.Create(ctx, "foreign", btrlog.LogOptions{})
	check(t, err)
	w, err := client.OpenWriter(ctx, "foreign", btrlog.WriterOptions{})
	check(t, err)
	for range 2 { // The refusal must not fence the log's writer.
		lsn, err := w.Append(ctx, []byte("hello"))
		check(t, errors.Join(err, w.Sync(ctx, lsn)))
		refused("foreign", "not written by a mount")
	}
}

func TestBadArguments(t *testing.T) {
	t.Parallel()
	c, dir, full := testbed.NewCluster(t, testbed.TempDir(t)), testbed.Mountpoint(t), testbed.TempDir(t)
	check(t, put(full+"/f", nil))
	for _, bad := range []struct {
		args []string
		code int
		text string
	}{
		{nil, 2, "are missing"},
		{[]string{"log"}, 2, "the directory is missing"},
		{[]string{"log", ""}, 2, "the directory"},
		{[]string{"a/b", dir}, 2, "a/b"},
		{[]string{"log", dir, "--max-size", "0"}, 2, "must be positive"},
		{[]string{"log", dir, "--stop-signal", "STOP"}, 2, "use TERM"},
		{[]string{"--restart", dir, "--keep", "1GiB"}, 2, "keeps its flags"},
		{[]string{"log", dir, "--cache-size", "1MiB"}, 2, "at least 2MiB"},
		{[]string{"log", dir, "--checkpoints", "--max-size", "2TiB"}, 2, "at most 1TiB"},
		{[]string{"log", dir, "--at", "2200-01-01"}, 2, "in the future"},
		{[]string{"log", dir, "--backup-time", "2200-01-01"}, 2, "in the future"},
		{[]string{"log", dir, "--standby", "--force"}, 2, "only one of"},
		{[]string{"log", dir, "--read-only", "--force"}, 2, "changes nothing"},
		{[]string{"log", dir, "--read-only"}, 4, "check the name"},
		{[]string{"log", dir, "--standby"}, 4, "check the name"},
		{[]string{"fork", "log", "new"}, 4, "check the name"},
		{[]string{"fork", "log", "new", "--exec", "true"}, 2, "make the fork first"},
		{[]string{"log", full}, 1, "is not empty"},
		{[]string{"log", full + "/f"}, 1, "not a directory"},
		{[]string{"log", dir, "--cache", dir + "/cache"}, 1, "outside the mount"},
		{[]string{"log", dir, "--cache", full + "/f"}, 1, "creating the cache"},
		{[]string{"--status", dir}, 1, "no log is mounted"},
		{[]string{"--status", "log"}, 1, "not the log's name"},
		{[]string{"log", dir}, 4, "check the name"},
		{[]string{"log", dir, "--exec", "true"}, 4, "btrlog log create --kind mount log"},
		{[]string{"log", dir, "--checkpoints", "--force", "--background"}, 4, "btrlog log create --kind mount log"},
		{[]string{"--exec", "true", "--", "status", dir}, 4, "btrlog log create --kind mount status"},
	} {
		wantExit(t, testbed.Start(t, c.Command(append([]string{"mount"}, bad.args...)...)), bad.code, bad.text)
	}
	for info := range c.Client().Logs(t.Context(), "") {
		t.Errorf("a refused command created the log %q", info.Name)
	}
}

func TestCommand(t *testing.T) {
	c, m := mounted(t, "--exec", "echo ready; exec sleep 600")
	await(t, "the command", func() bool { return strings.Contains(m.Output(), "ready") })
	m.Stop()

	m = c.Mount("log", m.Dir, "--exec", "echo unsynced >"+m.Path("f")+"; exit 7")
	wantExit(t, m.Process, 7, "msg=unmounted")

	// The mount must serve until the command has finished, even across a restart.
	m = c.Mount("log", m.Dir, "--stop-signal", "int", "--exec",
		"trap 'echo bye >>"+m.Path("f")+"; exit 9' INT; echo ready; while :; do sleep 0.1; done")
	await(t, "the command", func() bool { return strings.Contains(m.Output(), "ready") })
	m.MustRestart()
	m.MustRestart()
	m.Signal(syscall.SIGTERM)
	wantExit(t, m.Process, 9, "msg=unmounted")

	m = c.Mount("log", m.Dir, "--stop-timeout", "100ms", "--exec", "trap '' TERM; echo ready; sleep 600")
	await(t, "the command", func() bool { return strings.Contains(m.Output(), "ready") })
	wantContent(t, m.Path("f"), []byte("unsynced\nbye\n"))
	m.Signal(syscall.SIGTERM)
	wantExit(t, m.Process, 137, "has not exited")
}

func TestStopWithOpenFiles(t *testing.T) {
	c, m := mounted(t)
	_, err := open(t, m.Path("f"), 0).Write([]byte("unsynced"))
	check(t, err)
	m.Signal(syscall.SIGTERM)
	wantExit(t, m.Process, 1, "stays blocked")
	wantError(t, "a write", put(m.Path("g"), nil), syscall.ENOTCONN)
	if _, err := mount.ReadStatus(context.Background(), m.Dir); err == nil || !strings.Contains(err.Error(), "ended") {
		t.Errorf("the status of a dead mount: %v", err)
	}
	m = c.Mount("log", m.Dir)
	wantContent(t, m.Path("f"), []byte("unsynced"))
	await(t, "umount", func() bool { return syscall.Unmount(m.Dir, 0) == nil })
	wantExit(t, m.Process, 0, "unmounted from outside")
}

func TestKilledGuardTakesTheCommandWithIt(t *testing.T) {
	flags, pid := sleeper(t)
	_, m := mounted(t, flags...)
	command := pid()
	var guard int
	await(t, "the command to become the guard's child", func() bool {
		guard = parentOf(command)
		return parentOf(guard) == m.Pid
	})
	check(t, syscall.Kill(guard, syscall.SIGKILL))
	wantExit(t, m.Process, 137, "msg=unmounted")
	awaitState(t, command, "Z")
}

func TestMountOverFrozenMount(t *testing.T) {
	c, m := mounted(t)
	m.Signal(syscall.SIGSTOP)
	awaitState(t, m.Pid, "T")
	wantExit(t, testbed.Start(t, c.Command("mount", "log", m.Dir)), 1, "already mounted")
	status := testbed.Start(t, c.Command("mount", "--status", m.Dir, "--timeout", "100ms"))
	wantExit(t, status, 1, "waiting for the daemon")
}

// Every disk is lost in turn, under load.
func TestReplaceNodes(t *testing.T) {
	c, m := mounted(t)
	check(t, put(m.Path("early"), noise(1, 100_000)))
	var stop atomic.Bool
	f := open(t, m.Path("busy"), 0)
	writer := background(func() error { return rewriteUntil(&stop, f) })
	wantExit(t, testbed.Start(t, c.Command("mount", "--replace", "n1=n9", m.Dir)), 1, "n9")
	for i := range c.Nodes {
		c.WipeNode(i)
		pair := fmt.Sprintf("n%d=n%[1]d", i+1)
		wantExit(t, testbed.Start(t, c.Command("mount", "--replace", pair, m.Dir)), 0, "on n")
	}
	m.MustRestart()
	stop.Store(true)
	check(t, result(t, writer))
	before := describe(t, m.Dir)
	m.Kill()
	if describe(t, c.Mount("log", m.Dir, "--force").Dir) != before {
		t.Error("a replay differs from the mount")
	}
}

func loseTwoDisks(t *testing.T, c *testbed.Cluster) {
	// If the first node came back while the others run, it could copy what it lacks from them.
	for _, node := range c.Nodes {
		node.Kill()
	}
	c.StartNode(0)
	c.WipeNode(1)
	c.WipeNode(2)
	testbed.Start(t, c.Command("log", "recover", "log", "--accept-loss", "--gone", "n2,n3", "--listing-lag", "1s",
		"--wait", "1s")).Succeed()
}

func TestAcceptedLoss(t *testing.T) { acceptedLoss(t, func(*testbed.Mount) {}) }

func acceptedLoss(t *testing.T, afterWrite func(*testbed.Mount), flags ...string) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	// Only the first node keeps its disk, so it must be in the quorum of the log's first records.
	c.Nodes[2].Kill()
	m := c.Mount("log", testbed.Mountpoint(t), flags...)
	check(t, put(m.Path("before"), noise(1, 100_000)))
	afterWrite(m)
	c.StartNode(2)
	refuseArchiving(c)
	c.Nodes[0].Signal(syscall.SIGSTOP)
	awaitState(t, c.Nodes[0].Pid, "T")
	check(t, put(m.Path("lost"), noise(2, 100_000)))
	afterWrite(m)
	m.Kill()
	loseTwoDisks(t, c)

	m = c.Mount("log", m.Dir, "--force")
	if !strings.Contains(m.Output(), "declared lost") || syscall.Access(m.Path("lost"), 0) != syscall.ENOENT {
		t.Error("the mount does not report the loss")
	}
	wantContent(t, m.Path("before"), noise(1, 100_000))
	check(t, put(m.Path("after"), noise(3, 100_000)))
	want := describe(t, m.Dir)
	m.Kill()
	if m = c.Mount("log", m.Dir, "--force"); describe(t, m.Dir) != want || strings.Contains(m.Output(), "lost") {
		t.Error("the second replay does not continue after the loss")
	}
}

// secureCluster starts a cluster with the tenant "acme", which may write rate bytes a second. The
// commands run in a directory that holds the tenant's credentials as "token".
func secureCluster(t *testing.T, rate string) (command func(...string) *exec.Cmd, node string) {
	home := testbed.TempDir(t)
	command = func(args ...string) *exec.Cmd {
		cmd := exec.Command(testbed.Program(t), args...)
		cmd.Dir, cmd.Env = home, []string{"BTRLOG_CONFIG=/dev/null"}
		return cmd
	}
	dev := func() (*testbed.Process, string) {
		p := testbed.Start(t, command("dev", "--secure", "--dir", "dev", "--listen", "127.0.0.1:0",
			"--segment-file", "20MiB", "--json"))
		address := regexp.MustCompile(`"addresses":\["([^"]+)`)
		await(t, "the cluster", func() bool { return address.MatchString(p.Output()) })
		return p, address.FindStringSubmatch(p.Output())[1]
	}
	p, node := dev()
	testbed.Start(t, command("tenant", "set", "acme", "--bytes", rate, "--nodes", node,
		"--credentials", "dev/ca/admin")).Succeed()
	testbed.Start(t, command("token", "issue", "db", "--tenant", "acme", "--ca", "dev/ca", "--out", "token")).Succeed()
	p.Kill() // The nodes read the quota when they start.
	_, node = dev()
	return command, node
}

// createAsTenant creates the log acme.db in a secureCluster.
func createAsTenant(t *testing.T, command func(...string) *exec.Cmd, node string, flags ...string) {
	args := []string{"log", "create", "--kind", "mount", "acme.db", "--nodes", node, "--credentials=token"}
	testbed.Start(t, command(append(args, flags...)...)).Succeed()
}

// Credentials and keys must outlast a restart. A quota or a refusal must only delay the writes.
func TestSecureCluster(t *testing.T) {
	t.Parallel()
	dir := testbed.Mountpoint(t)
	command, node := secureCluster(t, "1MiB")
	tenant := func(args ...string) {
		args = append([]string{"tenant", "--nodes", node, "--credentials", "dev/ca/admin"}, args...)
		testbed.Start(t, command(args...)).Succeed()
	}
	testbed.Start(t, command("key", "new", "keys")).Succeed()
	createAsTenant(t, command, node, "--key-file=keys")
	args := []string{"mount", "acme.db", dir, "--force", "--nodes", node, "--credentials=token", "--key-file=keys"}
	m, began := testbed.StartMount(t, dir, command(args...)), time.Now()
	for i := range uint64(20) {
		check(t, put(m.Path("f"), noise(i, 256<<10)))
	}
	if took := time.Since(began); took < 2*time.Second {
		t.Errorf("the quota allowed 5 MiB in %v", took)
	}
	m.MustRestart()
	check(t, os.Rename(m.Path("f"), m.Path("g")))
	tenant("set", "acme", "--disable")
	await(t, "the lease to end", func() bool { return !m.Status().Serving })
	call := background(func() error { return put(m.Path("g"), []byte("g")) })
	tenant("set", "acme", "--enable")
	check(t, result(t, call))
	m.Kill()
	wantContent(t, testbed.StartMount(t, dir, command(args...)).Path(".history/f"), noise(19, 256<<10))
}

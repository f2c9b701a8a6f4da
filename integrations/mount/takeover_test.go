package mount_test

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
)

func isAttached(dir string) bool {
	table, _ := os.ReadFile("/proc/self/mounts")
	return strings.Contains(string(table), " "+dir+" ")
}

// startStalled starts a mount that cannot open its log until resume is called. A program then
// waits for the file f.
func startStalled(t *testing.T, c *testbed.Cluster, log, dir string) (daemon, cat *testbed.Process, resume func()) {
	c.SignalNodes(syscall.SIGSTOP)
	daemon = testbed.Start(t, c.Command("mount", log, dir, "--timeout=2m"))
	await(t, "the directory to be attached", func() bool { return isAttached(dir) })
	cat = testbed.Start(t, exec.Command("cat", dir+"/f"))
	waiting := waitingRequests(t, dir)
	await(t, "a request beside the handshake", func() bool { return waiting() > 1 })
	return daemon, cat, func() { c.SignalNodes(syscall.SIGCONT) }
}

func TestProgramsWaitDuringATakeover(t *testing.T) {
	c, old := mounted(t)
	check(t, put(old.Path("f"), []byte("acknowledged")))
	old.Kill()
	dir := testbed.Mountpoint(t)
	_, cat, resume := startStalled(t, c, "log", dir)
	wantExit(t, testbed.Start(t, c.Command("mount", "other", dir)), 1, "its daemon does not answer")
	resume()
	wantExit(t, cat, 0, "acknowledged")
}

func TestFailedMountExposesTheDirectoryToNoProgram(t *testing.T) {
	t.Parallel()
	c, dir := testbed.NewCluster(t, testbed.TempDir(t)), testbed.Mountpoint(t)
	wantExit(t, testbed.Start(t, c.Command("mount", "typo", dir)), 4, "check the name")
	if isAttached(dir) {
		t.Fatal("the directory is blocked, although nobody has used it")
	}
	daemon, cat, resume := startStalled(t, c, "typo", dir)
	resume()
	wantExit(t, daemon, 4, "stays blocked")
	wantExit(t, cat, 1, "cat: ")
	wantExit(t, testbed.Start(t, c.Command("mount", "typo", dir)), 4, "stays blocked")
	wantError(t, "a write below the mount", put(dir+"/f", nil), syscall.ENOTCONN)
}

func TestForceChecksBeforeItFences(t *testing.T) {
	c, m := mounted(t)
	check(t, errors.Join(put(m.Path("gone"), nil), os.Truncate(m.Path("gone"), 64<<20), os.Remove(m.Path("gone")),
		put(m.Path("live"), noise(1, 1<<20))))
	small := testbed.Mountpoint(t)
	dir := testbed.Mountpoint(t)
	epoch := m.Status().Epoch
	check(t, syscall.Mount("tmpfs", small, "tmpfs", 0, "size=32M"))
	force := func(flags ...string) *testbed.Process {
		return testbed.Start(t, c.Command(append([]string{"mount", "log", dir, "--force"}, flags...)...))
	}
	wantExit(t, force("--cache", small), 1, "larger disk with --cache")
	wantExit(t, force("--exec", "echo 'open"), 2, "was not mounted")
	for _, command := range []string{
		"no-such-database --dir 'a b' >log 2>&1", "A=b exec /no/such/database && true", "exec /etc/passwd",
		"exec setpriv --reuid nobody --regid=0 --init-groups no-such-database -D /srv/db",
		"runuser -u nobody -- /no/such/database",
	} {
		wantExit(t, force("--exec", command), 127, "was not mounted")
	}
	if info, err := c.Client().Info(t.Context(), "log"); err != nil || info.UserEpoch != btrlog.Epoch(epoch) {
		t.Fatalf("the running mount of epoch %d was fenced: %+v, %v", epoch, info, err)
	}

	installScript(t, m.Path("program"), "exit 7")
	check(t, put(m.Path("live"), nil))
	link := testbed.TempDir(t) + "/link"
	check(t, os.Symlink(dir, link))
	for _, command := range []string{
		dir + "/program", link + "/program", "cd " + dir + " && ./program", "no-such-database || exit 7",
		"PATH=" + dir + " program",
	} {
		wantExit(t, force("--exec", command), 7, "msg=mounted")
	}
}

// The old mount keeps writing and trimming while the new one replays.
func TestForceDuringWritesAndTrims(t *testing.T) {
	c, m := mounted(t, "--holds=directory", "--keep", "0")
	var last uint64
	writer := background(func() error {
		for put(m.Path("f"), noise(last+1, 200<<10)) == nil {
			last++
		}
		return nil
	})
	await(t, "a trim", func() bool { return m.Status().FirstLSN > 1 })
	next := c.Mount("log", testbed.Mountpoint(t), "--force")
	check(t, result(t, writer))
	if got, err := os.ReadFile(next.Path("f")); err != nil || string(got) != string(noise(last+1, 200<<10)) {
		wantContent(t, next.Path("f"), noise(last, 200<<10))
	}
}

// The old mount died while only one node had its last record, and another node is still down.
func TestForceWithAnUndecidedTail(t *testing.T) {
	c, m := mounted(t)
	check(t, put(m.Path("f"), []byte("acknowledged")))
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	await(t, "the lease to end", func() bool { return !m.Status().Serving })
	m.Kill()
	c.StartNode(1)
	wantContent(t, c.Mount("log", m.Dir, "--force").Path("f"), []byte("acknowledged"))
}

func TestRecipesToMountAndFailOver(t *testing.T) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	bin := testbed.TempDir(t)
	check(t, os.Symlink(testbed.Program(t), filepath.Join(bin, "btrlog")))
	shell := func(script string) *testbed.Process {
		cmd := exec.Command("/bin/sh", "-ec", script)
		cmd.Env = append(c.Command().Env, "PATH="+bin+":"+os.Getenv("PATH"))
		return testbed.Start(t, cmd)
	}
	// daemon returns the process that a recipe has left in the background.
	daemon := func(dir string) int {
		pid := (&testbed.Mount{Process: shell("true"), Dir: dir}).Status().PID
		p, err := os.FindProcess(pid)
		check(t, err)
		t.Cleanup(func() { _ = p.Kill() }) // It may have ended.
		return pid
	}
	old, next := testbed.Mountpoint(t), testbed.Mountpoint(t)
	failover := recipe.Take(t, guide, "/mnt/log --backup-time", "/mnt/log", next) +
		"\ncat " + next + "/f"
	wantExit(t, shell(failover), 4, "check the name")

	shell(recipe.Take(t, guide, "--keep 50GiB", "/mnt/log", old, "postgres", "nobody") +
		"\necho acknowledged >" + old + "/f; sync " + old + "/f").Succeed()
	pid := daemon(old)
	(&testbed.Mount{Process: shell("true"), Dir: old}).MustRestart()
	c.WipeNode(2)
	wantExit(t, shell(recipe.Take(t, guide, "mount --replace", "n3=n4", "n3=n3", "/mnt/wal", old)), 0,
		"on n")

	check(t, syscall.Kill(pid, syscall.SIGKILL))
	p := shell(failover)
	p.Wait()
	pid = daemon(next)
	wantExit(t, p, 0, "acknowledged")
	check(t, syscall.Kill(pid, syscall.SIGTERM))
	await(t, "the unmount", func() bool { return !isAttached(next) })

	before, undo := testbed.Mountpoint(t), testbed.Mountpoint(t)
	shell(recipe.Take(t, guide, "--max-size 100GiB", "/mnt/db", next, "postgres", "nobody")).Succeed()
	pid = daemon(next)
	check(t, put(next+"/f", []byte("right")))
	at := now()
	check(t, put(next+"/f", []byte("wrong")))
	shell(recipe.Take(t, guide, "mount fork shop", "10m", at, "/mnt/before", before,
		"/mnt/undo", undo)).Succeed()
	for _, dir := range []string{before, undo} {
		daemon(dir)
		wantContent(t, dir+"/f", []byte("right"))
	}

	check(t, syscall.Kill(pid, syscall.SIGKILL))
	shell(recipe.Take(t, guide, "db --page-cache reads --background", "/mnt/db", next)).Succeed()
	daemon(next)
	wantContent(t, next+"/f", []byte("wrong"))
}

// Other mounts attach first, but a standby attaches only when it has won the log. Until then,
// others may use the mount point.
func TestMountpointChangesDuringTakeover(t *testing.T) {
	t.Parallel()
	for text, change := range map[string]func(*testing.T, *testbed.Cluster, string){
		"is not empty":    func(t *testing.T, _ *testbed.Cluster, dir string) { check(t, put(dir+"/wal", nil)) },
		"already mounted": func(_ *testing.T, c *testbed.Cluster, dir string) { c.Mount("other", dir) },
	} {
		t.Run(text, func(t *testing.T) {
			c, active := mounted(t, "--keep-for", "10s")
			next := standby(t, c)
			// The takeover's first write to the metadata follows the check that precedes the fence.
			var takingOver atomic.Bool
			changed := make(chan struct{})
			resume := sync.OnceFunc(func() { close(changed) })
			defer resume()
			c.Intercept(func(r *http.Request) {
				if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "logs/log.json") &&
					strings.Contains(next.Output(), "taking over") {
					takingOver.Store(true)
					<-changed
				}
			})
			active.Kill()
			await(t, "the takeover", takingOver.Load)
			change(t, c, next.Dir)
			resume()
			await(t, "the outcome", func() bool {
				return next.Exited() || strings.Contains(next.Output(), "msg=mounted")
			})
			if !next.Exited() {
				_ = syscall.Unmount(next.Dir, syscall.MNT_DETACH) // The cleanup removes only one mount.
				t.Fatal("the mount hides what was there")
			}
			wantExit(t, next.Process, 1, text)
		})
	}
}

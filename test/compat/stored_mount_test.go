package compat

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// This test needs root and FUSE.
func TestStoredMount(t *testing.T) {
	eachReleaseWith(t, "integrations/mount", func(t *testing.T, old *tree) {
		continueMount(t, old, false)
		if old.has("integrations/mount/checkpoint.go") {
			continueMount(t, old, true)
		}
	})
}

// A log keeps the role that the last release has given it, whatever files it gets later.
func TestStoredMountKeepsItsRole(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.up(last, "")
	for log, role := range map[string]struct {
		first, later string
		isWAL        bool
	}{
		"wal":     {"000004.log", "MANIFEST-1", true},
		"redis":   {"appendonly.aof", "20300131.log", false},
		"unknown": {"data", "20300131.log", false},
	} {
		mounted := c.path(log)
		check(t, os.Mkdir(mounted, 0o755))
		t.Cleanup(func() { _ = syscall.Unmount(mounted, syscall.MNT_DETACH) }) // needed only after a failure
		// mount returns whether a host gets the log, to which it then adds a file.
		mount := func(tr *tree, host, file string, flags ...string) bool {
			cache := c.path(log + "-" + host)
			check(t, os.MkdirAll(cache, 0o755))
			d := c.start(tr.btrlog, strings.Join(append([]string{"mount --cache", cache, log, mounted,
				"--exec :>" + filepath.Join(mounted, file)}, flags...), " "))
			wait.For(t, "the end of the mount", d.Exited)
			return strings.Contains(d.Output(), "msg=mounted")
		}
		c.run(last.btrlog, "log create --kind mount "+log)
		if !mount(last, "a", role.first) || !mount(head, "b", role.later) {
			t.Fatalf("log %s does not mount", log)
		}
		if mount(head, "a", role.later) == role.isWAL {
			t.Errorf("log %s refuses its former host: got %v, want %v", log, !role.isWAL, role.isWAL)
		}
		if !mount(head, "a", role.later, "--holds directory --yes") || !mount(head, "b", role.later) {
			t.Errorf("log %s cannot become a whole directory", log)
		}
	}
}

func continueMount(t *testing.T, old *tree, withCheckpoint bool) {
	c := newCluster(t)
	c.up(old, "")
	mounted, model := c.path("mounted"), c.path("model")
	check(t, os.Mkdir(mounted, 0o755))
	check(t, os.Mkdir(model, 0o755))
	t.Cleanup(func() { _ = syscall.Unmount(mounted, syscall.MNT_DETACH) }) // needed only after a failure
	command := "mount --cache " + c.dir + " files " + mounted
	session := func(tr *tree, work func(), flags ...string) {
		d := c.start(tr.btrlog, strings.Join(append([]string{command}, flags...), " "))
		wait.For(c.t, "the mount", func() bool {
			return d.Exited() || strings.Contains(readFile(t, "/proc/self/mounts"), " "+mounted+" ")
		})
		if d.Exited() {
			t.Fatalf("%s does not mount", tr.name)
		}
		work()
		if code := d.stop(syscall.SIGTERM); code != 0 {
			t.Fatalf("mount of %s: exit code %d", tr.name, code)
		}
	}
	change := func(name string) func() {
		return func() {
			changeFiles(t, filepath.Join(mounted, name))
			changeFiles(t, filepath.Join(model, name))
		}
	}
	compare := func() {
		want, got := filesIn(t, model), filesIn(t, mounted)
		if lost := want.lostIn(got); len(lost) > 0 || len(got) != len(want) {
			t.Error(violation.Errorf("the mount has %d files, want %d: %.300q", len(got), len(want), lost))
		}
	}
	says := func(tr *tree, line, want string) {
		wait.For(t, line+" to say "+want, func() bool { // A busy machine can cause a refusal.
			d := c.start(tr.btrlog, line)
			wait.For(t, line, d.Exited)
			return strings.Contains(d.Output(), want)
		})
	}
	checkpoint := func(tr *tree, name string) {
		session(tr, func() {
			compare()
			change(name)()
			says(tr, "mount --checkpoint-now "+mounted, "in chunks")
		}, "--checkpoints")
	}
	if old.has("internal/meta/generation.go") { // before 0.7.0, a mount has created its log
		c.run(old.btrlog, "log create --kind mount files")
	}
	session(old, change("first"))
	if withCheckpoint {
		checkpoint(old, "saved")
	}
	session(old, change("second"))
	c.upgrade("")
	session(head, func() { compare(); change("third")() })
	session(head, compare)

	if old == last {
		session(old, compare) // It passes over the notes of this release.

		// A running daemon passes from one release to the other.
		link := &tree{name: "a link", btrlog: c.path("btrlog")}
		install := func(tr *tree) {
			check(t, os.RemoveAll(link.btrlog))
			check(t, os.Symlink(tr.btrlog, link.btrlog))
		}
		install(old)
		session(link, func() {
			for i, tr := range []*tree{head, old} {
				compare()
				install(tr)
				says(head, "mount --restart "+mounted, fmt.Sprint(i+1, " restart"))
				change(fmt.Sprint("restart", i))()
			}
		})
	}
	checkpoint(head, "fourth")
	if old == last {
		checkpoint(old, "fifth")
	}
	session(head, compare)
}

// changeFiles does in a new directory what a database does to its log files.
func changeFiles(t *testing.T, dir string) {
	check(t, os.Mkdir(dir, 0o750))
	for _, name := range []string{"kept", "renamed", "removed", "cut"} {
		f, err := os.OpenFile(filepath.Join(dir, name), os.O_CREATE|os.O_WRONLY, 0o640)
		check(t, err)
		writes := []string{string(make([]byte, 1<<20)), lines(name, 3000), "a rewritten page", "behind a hole"}
		for i, data := range writes {
			_, err = f.WriteAt([]byte(data), []int64{0, 0, 8192, 2 << 20}[i])
			check(t, err)
			check(t, f.Sync())
		}
		check(t, f.Close())
	}
	check(t, os.Rename(filepath.Join(dir, "renamed"), filepath.Join(dir, "new name")))
	check(t, os.Remove(filepath.Join(dir, "removed")))
	check(t, os.Truncate(filepath.Join(dir, "cut"), 5000))
	check(t, os.Chmod(filepath.Join(dir, "kept"), 0o600))
}

// filesIn returns the mode and the content of everything below a directory.
func filesIn(t *testing.T, dir string) facts {
	found := facts{}
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		if path == ".history" {
			return fs.SkipDir
		}
		info, err := d.Info()
		check(t, err)
		found[path] = info.Mode().String()
		if !d.IsDir() {
			found[path] += readFile(t, dir, path)
		}
		return nil
	}))
	return found
}

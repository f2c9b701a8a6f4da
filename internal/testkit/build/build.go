// Package build compiles the btrlog command for tests and benchmarks. A process builds each variant
// once, and must call [Cleanup] before it exits.
//
// Builds have neither cgo nor the race detector, even if the tests do. The tests of each package
// look for races, and a cluster under the detector is several times slower.
package build

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

// Options describes a build. The zero value is this checkout's command, without tags.
type Options struct {
	Tags   string   // separated by commas
	Source string   // the root of another source tree, such as a release's
	Module string   // the module's directory within the tree, if it is not cmd/btrlog
	Target string   // a package or a file, if it is not the module's root package
	Flags  []string // more flags for 'go build'
	Env    []string // more environment for 'go build'
}

// Program returns a copy of the command that $BTRLOG_BIN names. Without that variable, it builds
// the command with the given tags. A test that depends on its tags calls [Binary] instead.
func Program(tags string) (string, error) {
	given := os.Getenv("BTRLOG_BIN")
	if given == "" {
		return Binary(Options{Tags: tags})
	}
	// A child copies, because a file that this process had open for writing during another
	// goroutine's fork could not be run.
	return once(given, func(path string) error { return run(exec.Command("cp", given, path)) })
}

// Binary builds a program and returns its path. Every user may run it.
func Binary(o Options) (string, error) {
	return once(fmt.Sprintf("%q", o), func(path string) (err error) {
		isOurs := o.Source == ""
		if isOurs {
			if o.Source, err = Root(); err != nil {
				return err
			}
		}
		dir, err := filepath.Abs(filepath.Join(o.Source, cmp.Or(o.Module, "cmd/btrlog")))
		if err != nil {
			return err
		}
		// A release may lie inside a checkout, and must use no workspace but its own.
		workspace := filepath.Join(dir, "go.work")
		if _, err := os.Stat(workspace); err != nil {
			workspace = "off"
		}
		args := append([]string{"build", "-C", dir, "-buildvcs=false", "-ldflags=-w", "-pgo=off", "-tags=" + o.Tags},
			o.Flags...)
		cmd := exec.Command("go", append(args, "-o", path, cmp.Or(o.Target, "."))...)
		cmd.Env = append(append(os.Environ(), "CGO_ENABLED=0", "GOWORK="+workspace), o.Env...)
		if !isOurs || o.Module != "" || o.Target != "" || len(o.Flags)+len(o.Env) > 0 {
			return run(cmd)
		}
		return runWithCopy(cmd, path, filepath.Join(o.Source, ".cache/programs", "btrlog-"+o.Tags))
	})
}

// runWithCopy runs a build whose result is path, and keeps a copy for the next process. Go caches
// no programs, but it links nothing if the file that it would write is up to date. If the copy
// fails, that only costs time.
func runWithCopy(build *exec.Cmd, path, kept string) error {
	if run(exec.Command("cp", kept, path)) != nil {
		_ = os.Remove(path) // Go would take a part of the program for the whole
	}
	if err := run(build); err != nil {
		return err
	}
	next := fmt.Sprint(kept, ".", os.Getpid())
	if os.MkdirAll(filepath.Dir(kept), 0o755) != nil || run(exec.Command("cp", path, next)) != nil ||
		os.Rename(next, kept) != nil {
		_ = os.Remove(next)
	}
	return nil
}

// Must returns the result of a build, or ends the test.
func Must(t interface {
	Helper()
	Fatalf(format string, args ...any)
}, o Options) string {
	t.Helper()
	path, err := Binary(o)
	if err != nil {
		t.Fatalf("%v", err)
	}
	return path
}

// startDir is read early, because tests change the working directory.
var startDir, _ = os.Getwd()

// Root returns the root of the checkout in which this process was started.
func Root() (string, error) {
	for dir := startDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "cmd/btrlog/go.mod")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("the working directory is outside BtrLog's source tree, so btrlog cannot be built; " +
		"change into that tree")
}

var (
	builds sync.Map // of func() (string, error), by what is built
	dirs   sync.Map // its keys are what Cleanup removes
)

// once returns the path that create has filled. Different keys are built side by side.
func once(key string, create func(path string) error) (string, error) {
	result, _ := builds.LoadOrStore(key, sync.OnceValues(func() (string, error) {
		dir, err := os.MkdirTemp("", "btrlog-build-")
		if err != nil {
			return "", err
		}
		dirs.Store(dir, nil)
		path := filepath.Join(dir, "btrlog")
		if err := create(path); err != nil {
			return "", err
		}
		return path, errors.Join(os.Chmod(dir, 0o755), os.Chmod(path, 0o755))
	}))
	return result.(func() (string, error))()
}

// Cleanup removes all programs that this process has built.
func Cleanup() {
	builds.Clear()
	for dir := range dirs.Range {
		_ = os.RemoveAll(dir.(string)) // at worst, a temporary file stays
	}
	dirs.Clear()
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w\n%s", cmd, err, out)
	}
	return nil
}

package compat

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
)

// tree is the source of a release or of this checkout, and the command that was built from it.
type tree struct {
	name    string // the short commit, as in exceptions.txt
	version string // of a release
	src     string
	btrlog  string
}

var (
	head    *tree
	earlier []*tree // the releases before the last, oldest first; only with -old-releases
	last    *tree   // the only release whose programs must work beside this checkout's
)

var oldReleases = flag.Bool("old-releases", false, "open the data of the earlier releases, not that of the last")

func TestMain(m *testing.M) {
	flag.Parse()
	defer build.Cleanup()
	if err := buildTrees(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

func buildTrees() error {
	root, err := build.Root()
	if err != nil {
		return err
	}
	head = &tree{name: "this checkout", src: root}
	if head.btrlog, err = build.Binary(build.Options{Tags: build.Full}); err != nil {
		return err
	}
	list, err := build.Releases()
	if err != nil {
		return err
	}
	if !*oldReleases {
		list = list[len(list)-1:]
	}
	var releases []*tree
	for _, r := range list {
		tr := &tree{name: r.Commit[:7], version: r.Version}
		if tr.src, tr.btrlog, err = r.Build(); err != nil {
			return err
		}
		releases = append(releases, tr)
	}
	earlier, last = releases[:len(releases)-1], releases[len(releases)-1]
	return nil
}

// program builds testdata/NAME against one of the tree's modules.
func (tr *tree) program(t *testing.T, module, name string) string {
	t.Helper()
	if module == "." {
		module = "cmd/btrlog" // it has the same client, and has compiled it already
	}
	return build.Must(t, build.Options{Tags: build.NoClouds, Source: tr.src, Module: module,
		Target: filepath.Join(head.src, "test/compat/testdata", name, "main.go")})
}

// has reports whether the tree has a file or directory.
func (tr *tree) has(path string) bool {
	_, err := os.Stat(filepath.Join(tr.src, path))
	return err == nil
}

// unpromised lists the directories that are tools of the project. Their code may change freely.
var unpromised = []string{"bench", "demo", "torture", "powercut", "integrations/raft/bench", "test",
	"lab/bench", "lab/drills", "lab/lint", "lab/rig"}

// files returns the paths of the promised files whose names end with suffix, relative to the tree.
func (tr *tree) files(t *testing.T, suffix string) (paths []string) {
	t.Helper()
	check(t, fs.WalkDir(os.DirFS(tr.src), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case d.IsDir() && (d.Name()[0] == '.' || d.Name() == "testdata" || slices.Contains(unpromised, path)):
			return fs.SkipDir
		case !d.IsDir() && strings.HasSuffix(path, suffix) && !strings.HasSuffix(path, "_test.go"):
			paths = append(paths, path)
		}
		return nil
	}))
	return paths
}

// eachRelease runs a test of stored data for the last release, or for every earlier one.
func eachRelease(t *testing.T, f func(t *testing.T, old *tree)) { eachReleaseWith(t, ".", f) }

// eachReleaseWith is like eachRelease, for the releases that have a page or a module, which stands
// for a feature. Once a release has it, all later ones are tested, wherever they keep it.
func eachReleaseWith(t *testing.T, path string, f func(t *testing.T, old *tree)) {
	t.Parallel()
	releases := []*tree{last}
	if *oldReleases {
		all := append(slices.Clip(earlier), last)
		first := slices.IndexFunc(all, func(tr *tree) bool { return tr.has(path) })
		if first < 0 {
			t.Fatalf("no release has %s", path)
		}
		releases = earlier[first:]
	}
	for _, old := range releases {
		t.Run(old.name, func(t *testing.T) {
			t.Parallel()
			f(t, old)
		})
	}
}

// once makes f examine each tree only once, because several tests need the result.
func once[T any](f func(*testing.T, *tree) T) func(*testing.T, *tree) T {
	type result struct {
		sync.Mutex
		value *T
	}
	var results sync.Map
	return func(t *testing.T, tr *tree) T {
		entry, _ := results.LoadOrStore(tr, new(result))
		r := entry.(*result)
		r.Lock()
		defer r.Unlock()
		if r.value == nil {
			r.value = new(f(t, tr))
		}
		return *r.value
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(text)
}

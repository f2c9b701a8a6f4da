package main

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path"
	"slices"
	"strings"
)

// touched returns the stages that are concerned by a file which differs from base. Uncommitted and
// new files count too. An empty base stands for the upstream branch, or for HEAD if there is none.
func touched(ctx context.Context, t *tree, table []stage, base string) ([]stage, error) {
	if base == "" {
		base = "@{upstream}"
		if _, err := git(ctx, "rev-parse", base); err != nil {
			base = "HEAD"
		}
	}
	// What others have added to base meanwhile is not part of this change.
	fork, err := git(ctx, "merge-base", "HEAD", base)
	if err != nil {
		return nil, fmt.Errorf("cannot compare with %s: %w", base, err)
	}
	fork = strings.TrimSpace(fork)
	files, err := changedFiles(ctx, fork, ".")
	if err != nil {
		return nil, err
	}

	var chosen []stage
	for _, s := range table {
		var inPaths []string
		if s.paths != "" {
			inPaths, err = changedFiles(ctx, fork, strings.Fields(s.paths)...)
		}
		if err != nil {
			return nil, err
		}
		if len(inPaths) > 0 || slices.ContainsFunc(files, t.reachOf(s.code).has) {
			chosen = append(chosen, s)
		}
	}
	return chosen, nil
}

// changedFiles returns the files that match a pathspec and differ from a commit. A file that has
// moved is there under both of its names.
func changedFiles(ctx context.Context, commit string, pathspecs ...string) ([]string, error) {
	changed, err := git(ctx, append([]string{"diff", "-z", "--name-only", "--no-renames", commit, "--"},
		pathspecs...)...)
	if err != nil {
		return nil, err
	}
	added, err := git(ctx, append([]string{"ls-files", "-z", "--others", "--exclude-standard", "--"}, pathspecs...)...)
	return strings.FieldsFunc(changed+added, func(r rune) bool { return r == 0 }), err
}

func git(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "git", args...)
	var complaint strings.Builder
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(complaint.String()))
	}
	return string(out), nil
}

// reach is all that the tests of some directories are built from.
type reach struct {
	tree     *tree
	dirs     []string
	tested   []string
	imported map[string]bool
}

// reachOf takes the field code of a stage.
func (t *tree) reachOf(code string) *reach {
	r := &reach{tree: t, dirs: strings.Fields(code)}
	for _, dir := range r.dirs {
		r.tested = append(r.tested, t.packagesIn(dir)...)
	}
	r.imported = t.importedBy(r.tested)
	return r
}

// has reports whether a change of the file could change the outcome of the tests.
func (r *reach) has(file string) bool {
	if slices.Contains([]string{"go.mod", "go.sum", "go.work", "go.work.sum"}, path.Base(file)) {
		inModule := func(p string) bool { return r.tree.moduleOf(p) == path.Dir(file) }
		if slices.ContainsFunc(r.tested, inModule) ||
			slices.ContainsFunc(slices.Collect(maps.Keys(r.imported)), inModule) {
			return true
		}
	}

	owner := r.tree.packageOf(file)
	onlyForTests := strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/")
	if slices.Contains(r.tested, owner) || r.imported[owner] && !onlyForTests {
		return true
	}

	// A module may also have code in other languages.
	return slices.ContainsFunc(r.dirs, func(dir string) bool {
		return dir != "." && isWithin(file, dir) && r.tree.moduleOf(file) == r.tree.moduleOf(dir)
	})
}

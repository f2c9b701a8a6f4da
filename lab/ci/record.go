package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// record knows what each stage has last passed with. It keeps a digest for each in a file of its
// own, so an interrupted run loses only the stages that were running.
type record struct {
	dir  string
	tree *tree
}

func (r *record) fileOf(s stage) string { return filepath.Join(r.dir, s.name) }

// due returns the stages that have not passed with their present inputs.
func (r *record) due(ctx context.Context, table []stage) (due []stage, err error) {
	for _, s := range table {
		now, err := r.digest(ctx, s)
		if err != nil {
			return nil, err
		}
		passed, _ := os.ReadFile(r.fileOf(s)) // without it, the stage runs
		if string(passed) != now {
			due = append(due, s)
		}
	}
	return due, nil
}

// watch runs a stage, and records it if it passes wholly and at its first try.
func (r *record) watch(ctx context.Context, s stage, run func() result) result {
	// A failure outweighs an earlier pass with the same inputs, even if the runner is then killed.
	if err := os.RemoveAll(r.fileOf(s)); err != nil {
		return result{stage: s, failure: err}
	}

	// A copy of the source without git has no digests, but its stages can still run.
	before, err := r.digest(ctx, s)
	res := run()
	if err != nil || !res.isClean() {
		return res
	}

	// After an edit during the run, nobody knows which version the stage has seen.
	if after, _ := r.digest(ctx, s); after != before {
		return res
	}
	res.failure = errors.Join(os.MkdirAll(r.dir, 0o755), os.WriteFile(r.fileOf(s), []byte(before), 0o644))
	return res
}

// digest sums up the command, the version of Go, the settings and the inputs of a stage.
func (r *record) digest(ctx context.Context, s stage) (string, error) {
	sum := sha256.New()
	say(sum, "%q %q %q\n", s.command, runtime.Version(), settings(s))

	in := r.tree.inputsOf(s)
	files, err := gitList(ctx, "ls-files", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return "", err
	}
	if len(files) == 0 {
		return "", errors.New("git ignores this whole directory; run the checks in a clone of their own")
	}
	slices.Sort(files) // git lists a file elsewhere once it is added
	for _, file := range files {
		if !in.has(file) {
			continue
		}
		if err := describe(sum, file); err != nil {
			return "", err
		}
	}

	if s.clonesHead {
		entries, err := gitList(ctx, "ls-tree", "-r", "HEAD")
		if err != nil {
			return "", err
		}
		for _, entry := range entries {
			if _, file, _ := strings.Cut(entry, "\t"); in.has(file) {
				say(sum, "%q\n", entry)
			}
		}
	}
	return fmt.Sprintf("%x\n", sum.Sum(nil)), nil
}

// pin matches what "make pin" rewrites. A checkout builds from its own files, whatever the pins
// say.
var pin = regexp.MustCompile(`(` + regexp.QuoteMeta(importPrefix) + `\S*) v0\.0\.0-\d{14}-[0-9a-f]{12}`)

// describe writes all of a file that can matter to a stage.
func describe(out io.Writer, file string) error {
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it is deleted, but git has not been told yet
	}
	if err != nil {
		return err
	}

	var content []byte
	if info.Mode().IsRegular() {
		content, err = os.ReadFile(file)
	}
	if path.Ext(file) == ".mod" {
		content = pin.ReplaceAll(content, []byte("$1"))
	}
	executable := info.Mode()&0o100 != 0
	say(out, "%q %t %d\n%s", file, executable, len(content), content)
	return err
}

var (
	makeSetting  = regexp.MustCompile(`(?m)^(\w+) \?=`)
	stageSetting = regexp.MustCompile(`\$\{(\w+):-`)
	otherSetting = regexp.MustCompile(
		`^(BTRLOG\w*|GO(FLAGS|ARCH|OS|EXPERIMENT|DEBUG|WORK)|CC|CFLAGS|CHROMIUM|DETECT_RACES|PLAIN)$`)
)

// settings returns the variables of the environment that change what a stage does. Without them, a
// run with KAFKA='-run TestOne' would vouch for all of the gateway's tests.
func settings(s stage) (set []string) {
	makefile, _ := os.ReadFile("Makefile") // the stage reports a Makefile that it cannot read
	known := append(captures(makeSetting, makefile), captures(stageSetting, []byte(s.command))...)

	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		// BASE only selects the stages.
		if value != "" && name != "BASE" && (slices.Contains(known, name) || otherSetting.MatchString(name)) {
			set = append(set, name+"="+strings.TrimSpace(value))
		}
	}
	slices.Sort(set)
	return set
}

package main

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// tagSets has the sets of build tags.
const tagSets = "internal/testkit/build/tags.env"

// allCommands links every adapter's commands into the program. They do nothing there unless they
// are run, and the stage "scenarios" notices if one keeps the program from building or starting.
const allCommands = theCommand + "/internal/commands"

// everyStageReads has the files that start any stage, or judge it. The table of stages is not among
// them, so that a change to one row leaves the other stages alone.
const everyStageReads = "Makefile .ci/checks .ci/debian .ci/idle " + tagSets + " " +
	"lab/ci/run.go lab/ci/gotest.go lab/ci/progress.go"

// inputs are the files of the checkout that a stage compiles or reads. A file too many only costs
// time, but a missing one lets a stage count as passed on code that it has not seen.
type inputs struct {
	tree  *tree
	stage stage

	tested []string
	// compiled has the packages that go into the tests, and into the programs that the stage
	// builds.
	compiled map[string]bool
	modules  map[string]bool
	// named has the files and directories whose paths stand in that code, or in the stage's
	// scripts.
	named map[string]bool
}

func (t *tree) inputsOf(s stage) *inputs {
	in := &inputs{
		tree:     t,
		stage:    s,
		compiled: map[string]bool{},
		modules:  map[string]bool{},
		named:    map[string]bool{},
	}

	for dir := range strings.FieldsSeq(s.code) {
		in.tested = append(in.tested, t.packagesIn(dir)...)
	}
	in.tested = slices.DeleteFunc(in.tested, func(dir string) bool { return !matches(s.code, dir) })
	for _, dir := range in.tested {
		in.compile(dir)
		in.follow(t.packages[dir].testUses)
	}
	for dir := range strings.FieldsSeq(s.builds) {
		in.compile(dir)
	}

	in.read(strings.Fields(everyStageReads))
	in.read(scriptsIn(s.command + " " + s.paths))
	return in
}

func (in *inputs) compile(dir string) {
	p := in.tree.packages[dir]
	if p == nil || in.compiled[dir] {
		return
	}
	in.compiled[dir] = true
	in.modules[in.tree.moduleOf(dir)] = true
	u := p.uses
	if dir == allCommands {
		u.packages = slices.DeleteFunc(slices.Clone(u.packages), func(p string) bool {
			return isWithin(p, "integrations")
		})
	}
	in.follow(u)
}

func (in *inputs) follow(u uses) {
	for _, dir := range u.packages {
		in.compile(dir)
	}
	in.read(u.files)
}

// read adds files, and the scripts that those of CI call in turn.
func (in *inputs) read(files []string) {
	for _, file := range files {
		if in.named[file] {
			continue
		}
		in.named[file] = true
		if scriptPath.MatchString(file) {
			text, _ := fs.ReadFile(in.tree.files, file) // a directory calls nothing
			in.read(scriptsIn(string(text)))
		}
	}
}

var (
	scriptPath   = regexp.MustCompile(`(\.|integrations/\w+/)ci(/[\w-]+(\.\w+)*)+`)
	shellComment = regexp.MustCompile(`(?m)^\s*#.*`)
)

func scriptsIn(shell string) []string {
	return scriptPath.FindAllString(shellComment.ReplaceAllString(shell, ""), -1)
}

// has reports whether a change of the file could change the outcome of the stage. The file need not
// exist any more.
func (in *inputs) has(file string) bool {
	if in.stage.code == "" && in.stage.paths == "" {
		return true
	}
	for name := file; name != "."; name = path.Dir(name) {
		if in.named[name] {
			return true
		}
	}
	return matches(in.stage.paths, file) || in.hasCode(file)
}

func (in *inputs) hasCode(file string) bool {
	isModuleFile := slices.Contains([]string{"go.mod", "go.sum", "go.work", "go.work.sum"}, path.Base(file))
	if isModuleFile && in.modules[path.Dir(file)] {
		return true
	}

	owner := in.tree.packageOf(file)
	onlyForTests := strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/") ||
		path.Ext(file) == ".md" || scriptPath.MatchString(file)
	if slices.Contains(in.tested, owner) || in.compiled[owner] && !onlyForTests {
		return true
	}

	// A module may also have code in other languages.
	return slices.ContainsFunc(strings.Fields(in.stage.code), func(dir string) bool {
		return dir != "." && isWithin(file, dir) && in.tree.moduleOf(file) == in.tree.moduleOf(dir)
	})
}

// matches takes the field code or paths of a stage. The last pattern that fits decides.
func matches(patterns, file string) (found bool) {
	for pattern := range strings.FieldsSeq(patterns) {
		pattern, excludes := strings.CutPrefix(pattern, "!")
		ending, isEnding := strings.CutPrefix(pattern, "*")
		if isWithin(file, pattern) || isEnding && strings.HasSuffix(file, ending) {
			found = !excludes
		}
	}
	return found
}

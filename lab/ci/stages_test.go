package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// checkout returns the tree of this project, and changes to its root.
func checkout(t *testing.T) *tree {
	t.Helper()
	t.Chdir("../..")
	return mustRead(t, os.DirFS("."))
}

func mustRead(t *testing.T, files fs.FS) *tree {
	t.Helper()
	code, err := readTree(files)
	if err != nil {
		t.Fatal(err)
	}
	return code
}

func TestTable(t *testing.T) {
	code := checkout(t)
	seen := map[string]bool{}
	for _, s := range code.stages() {
		if seen[s.name] || s.limit == 0 || !slices.Contains(groups, s.group) {
			t.Errorf("stage %q needs a name of its own, a limit and a group", s.name)
		}
		seen[s.name] = true
		if s.group == quick && len(s.needs) > 0 {
			t.Errorf("stage %s has needs, but make test must run with Go, git, make and a C compiler", s.name)
		}
		if s.paths == "" && s.code == "" {
			t.Errorf("stage %s has neither code nor paths", s.name)
		}
		for dir := range strings.FieldsSeq(s.code + " " + s.builds) {
			if len(code.packagesIn(strings.TrimPrefix(dir, "!"))) == 0 {
				t.Errorf("stage %s: %s has no package", s.name, dir)
			}
		}
		for path := range strings.FieldsSeq(s.paths) {
			if _, err := os.Stat(path); err != nil && !strings.Contains(path, "*") {
				t.Errorf("stage %s: %v", s.name, err)
			}
		}
		if out, err := exec.Command("bash", "-nc", s.command).CombinedOutput(); err != nil {
			t.Errorf("stage %s: %s", s.name, out)
		}
	}
}

var (
	makeTarget = regexp.MustCompile(`(?m)^([a-z-]+):`)
	// A call is quoted, or begins a line. Elsewhere, "make" is the English word.
	makeCall  = regexp.MustCompile("(?m)(?:[`'\"]|^(?:\\$ |//\t)?)make ([a-z][a-z0-9-]*)(?:[`'\"]|$| [A-Z#]|  )")
	stageCall = regexp.MustCompile(`(?:\.ci/checks run|\$\(STAGE\)) ([a-z][a-z0-9-]*)`)
)

func TestNamedTargetsAndStagesExist(t *testing.T) {
	table := checkout(t).stages()
	targets := captures(makeTarget, read(t, "Makefile"))
	// The changelog tells of former names, tests make up their own, and the bindings have another
	// Makefile.
	files, err := gitList(t.Context(), "grep", "-IlE", `make |\.ci/checks`, "--",
		":!CHANGELOG.md", ":!*_test.go", ":!bindings")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text := read(t, file)
		for _, target := range captures(makeCall, text) {
			if !slices.Contains(targets, target) {
				t.Errorf("%s: the Makefile has no target %s", file, target)
			}
		}
		if _, err := named(table, captures(stageCall, text)); err != nil {
			t.Errorf("%s: %v", file, err)
		}
	}
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestEveryPackageIsInAStage(t *testing.T) {
	code := checkout(t)
	tested := map[string]bool{}
	for _, s := range inGroups(slices.Concat(declared, code.ofAdapters), quick, short, long) {
		for _, p := range code.inputsOf(s).tested {
			tested[p] = true
		}
	}
	for p := range code.packages {
		if !tested[p] {
			t.Errorf("no stage has the package %s in its code, so make check would not test it", p)
		}
	}
}

func TestANewModuleGetsTheRaceDetector(t *testing.T) {
	code := mustRead(t, fstest.MapFS{
		"go.mod":                           {},
		"integrations/new/go.mod":          {},
		"integrations/new/testdata/go.mod": {},
	})
	stages := code.raceStages()
	if len(stages) != 1 || stages[0].group != long || stages[0].command != ".ci/race integrations/new ./..." {
		t.Errorf("the stages are %+v", stages)
	}
}

func TestANewFuzzTargetRunsBeforeARelease(t *testing.T) {
	code := mustRead(t, fstest.MapFS{
		"go.mod":          {},
		"new/new_test.go": {Data: []byte("package new\n\nfunc FuzzNew(f *testing.F) {}\n")},
	})
	chosen, err := named(inGroups(code.stages(), final), []string{"new-FuzzNew"})
	if err != nil || !strings.Contains(chosen[0].command, "-fuzztime 1m") {
		t.Errorf("the stage is %+v: %v", chosen, err)
	}
}

// A short form whose tests were renamed would pass, and test nothing.
func TestShortFormsNameTestsThatExist(t *testing.T) {
	code := checkout(t)
	for module := range withoutRaceStage {
		if !slices.Contains(code.modules, module) {
			t.Errorf("there is no module %s", module)
		}
	}
	for module, form := range code.shortForms {
		var have []string
		for dir := range strings.FieldsSeq(form.Packages) {
			p := code.packages[path.Join(module, dir)]
			if p == nil || len(p.tests) == 0 {
				t.Fatalf("module %s has no tests in %s", module, dir)
			}
			for _, f := range p.tests {
				have = append(have, f.name)
			}
		}
		for name := range strings.FieldsSeq(form.Tests) {
			if !slices.Contains(have, "Test"+name) {
				t.Errorf("module %s has no Test%s in %s", module, name, form.Packages)
			}
		}
	}
}

// "make test" skips the heavy tests in all its packages, and the stage "engine" runs only lst's.
func TestTheHeavyTestsAreTheEngines(t *testing.T) {
	code := checkout(t)
	for name := range strings.FieldsSeq(sequentialTests + " " + modelsAndFaults) {
		for dir := range strings.FieldsSeq(core) {
			tests := code.packages[dir].tests
			found := slices.ContainsFunc(tests, func(f testFunc) bool { return f.name == "Test"+name })
			if found != (dir == "lst") {
				t.Errorf("Test%s must be a test of lst alone, but in %s it exists: %t", name, dir, found)
			}
		}
	}
}

// recipesOf returns a stage's command, and what the Makefile runs for the targets in it.
func recipesOf(t *testing.T, s stage) string {
	recipes := s.command
	makefile := read(t, "Makefile")
	_, arguments, _ := strings.Cut(s.command, "make ")
	for word := range strings.FieldsSeq(arguments) {
		rule := regexp.MustCompile(`\n` + regexp.QuoteMeta(word) + `:.*((\n\t.*)+)`)
		recipes += strings.Join(captures(rule, makefile), "")
	}
	return recipes
}

func TestWhatARecipeUsesIsAnInput(t *testing.T) {
	code := checkout(t)
	for _, s := range code.stages() {
		recipes := recipesOf(t, s)
		used := scriptsIn(recipes)
		if strings.Contains(recipes, "-C cmd/btrlog ") || strings.Contains(recipes, "bin/btrlog") {
			used = append(used, "cmd/btrlog/main.go")
		}
		for _, file := range used {
			if !code.inputsOf(s).has(file) {
				t.Errorf("stage %s uses %s, but a change there would not repeat it", s.name, file)
			}
		}
	}
}

func TestTheShortTierGivesItsTestsASecondRun(t *testing.T) {
	for _, s := range inGroups(checkout(t).stages(), quick, short) {
		for line := range strings.Lines(recipesOf(t, s)) {
			if strings.Contains(line, "go test") {
				t.Errorf("stage %s should use .ci/checks test in: %s", s.name, line)
			}
		}
	}
}

func TestADownloadIsRepeated(t *testing.T) {
	t.Setenv("PAUSES", "0 0")
	t.Setenv("TRIES", t.TempDir()+"/tries")
	shell(t, `../../.ci/again sh -c 'echo >>"$TRIES"; [ $(wc -l <"$TRIES") = 2 ]'`)
	shell(t, `../../.ci/again sh -c 'echo >>"$TRIES"; exit 7' || code=$?; [ $code = 7 ]; [ $(wc -l <"$TRIES") = 5 ]`)
}

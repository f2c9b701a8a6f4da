package main

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestTable(t *testing.T) {
	t.Chdir("../..")
	makefile, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, s := range stages {
		if seen[s.name] || s.limit == 0 || !slices.Contains([]string{quick, rest, nightly}, s.group) {
			t.Errorf("stage %q needs a name of its own, a limit and a group", s.name)
		}
		seen[s.name] = true
		if s.group == quick && len(s.needs) > 0 {
			t.Errorf("stage %s has needs, but make test must run with Go, git, make and a C compiler", s.name)
		}
		if s.group != nightly && s.paths == "" {
			t.Errorf("stage %s has no paths", s.name)
		}
		for path := range strings.FieldsSeq(s.paths) {
			if _, err := os.Stat(path); err != nil && !strings.Contains(path, "*") {
				t.Errorf("stage %s: %v", s.name, err)
			}
		}
		_, arguments, _ := strings.Cut(s.command, "make ")
		for target := range strings.FieldsSeq(arguments) {
			isTarget := !strings.HasPrefix(target, "-") && !strings.Contains(target, "=")
			if isTarget && !strings.Contains(string(makefile), "\n"+target+":") {
				t.Errorf("stage %s: the Makefile has no target %s", s.name, target)
			}
		}
	}
}

func TestChangesSelectStages(t *testing.T) {
	t.Chdir(t.TempDir())
	git := func(args ...string) {
		t.Helper()
		identity := []string{"-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"}
		if out, err := exec.Command("git", append(identity, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("git %v: %v\n%s", args, err, out)
		}
	}
	selects := func(change, base string, want, spared []string) {
		t.Helper()
		chosen, err := touched(t.Context(), ".", inGroups(stages, quick, rest), base)
		if err != nil {
			t.Fatal(err)
		}
		got := names(chosen)
		for _, name := range append(want, spared...) {
			if slices.Contains(got, name) != slices.Contains(want, name) {
				t.Errorf("%s selects %v; want %v, and none of %v", change, got, want, spared)
			}
		}
	}
	git("init")
	write(t, "docs/CONCEPTS.md", "old")
	git("add", ".")
	git("commit", "-m", "first")
	selects("no change", "", nil, []string{"lint"})

	write(t, "docs/CONCEPTS.md", "new")
	selects("an edited page", "", []string{"lint"}, []string{"race", "kafka", "sim"})

	write(t, "integrations/kafka/new.go", "")
	selects("a new file of the gateway", "", []string{"kafka", "fmt", "new-code"}, []string{"mount", "sim", "raft"})

	git("add", ".")
	git("commit", "-m", "second")
	selects("the last commit", "HEAD~1", []string{"kafka"}, []string{"mount"})

	write(t, "writer.go", "")
	selects("a change of the API", "", []string{"tests", "race", "compat", "kafka", "raft"}, []string{"helm"})

	_, err := touched(t.Context(), ".", stages, "no-such-branch")
	mustFail(t, err, "cannot compare with no-such-branch")
}

package main

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"
)

// goTest runs the real "go test -json" on a package with the given test functions, and returns what
// progress makes of it.
func goTest(t *testing.T, functions string) (string, error) {
	t.Chdir(t.TempDir())
	write(t, "go.mod", "module example.com/sample\n")
	write(t, "sample_test.go", "package sample\nimport \"testing\"\nvar _ testing.T\n"+functions)
	cmd := exec.Command("go", "test", "-json", "-vet=off", ".")
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	events, _ := cmd.Output() // progress must find each failure without the exit code
	var out strings.Builder
	err := progress(bytes.NewReader(events), &out)
	return out.String(), err
}

const passingTest = `func TestGood(t *testing.T) { t.Log("chatter"); t.Run("part", func(*testing.T) {}) }` + "\n"

func TestProgressCountsPassingTests(t *testing.T) {
	out, err := goTest(t, passingTest)
	if err != nil || strings.Contains(out, "chatter") {
		t.Errorf("got the error %v and this output; want neither an error nor a passing test's log:\n%s", err, out)
	}
	mustContain(t, out, "ok    example.com/sample", "1 tests passed")
}

func TestProgressShowsEachKindOfFailure(t *testing.T) {
	cases := map[string]struct{ source, shown, named string }{
		"a failure": {
			source: passingTest + `func TestBad(t *testing.T) { t.Error("the reason") }`,
			shown:  "the reason",
			named:  "example.com/sample: TestBad",
		},
		"a crash": {
			source: `func TestCrash(t *testing.T) { go func() { panic("the reason") }(); select {} }`,
			shown:  "panic: the reason",
			named:  "example.com/sample",
		},
		"a build error": {source: "var _ = unknown", shown: "undefined: unknown", named: "example.com/sample"},
		"no tests":      {named: "no test ran"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			out, err := goTest(t, c.source)
			mustFail(t, err, c.named)
			mustContain(t, out, c.shown)
		})
	}
}

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestTheGatewaysFuzzTargetsAreFound(t *testing.T) {
	inGateway := func(f testFunc) bool { return isWithin(f.file, "integrations/kafka") }
	if !slices.ContainsFunc(checkout(t).fuzzTargets(), inGateway) {
		t.Error("make fuzz would run none of them")
	}
}

// packageDir is where the tests begin, before they move to a directory of their own.
var packageDir, _ = os.Getwd()

// fakeGo puts a go command on the path that prints its arguments. It fails for FuzzBad, and ends
// the first run of FuzzDeep as Go 1.26 sometimes does when the time is up.
func fakeGo(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "go"), `#!/bin/sh
echo "go $*"
case $* in
*FuzzBad*) echo '    weak_test.go:9: context deadline exceeded' && exit 1 ;;
*FuzzDeep*) mkdir "$0.ran" 2>/dev/null && echo '    context deadline exceeded' && exit 1 ;;
esac
exit 0
`)
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	script, err := os.ReadFile(filepath.Join(packageDir, "../../.ci/fuzz"))
	if err != nil {
		t.Fatal(err)
	}
	write(t, ".ci/fuzz", string(script))
}

func fuzzedTree(t *testing.T) *tree {
	declaring := func(name string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("package p\n\nfunc " + name + "(f *testing.F) {}\n\nfunc TestOther() {}\n")}
	}
	return mustRead(t, fstest.MapFS{
		"go.mod": {}, "new/go.mod": {},
		"lst/lst_test.go":          declaring("FuzzStore"),
		"new/deep/deep_test.go":    declaring("FuzzDeep"),
		"new/testdata/old_test.go": declaring("FuzzIgnored"),
		"weak/weak_test.go":        declaring("FuzzBad"),
	})
}

func TestFuzzRunsTheTargetsOfEveryModule(t *testing.T) {
	r, out := newTestRunner(t)
	fakeGo(t)
	err := r.fuzz(t.Context(), fuzzedTree(t), "1x", "^./(lst|new)/")
	if err != nil || strings.Contains(out.text.String(), "FuzzBad") {
		t.Fatalf("%v\n%s", err, &out.text)
	}
	mustContain(t, out.text.String(), "go test -C new/deep", "-fuzz ^FuzzDeep$ -fuzztime 1x", "2 fuzz targets")

	mustFail(t, r.fuzz(t.Context(), fuzzedTree(t), "1x", "."), "weak/testdata/fuzz")
	mustFail(t, r.fuzz(t.Context(), fuzzedTree(t), "1x", "nowhere"), "no fuzz target")
}

func TestOnlyTheFuzzersOwnDeadlineGetsASecondRun(t *testing.T) {
	r, out := newTestRunner(t)
	fakeGo(t)
	mustFail(t, r.fuzz(t.Context(), fuzzedTree(t), "1m", "."), "FuzzBad")

	for target, want := range map[string]int{"FuzzStore": 1, "FuzzDeep": 2, "FuzzBad": 1} {
		if runs := strings.Count(out.text.String(), "-fuzz ^"+target); runs != want {
			t.Errorf("%s ran %d times, want %d\n%s", target, runs, want, &out.text)
		}
	}
}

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

// fakeGo puts a go command on the path that prints its arguments, and fails for FuzzBad.
func fakeGo(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "go"), "#!/bin/sh\necho \"go $*\"\ncase $* in *FuzzBad*) exit 1 ;; esac\n")
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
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

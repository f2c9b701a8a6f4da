package main

import (
	"os"
	"strings"
	"testing"
)

const oldTests = `package lib

import "testing"

const limit = 1

type rig struct{}

func (rig) step() int { return limit }

var table = []func(rig) int{rig.step}

func TestTable(t *testing.T) { t.Log(table) }

// About the test.
func TestPlain(t *testing.T) { t.Log("old") }
`

func TestWhichTestsHaveChanged(t *testing.T) {
	newProject(t)
	write(t, "lib/lib_test.go", oldTests)
	write(t, "lib/far_test.go", "package lib\nfunc TestFar(t *testing.T) { t.Log(limit) }\n")
	shell(t, "commit")

	for _, c := range []struct{ old, now, want string }{
		{old: "About", now: "More about"},
		{old: `"old"`, now: `"new"`, want: "TestPlain"},
		{old: "// About", now: "func TestNew(*testing.T) {}\n//", want: "TestNew"},
		{old: "return limit", now: "return 2", want: "TestTable"},
		{old: "limit = 1", now: "limit = 2", want: "TestFar TestTable"},
		{old: "// About", now: "func TestMain(*testing.M) {}\n//", want: "TestFar TestTable TestPlain"},
	} {
		// The move to another file is no change.
		shell(t, "rm -f lib/lib_test.go")
		write(t, "lib/moved_test.go", strings.Replace(oldTests, c.old, c.now, 1))

		chosen, err := changedTests(t.Context(), mustRead(t, os.DirFS(".")), "HEAD")
		if got := strings.Join(chosen["lib"], " "); got != c.want || err != nil {
			t.Errorf("%q selects %q (%v), want %q", c.now, got, err, c.want)
		}
	}
}

func TestEachChangedTestMustRunAndPass(t *testing.T) {
	newProject(t)
	t.Setenv("SECOND_RUN", "0")
	run := func(flags ...string) error {
		return testChanged(t.Context(), mustRead(t, os.DirFS(".")), "HEAD", append(flags, "-vet=off"))
	}
	const head = "package lib\nimport \"testing\"\n"
	write(t, "lib/old_test.go", head+"func TestOld(t *testing.T) { t.Fail() }")
	shell(t, "commit")
	mustFail(t, run(), "no test is new")

	write(t, "lib/new_test.go", head+"func TestNew(t *testing.T) {}")
	if err := run(); err != nil {
		t.Fatal(err)
	}

	write(t, "lib/tagged_test.go", "//go:build rare\n\n"+head+"func TestTagged(t *testing.T) { t.Fail() }")
	mustFail(t, run(), "did not run", "TestTagged")
	mustFail(t, run("-tags=rare"), "these failed", "TestTagged")
}

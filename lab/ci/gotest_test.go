package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// sampleHead begins a planted package. Its function "first" is true once for each name.
const sampleHead = `package sample

import (
	"os"
	"syscall"
	"testing"
)

var _ = syscall.Exit

func first(name string) bool { return os.Mkdir(name, 0o755) == nil }

func TestGood(t *testing.T) { t.Log("chatter"); t.Run("part", func(*testing.T) {}) }
`

// once returns a test that runs the statements in its first run, and passes in all later ones.
func once(name, statements string) string {
	return fmt.Sprintf("func Test%s(t *testing.T) { if first(t.Name()) { %s } }\n", name, statements)
}

// plant makes a package with the given tests, and returns a run of the real "go test" on it.
func plant(t *testing.T, tests string, flags ...string) (*goTest, *strings.Builder) {
	t.Chdir(t.TempDir())
	t.Setenv("GOWORK", "off")
	t.Setenv("SECOND_RUN", "")
	write(t, "sample/go.mod", "module example.com/sample\ngo 1.22\n")
	write(t, "sample/sample_test.go", sampleHead+tests)

	out := new(strings.Builder)
	run := newGoTest(append([]string{"sample", "./...", "-vet=off"}, flags...))
	run.out = out
	return run, out
}

func mustLack(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if strings.Contains(text, part) {
			t.Errorf("%q should not be in:\n%s", part, text)
		}
	}
}

func TestPassingTestsAreCounted(t *testing.T) {
	run, out := plant(t, "")
	if err := run.run(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustContain(t, out.String(), "ok    example.com/sample", "1 tests passed")
	mustLack(t, out.String(), "chatter", "flaky")
}

func TestVerboseShowsPassingTests(t *testing.T) {
	run, out := plant(t, "", "-v")
	if err := run.run(t.Context()); err != nil {
		t.Fatal(err)
	}
	mustContain(t, out.String(), "chatter", "--- PASS: TestGood")
}

func TestATestThatFailsOnceIsFlaky(t *testing.T) {
	// The second run must leave out this test, although its name begins like that of a flaky one.
	const onlyOnce = `func TestOneMore(t *testing.T) { if !first(t.Name()) { t.Error("it ran again") } }` + "\n"
	// Tests of the checkers provoke violations, and pass.
	const control = `func TestControl(t *testing.T) { t.Log("VIOLATION") }` + "\n"
	run, out := plant(t, onlyOnce+control+
		once("One", `t.Error("the reason")`)+
		once("Two", `t.Parallel(); t.Fatal()`)+
		once("Three", `for range 4 { t.Run("part", func(t *testing.T) { t.Error("in a part") }) }`), "-run=Test")
	if err := run.run(t.Context()); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	mustContain(t, out.String(), "the reason", "3 tests passed, and 3 more")

	for test, want := range map[string]string{"TestOne": "the reason", "TestTwo": "FAIL", "TestThree": "in a part"} {
		file := ".cache/flaky/example.com-sample-" + test + ".log"
		mustContain(t, out.String(), "\nflaky: example.com/sample: "+test+"; its first output is in "+file)
		kept, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		mustContain(t, string(kept), want)
	}
}

func TestASecondRunMustPass(t *testing.T) {
	for name, second := range map[string]string{
		"it fails":        "t.Fail()",
		"it skips itself": "t.SkipNow()",
		"it exits":        "syscall.Exit(0)",
	} {
		t.Run(name, func(t *testing.T) {
			run, out := plant(t, `func TestBad(t *testing.T) { if first("bad") { t.Fatal("the reason") }; `+second+" }")
			mustFail(t, run.run(t.Context()), "failed twice", "example.com/sample: TestBad")
			mustContain(t, out.String(), "the reason")
			mustLack(t, out.String(), "flaky")
		})
	}
}

func TestFailuresThatGetNoSecondRun(t *testing.T) {
	const race = `x, done := 0, make(chan int); go func() { x++; close(done) }(); x++; <-done`
	lost := fmt.Sprintf("%q", violation.Errorf("LSN %d is lost", 7))
	flaky := once("Flaky", "t.Fail()")
	const later = "func TestLater(t *testing.T) {}\n"

	cases := map[string]struct {
		tests, flag  string
		shown, named string
	}{
		"a data race": {
			tests: once("Bad", race), flag: "-race",
			shown: "DATA RACE", named: `TestBad has printed "DATA RACE"`,
		},
		"a panic": {
			tests: once("Bad", `panic("the reason")`) + later,
			shown: "panic: the reason", named: "example.com/sample: TestBad",
		},
		"a panic in the background": {
			tests: once("Bad", `go func() { panic("the reason") }(); select {}`),
			shown: "panic: the reason", named: "ended during TestBad",
		},
		"a panic of a child process": {
			tests: once("Bad", `t.Error("the node says: panic: the reason")`),
			shown: "the reason", named: `TestBad has printed "panic:"`,
		},
		"an exit": {
			tests: flaky + once("Bad", `t.Log("the reason"); os.Exit(1)`) + later,
			shown: "the reason", named: "ended during TestBad",
		},
		"an exit with code 0": {
			tests: once("Bad", "syscall.Exit(0)") + later,
			named: "a package has failed as a whole",
		},
		"a violation": {
			tests: once("Bad", "t.Error("+lost+")"),
			shown: "LSN 7 is lost", named: `TestBad has printed "VIOLATION"`,
		},
		"a violation in a subtest": {
			tests: once("Bad", `t.Run("part", func(t *testing.T) { t.Error(`+lost+") })"),
			shown: "LSN 7 is lost", named: `TestBad has printed "VIOLATION"`,
		},
		"a violation after the tests": {
			tests: flaky + `func TestMain(m *testing.M) { m.Run(); if first("main") { println(` + lost + ") } }",
			shown: "LSN 7 is lost", named: "failed outside its tests",
		},
		"a TestMain that fails": {
			tests: `func TestMain(m *testing.M) { m.Run(); if first("main") { println("the reason"); os.Exit(1) } }`,
			shown: "the reason", named: "failed outside its tests",
		},
		"four tests": {
			tests: flaky + once("B", "t.Fail()") + once("C", "t.Fail()") + once("D", `t.Error("the reason")`),
			shown: "the reason", named: "more than 3",
		},
		"a build error":   {tests: "var _ = unknown", shown: "undefined: unknown", named: "example.com/sample"},
		"a mistyped flag": {flag: "-count=many", named: "go test: exit status 2"},
		"no tests":        {flag: "-run=Nothing", named: "no test ran"},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			run, out := plant(t, c.tests, strings.Fields(c.flag)...)
			if c.flag == "-race" {
				t.Setenv("CGO_ENABLED", "1")
			}
			mustFail(t, run.run(t.Context()), c.named)
			mustContain(t, out.String(), c.shown)
			mustLack(t, out.String(), "once more", "flaky:")
		})
	}
}

func TestTheSecondRunCanBeTurnedOff(t *testing.T) {
	plant(t, once("Flaky", "t.Fail()"))
	t.Setenv("SECOND_RUN", "0")
	run := newGoTest([]string{"sample", ".", "-vet=off"})
	run.out = io.Discard
	mustFail(t, run.run(t.Context()), "SECOND_RUN is 0", "example.com/sample: TestFlaky")
}

// A kill can end a test binary between two tests, or "go test" itself at any line.
func TestAPackageThatIsCutShortIsBroken(t *testing.T) {
	const failure = `{"Action":"run","Package":"p","Test":"TestA"}
{"Action":"fail","Package":"p","Test":"TestA"}
`
	for events, want := range map[string]string{
		failure: "p: it has no verdict",
		failure + `{"Action":"fail","Package":"p"}`: "p: it has ended before all of its tests had run",
	} {
		found, err := progress(strings.NewReader(events), io.Discard, false)
		if err != nil {
			t.Fatal(err)
		}
		mustContain(t, found.failures(), want)
	}
}

func TestTheSummaryNamesFlakyTests(t *testing.T) {
	r, out := newTestRunner(t)
	err := r.runAll(t.Context(), []stage{{name: "tests", limit: wait.Patience, command: "echo 'flaky: p: TestA'"}})
	if err != nil {
		t.Fatal(err)
	}
	_, summary, _ := strings.Cut(out.text.String(), "== summary")
	mustContain(t, summary, "ok, but flaky", "flaky: in tests, p: TestA", "1 passed and 0 failed")
}

package main

import (
	"bufio"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"strings"
)

const modulePrefix = "github.com/btrlog/"

// event is a line from "go test -json"; see "go doc cmd/test2json".
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Elapsed float64 // seconds
}

// report is what one "go test" has found. It counts subtests as parts of their tests.
type report struct {
	passed []string
	failed []failedTest
	// broken has the failures that belong to no single test, each with its package and its reason.
	broken []string
}

// failedTest is a test that has failed, with all that it has printed.
type failedTest struct{ pkg, name, output string }

func (f failedTest) String() string { return shortName(f.pkg) + ": " + f.name }

func shortName(pkg string) string {
	return strings.TrimPrefix(strings.TrimPrefix(pkg, modulePrefix), "btrlog/")
}

// packageLog follows a package that is still running.
type packageLog struct {
	path string
	// verbose also shows the output of the tests that pass.
	verbose bool
	// running has the output of each test that has no verdict yet.
	running map[string]*strings.Builder
	// outside is the output that belongs to no running test.
	outside        strings.Builder
	passed, failed int
}

// progress prints a line for each package when it ends, and all output of the tests that fail.
// Plain "go test" keeps the order of its arguments, so one slow package would hide all progress.
func progress(in io.Reader, out io.Writer, verbose bool) (*report, error) {
	found := new(report)
	packages := map[string]*packageLog{}

	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			say(out, "%s\n", lines.Bytes())
			continue
		}
		if e.Action == "build-output" {
			say(out, "%s", e.Output)
			continue
		}
		if e.Package == "" {
			continue
		}

		log := packages[e.Package]
		if log == nil {
			log = &packageLog{path: e.Package, verbose: verbose, running: map[string]*strings.Builder{}}
			packages[e.Package] = log
		}
		switch {
		case e.Action == "output":
			log.keep(e)
		case e.Test != "":
			log.follow(e, found, out)
		case isVerdict(e.Action):
			log.end(e, found, out)
			delete(packages, e.Package)
		}
	}

	for _, path := range slices.Sorted(maps.Keys(packages)) {
		packages[path].breaks("it has no verdict", found, out)
	}
	return found, lines.Err()
}

func isVerdict(action string) bool { return action == "pass" || action == "fail" || action == "skip" }

// keep adds a line to the output of its test.
func (l *packageLog) keep(e event) {
	test, _, _ := strings.Cut(e.Test, "/")
	output := l.running[test]
	if output == nil {
		output = &l.outside
	}
	if !strings.HasPrefix(e.Output, "=== ") {
		output.WriteString(e.Output)
	}
}

// follow notes the start or the end of a test.
func (l *packageLog) follow(e event, found *report, out io.Writer) {
	if strings.Contains(e.Test, "/") {
		return
	}
	if l.running[e.Test] == nil {
		l.running[e.Test] = new(strings.Builder)
	}
	if !isVerdict(e.Action) {
		return
	}

	output := l.running[e.Test].String()
	delete(l.running, e.Test)
	switch e.Action {
	case "pass":
		l.passed++
		found.passed = append(found.passed, e.Test)
		if l.verbose {
			say(out, "%s", output)
		}
	case "fail":
		l.failed++
		found.failed = append(found.failed, failedTest{pkg: l.path, name: e.Test, output: output})
		say(out, "%s", output)
	}
}

// end judges a package as a whole.
func (l *packageLog) end(e event, found *report, out io.Writer) {
	outside := l.outside.String()
	// A test binary prints this line when it has run all of its tests, and some have failed.
	reachedEnd := strings.HasPrefix(outside, "FAIL\n") || strings.Contains(outside, "\nFAIL\n")

	switch {
	case len(l.running) > 0:
		l.breaks("it has ended during "+strings.Join(slices.Sorted(maps.Keys(l.running)), ", "), found, out)
	case e.Action == "skip": // the package has no tests
	case e.Action == "pass":
		say(out, "ok    %-44s %4d tests %5.0f s\n", shortName(l.path), l.passed, e.Elapsed)
	case l.failed == 0 || seriousSign(outside) != "":
		l.breaks("it has failed outside its tests", found, out)
	case !reachedEnd:
		l.breaks("it has ended before all of its tests had run", found, out)
	default:
		say(out, "%s", outside)
	}
}

// breaks reports a package as broken, with all of its output that has not been shown.
func (l *packageLog) breaks(reason string, found *report, out io.Writer) {
	for _, test := range slices.Sorted(maps.Keys(l.running)) {
		say(out, "%s", l.running[test])
	}
	say(out, "%s", l.outside.String())
	found.broken = append(found.broken, shortName(l.path)+": "+reason)
}

package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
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

// testLog holds the output of a package that is still running.
type testLog struct {
	lines  []event
	passed int
}

// progress prints a line for each package when it ends, and all output of the tests that fail.
// Plain "go test" keeps the order of its arguments, so one slow package would hide all progress.
//
// It returns an error if a test or a build failed, or if no test ran.
func progress(in io.Reader, out io.Writer) error {
	running := map[string]*testLog{}
	var failures []string
	passed := 0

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
		if running[e.Package] == nil {
			running[e.Package] = new(testLog)
		}
		log := running[e.Package]
		name := strings.TrimPrefix(strings.TrimPrefix(e.Package, modulePrefix), "btrlog/")
		switch {
		case e.Action == "output":
			log.lines = append(log.lines, e)
		case e.Test != "" && e.Action == "pass":
			log.take(e.Test)
			if !strings.Contains(e.Test, "/") {
				log.passed++
			}
		case e.Test != "" && e.Action == "fail":
			say(out, "%s", log.take(e.Test))
			failures = append(failures, name+": "+e.Test)
		case e.Test != "":
		case e.Action == "pass":
			say(out, "ok    %-44s %4d tests %5.0f s\n", name, log.passed, e.Elapsed)
			passed += log.passed
			delete(running, e.Package)
		case e.Action == "fail":
			// After a panic or a timeout, this has the output of the tests that never ended.
			for _, line := range log.lines {
				say(out, "%s", line.Output)
			}
			failures = append(failures, name)
			delete(running, e.Package)
		case e.Action == "skip": // the package has no tests
			delete(running, e.Package)
		}
	}

	switch {
	case lines.Err() != nil:
		return lines.Err()
	case len(failures) > 0:
		return fmt.Errorf("these failed:\n  %s", strings.Join(failures, "\n  "))
	case passed == 0:
		return errors.New("no test ran")
	}
	say(out, "%d tests passed\n", passed)
	return nil
}

// take removes and returns the output of a test that has ended.
func (l *testLog) take(test string) string {
	var text strings.Builder
	l.lines = slices.DeleteFunc(l.lines, func(line event) bool {
		if line.Test != test {
			return false
		}
		if !strings.HasPrefix(line.Output, "=== ") {
			text.WriteString(line.Output)
		}
		return true
	})
	return text.String()
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// mostFlaky is how many failed tests can get a second run. More than that point to a common cause.
const mostFlaky = 3

// seriousSigns show a fault that counts even if it never repeats. The last is violation.Word, which
// this program must not import.
var seriousSigns = regexp.MustCompile(`DATA RACE|race detected|\bpanic:|\bfatal error:|VIOLATION`)

// seriousSign returns the first of those signs in the output of a test, or "".
func seriousSign(output string) string { return seriousSigns.FindString(output) }

// goTest runs "go test", and can give each failed test a second run.
type goTest struct {
	dir      string
	packages []string
	flags    []string
	// expected has the names of tests that must be among those that run.
	expected []string

	secondRun bool
	// firstOutputs is the directory that keeps what a flaky test has printed when it failed.
	firstOutputs string
	out          io.Writer
}

// newGoTest takes a directory, then packages, and then flags.
func newGoTest(args []string) *goTest {
	rest := args[1:]
	firstFlag := slices.IndexFunc(rest, func(arg string) bool { return strings.HasPrefix(arg, "-") })
	if firstFlag < 0 {
		firstFlag = len(rest)
	}
	return &goTest{
		dir:          args[0],
		packages:     rest[:firstFlag],
		flags:        rest[firstFlag:],
		secondRun:    os.Getenv("SECOND_RUN") != "0",
		firstOutputs: ".cache/flaky",
		out:          os.Stdout,
	}
}

// run returns an error unless tests have run, and each has passed its first or its second run.
func (g *goTest) run(ctx context.Context) error {
	first, err := g.once(ctx, g.packages)
	if err != nil {
		return err
	}
	if missing := first.notPassed(g.expected); first.isClean() && len(missing) > 0 {
		return fmt.Errorf("these did not run, and may need a build tag: %s", strings.Join(missing, ", "))
	}
	if first.isClean() && len(first.passed) == 0 {
		return errors.New("no test ran")
	}
	if first.isClean() {
		say(g.out, "%d tests passed\n", len(first.passed))
		return nil
	}
	if reason := g.whyNoSecondRun(first); reason != "" {
		return fmt.Errorf("these failed, and get no second run because %s:%s", reason, first.failures())
	}

	twice := new(report)
	for _, test := range first.failed {
		passed, err := g.repeat(ctx, test)
		if err != nil {
			return err
		}
		if !passed {
			twice.failed = append(twice.failed, test)
		}
	}
	if !twice.isClean() {
		return fmt.Errorf("these failed twice:%s", twice.failures())
	}
	say(g.out, "%d tests passed, and %d more in their second run\n", len(first.passed), len(first.failed))
	return nil
}

// whyNoSecondRun returns "" if the failed tests may be flaky.
func (g *goTest) whyNoSecondRun(first *report) string {
	for _, test := range first.failed {
		if sign := seriousSign(test.output); sign != "" {
			return fmt.Sprintf("%s has printed %q", test.name, sign)
		}
	}
	switch {
	case len(first.broken) > 0:
		return "a package has failed as a whole"
	case len(first.failed) > mostFlaky:
		return fmt.Sprintf("they are more than %d", mostFlaky)
	case !g.secondRun:
		return "SECOND_RUN is 0"
	}
	return ""
}

// repeat runs a failed test alone, and names it as flaky if it passes.
func (g *goTest) repeat(ctx context.Context, test failedTest) (passed bool, err error) {
	say(g.out, "running %v once more, alone\n", test)
	second, err := g.once(ctx, []string{test.pkg}, "-count=1", "-run=^"+test.name+"$")
	// A test that skips itself, or that is not found again, has not passed.
	if err != nil || !second.isClean() || len(second.passed) != 1 {
		return false, err
	}

	if err := os.MkdirAll(g.firstOutputs, 0o755); err != nil {
		return false, err
	}
	file := filepath.Join(g.firstOutputs, strings.ReplaceAll(shortName(test.pkg), "/", "-")+"-"+test.name+".log")
	if err := os.WriteFile(file, []byte(test.output), 0o644); err != nil {
		return false, err
	}
	say(g.out, "flaky: %v; its first output is in %s\n", test, file)
	return true, nil
}

// once runs "go test" one time. The further flags override the usual ones.
func (g *goTest) once(ctx context.Context, packages []string, further ...string) (*report, error) {
	cmd := exec.CommandContext(ctx, "go", slices.Concat([]string{"test", "-json"}, packages, g.flags, further)...)
	cmd.Dir = g.dir
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}

	found, err := progress(events, g.out, slices.Contains(g.flags, "-v"))
	if err != nil {
		_ = cmd.Process.Kill() // it would wait for a reader for ever
		_ = cmd.Wait()
		return nil, fmt.Errorf("cannot read the output of go test: %w", err)
	}

	// Failed tests explain only the exit code 1. After a signal, whole packages may be missing.
	if err := cmd.Wait(); err != nil && (found.isClean() || cmd.ProcessState.ExitCode() != 1) {
		found.broken = append(found.broken, "go test: "+err.Error())
	}
	return found, ctx.Err()
}

func (r *report) isClean() bool { return len(r.failed) == 0 && len(r.broken) == 0 }

// notPassed returns those of the tests that have not passed.
func (r *report) notPassed(tests []string) []string {
	return slices.DeleteFunc(slices.Clone(tests), func(name string) bool { return slices.Contains(r.passed, name) })
}

// failures returns an indented line for each failure.
func (r *report) failures() string {
	var text strings.Builder
	for _, test := range r.failed {
		say(&text, "\n  %v", test)
	}
	for _, pkg := range r.broken {
		say(&text, "\n  %s", pkg)
	}
	return text.String()
}

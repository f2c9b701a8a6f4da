package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// checks names the kinds of difference that exceptions.txt may accept. Stored data has no
// exceptions.
var checks = []string{"api", "defaults", "commands", "json", "metrics", "running"}

// exception accepts one difference from the last release.
type exception struct{ release, check, difference string }

// parseExceptions reads paragraphs. Each has comment lines with a reason, and then its exceptions.
func parseExceptions(text, release string) (all []exception, err error) {
	reason := false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			reason = line != ""
			continue
		}
		words := strings.SplitN(line, " ", 3)
		if len(words) < 3 || !slices.Contains(checks, words[1]) {
			return nil, fmt.Errorf("%q: want RELEASE CHECK DIFFERENCE, with one of the checks %v", line, checks)
		}
		if !reason {
			return nil, fmt.Errorf("%q: its paragraph gives no reason", line)
		}
		if words[0] != release {
			return nil, fmt.Errorf("%q: %s is not the last release in .ci/releases", line, words[0])
		}
		all = append(all, exception{release, words[1], words[2]})
	}
	return all, nil
}

// objections returns the differences that have no exception, and the exceptions that have no
// difference.
func objections(accepted []exception, release, check string, differences []string) (all []string) {
	for _, d := range slices.Compact(slices.Sorted(slices.Values(differences))) {
		if !slices.Contains(accepted, exception{release, check, d}) {
			all = append(all, fmt.Sprintf("broken promise: %s %s %s", release, check, d))
		}
	}
	for _, e := range accepted {
		if e.release == release && e.check == check && !slices.Contains(differences, e.difference) {
			all = append(all, fmt.Sprintf("this exception matches nothing; remove it: %s %s %s",
				release, check, e.difference))
		}
	}
	return all
}

// judge fails the test unless the differences are exactly those that exceptions.txt accepts.
func judge(t *testing.T, name string, differences []string) {
	t.Helper()
	accepted, err := parseExceptions(readFile(t, "exceptions.txt"), last.name)
	check(t, err)
	for _, o := range objections(accepted, last.name, name, differences) {
		t.Error(o)
	}
}

// facts maps what a tree offers to its value, such as a flag to its default.
type facts map[string]string

// lostIn returns the facts that are missing or different in a later tree.
func (old facts) lostIn(now facts) (differences []string) {
	for what, was := range old {
		if is, ok := now[what]; !ok {
			differences = append(differences, what+": removed")
		} else if is != was {
			differences = append(differences, fmt.Sprintf("%s: was %q, is %q", what, was, is))
		}
	}
	return differences
}

// atLeast guards against a check that passes because it no longer understands its input.
func atLeast(t *testing.T, want, got int, what string) {
	t.Helper()
	if got < want {
		t.Fatalf("found only %d %s, want at least %d", got, what, want)
	}
	t.Logf("%d %s", got, what)
}

package world

import (
	"slices"
	"strconv"
	"strings"
	"testing"
)

// shrinkTries is how often a smaller script may run to show the failure, because a script need not
// take the same course twice.
const shrinkTries = 2

// Shrink returns a short script that fails as the given one does, with its result. It removes
// steps, then the overlaps of commands, and then flags and sizes.
func Shrink(t *testing.T, script Script, failed Result) (Script, Result) {
	s := &shrinker{t: t, script: script, result: failed}
	for before := ""; before != s.script.String(); {
		before = s.script.String()
		s.cutEnd()
		s.simplify(0) // a smaller world makes all further runs cheaper
		s.removeSteps()
		for i := range s.script {
			s.simplify(i)
		}
	}
	return s.script, s.result
}

type shrinker struct {
	t      *testing.T
	script Script
	result Result
}

// try adopts a script if it fails in the same way.
func (s *shrinker) try(script Script) bool {
	for range shrinkTries {
		result := runUpTo(s.t, script, s.result.phases) // the later phases cost most
		if result.Failure != nil && result.Failure.kind == s.result.Failure.kind {
			s.script = script
			s.result = result
			return true
		}
	}
	return false
}

// cutEnd removes the steps that never ran.
func (s *shrinker) cutEnd() { s.script = s.script[:min(s.result.steps+1, len(s.script))] }

func (s *shrinker) removeSteps() {
	for size := max(len(s.script)/4, 1); size > 0; size /= 2 {
		for end := len(s.script); end > 1; end -= size {
			end = min(end, len(s.script))
			s.try(slices.Delete(slices.Clone(s.script), max(end-size, 1), end))
		}
	}
}

func (s *shrinker) simplify(i int) {
	for simpler := true; simpler; {
		simpler = slices.ContainsFunc(simplerSteps(s.script[i]), func(step string) bool {
			return s.try(slices.Replace(slices.Clone(s.script), i, i+1, step))
		})
	}
}

// simplerSteps returns a step without its overlap, without one flag, or with half a size.
func simplerSteps(step string) (variants []string) {
	if i := strings.Index(step, " btrlog "); i >= 0 {
		variants = append(variants, step[i+1:])
	}
	all := strings.Fields(step)
	for i, word := range all {
		name, value, _ := strings.Cut(word, "=")
		// Without latency, a loop of requests would stop the clock.
		if !strings.HasPrefix(name, "--") || strings.HasSuffix(name, "store") || name == "--latency" {
			continue
		}
		variants = append(variants, strings.Join(slices.Delete(slices.Clone(all), i, i+1), " "))
		if size, _ := strconv.Atoi(value); size > 3 && (name == "--count" || name == "--mib") {
			variants = append(variants, strings.Replace(step, word, name+"="+strconv.Itoa(size/2), 1))
		}
	}
	return variants
}

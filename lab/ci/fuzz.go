package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// fuzzTargets returns those of all modules, in the order of their packages.
func (t *tree) fuzzTargets() (targets []testFunc) {
	for _, dir := range slices.Sorted(maps.Keys(t.packages)) {
		for _, f := range t.packages[dir].tests {
			if strings.HasPrefix(f.name, "Fuzz") {
				targets = append(targets, f)
			}
		}
	}
	return targets
}

// fuzzing returns a stage that runs a target. The length is a time, or a count such as 1000x.
func fuzzing(target testFunc, length string, limit time.Duration) stage {
	dir := path.Dir(target.file)
	return stage{
		name:  strings.ReplaceAll(dir, "/", "-") + "-" + target.name,
		limit: limit,
		command: fmt.Sprintf(".ci/fuzz go test -C %s -vet=off -run '^$' -fuzz '^%s$' -fuzztime %s "+
			"-fuzzminimizetime 20x -timeout 0 .", dir, target.name, length),
	}
}

// fuzzStages returns a stage for each target, so that an interrupted run repeats at most one.
func (t *tree) fuzzStages() (stages []stage) {
	for _, target := range t.fuzzTargets() {
		s := fuzzing(target, "1m", 15*time.Minute)
		s.group = final
		s.code = path.Dir(target.file)
		stages = append(stages, s)
	}
	return stages
}

// fuzz runs the targets whose files match a pattern, until one of them fails.
func (r *runner) fuzz(ctx context.Context, t *tree, length, pattern string) error {
	const unlimited = 365 * 24 * time.Hour // the user has chosen the length
	selection, err := regexp.Compile(pattern)
	if err != nil {
		return err
	}
	targets := slices.DeleteFunc(t.fuzzTargets(), func(f testFunc) bool {
		return !selection.MatchString("./" + f.file + ":" + f.name)
	})
	if len(targets) == 0 {
		return errors.New("no fuzz target found")
	}

	if err := os.MkdirAll(r.logs, 0o755); err != nil {
		return err
	}
	for _, target := range targets {
		dir := path.Dir(target.file)
		say(r.out, "== %s in ./%s for %s\n", target.name, dir, length)
		if _, err := r.execute(ctx, fuzzing(target, length, unlimited), inForeground); err != nil {
			return fmt.Errorf("%s: %w; if it has written an input to %s/testdata/fuzz, keep that as a test",
				target.name, err, dir)
		}
	}
	say(r.out, "%d fuzz targets, nothing found\n", len(targets))
	return nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// seededJobs are what "make soak" runs besides the fuzzers. Each command finds a fresh number in
// $SEED, and may use the next thousand too. It should take about a minute.
var seededJobs = []stage{
	{name: "sim", command: buildSim + " && bin/btrlog-sim sim run --seeds 90 --from $SEED"},
	{name: "world", command: `make world WORLD="-from $SEED -for 1m"`},
	{name: "tests", command: steps("export BTRLOG_SEED=$SEED", freshSeeds)},
}

const (
	soakLogs = ".cache/soak"
	fuzzTurn = "1m"
	// soakLimit ends a job that hangs. At idle priority, a job may get little of a busy machine.
	soakLimit = time.Hour
	// mostFailures ends the turns of a seeded job, which may fail for every seed. A fuzzer ends
	// with its first failure, because it would only repeat the input that it has saved.
	mostFailures = 10
)

// soak is the state of "make soak".
type soak struct {
	*runner
	runs, failed int
	failures     map[string]int // by job
}

// soak runs rounds until ctx ends, or no job is left. A round has each seeded job and one fuzzer.
func (r *runner) soak(ctx context.Context, seeded []stage, targets []testFunc) error {
	if err := os.MkdirAll(r.logs, 0o755); err != nil {
		return err
	}
	var fuzzers []stage
	for _, i := range rand.Perm(len(targets)) { // so that short soaks reach them all too
		fuzzers = append(fuzzers, fuzzing(targets[i], fuzzTurn, soakLimit))
	}

	s := &soak{runner: r, failures: map[string]int{}}
	for round := 0; ctx.Err() == nil && len(seeded)+len(fuzzers) > 0; round++ {
		jobs := slices.Clone(seeded)
		if len(fuzzers) > 0 {
			jobs = append(jobs, fuzzers[round%len(fuzzers)])
		}
		for _, job := range jobs {
			if err := s.turn(ctx, job); err != nil {
				return err
			}
		}
		seeded = s.below(mostFailures, seeded)
		fuzzers = s.below(1, fuzzers)
	}

	say(r.out, "%d runs, of which %d failed\n", s.runs, s.failed)
	if s.failed > 0 {
		return fmt.Errorf("the output of the failures is in %s", r.logs)
	}
	return nil
}

// below returns the jobs that have failed fewer times than the limit.
func (s *soak) below(limit int, jobs []stage) []stage {
	return slices.DeleteFunc(slices.Clone(jobs), func(job stage) bool { return s.failures[job.name] >= limit })
}

// turn runs a job once. If it fails, its output stays, headed by what repeats the run.
func (s *soak) turn(ctx context.Context, job stage) error {
	seed := 1_000_000 + rand.Int64N(1<<40) //nolint:gosec // it only has to differ from those of the tests
	job.limit = soakLimit
	job.command = fmt.Sprintf("SEED=%d; %s", seed, job.command)
	commit, _ := git(ctx, "describe", "--always", "--dirty") // a checkout may have no history
	_, failure := s.execute(ctx, job, inBackground)

	output, err := os.ReadFile(s.logOf(job))
	if err := errors.Join(err, os.Remove(s.logOf(job))); err != nil || ctx.Err() != nil {
		return err
	}
	s.runs++
	if failure == nil {
		say(s.out, "== %s: ok\n", job.name)
		return nil
	}

	file := filepath.Join(s.logs, fmt.Sprintf("%s-%d.failed", job.name, seed))
	s.failures[job.name]++
	s.failed++
	say(s.out, "== %s: FAILED (%v); see %s\n", job.name, failure, file)
	head := fmt.Sprintf("%s\n# %v, at commit %s\n", job.command, failure, strings.TrimSpace(commit))
	return os.WriteFile(file, append([]byte(head), output...), 0o600)
}

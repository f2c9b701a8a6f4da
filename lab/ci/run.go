package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"
)

// runner runs stages, and reports on them.
type runner struct {
	out      io.Writer
	logs     string // the directory that keeps each stage's output
	patience int    // multiplies the time limits
	strict   bool   // a stage whose needs are missing fails, and is not left out
	machine  *machine
	record   *record
}

// result is the outcome of one stage.
type result struct {
	stage   stage
	failure error
	// leftOut has the reason if the stage did not run.
	leftOut error
	// partsLeftOut are the stage's own lines about tests that it did not run.
	partsLeftOut []string
	// flaky are its lines about tests that have passed only their second run.
	flaky     []string
	wall, cpu time.Duration
}

// leftOutLine is how a stage's script says that it runs only some of its tests.
var leftOutLine = regexp.MustCompile(`(?m)^left out: (.*)$`)

// flakyLine is how ".ci/checks test" names a test that has passed only its second run.
var flakyLine = regexp.MustCompile(`(?m)^flaky: (.*)$`)

// killDelay is the time that a stage gets to stop its servers and unmount, before it is killed.
const killDelay = 10 * time.Second

// runAll runs the stages, also after one has failed, and prints a summary.
//
// The stages that need the machine run first, one at a time, and then the light ones in pairs. All
// of them often wait, so the background runs beside them. It runs in pairs too, because a linter
// uses only one core.
func (r *runner) runAll(ctx context.Context, chosen []stage) error {
	if err := os.MkdirAll(r.logs, 0o755); err != nil {
		return err
	}
	began := time.Now()
	results := make([]result, len(chosen))
	queues := queuesOf(chosen)
	drain := func(l lane, where place) {
		for i := range queues[l] {
			s := chosen[i]
			if ctx.Err() != nil {
				results[i] = result{stage: s, leftOut: errors.New("the run was interrupted")}
				continue
			}
			results[i] = r.record.watch(ctx, s, func() result { return r.run(ctx, s, where) })
		}
	}
	var others sync.WaitGroup
	others.Go(func() { drain(background, inBackground) })
	others.Go(func() { drain(background, inBackground) })
	drain(alone, inForeground)
	others.Go(func() { drain(paired, inBackground) })
	drain(paired, inBackground)
	others.Wait()
	err := r.summarize(results, time.Since(began))
	return cmp.Or(err, ctx.Err())
}

// queuesOf returns a closed channel for each lane, with the indexes of its stages. A single stage
// runs alone.
func queuesOf(chosen []stage) map[lane]chan int {
	queues := map[lane]chan int{}
	for _, l := range []lane{alone, paired, background} {
		queues[l] = make(chan int, len(chosen))
		defer close(queues[l])
	}
	for i, s := range chosen {
		if len(chosen) == 1 {
			s.lane = alone
		}
		queues[s.lane] <- i
	}
	return queues
}

// place says how a stage shares the machine and the terminal.
type place int

const (
	inForeground place = iota // its output is shown as it comes
	inBackground              // its output is shown at the end, if it failed
)

func (r *runner) run(ctx context.Context, s stage, where place) result {
	res := result{stage: s}
	if where == inBackground {
		say(r.out, "== %s, in the background\n", s.name)
	} else {
		say(r.out, "== %s\n", s.name)
	}
	began := time.Now()
	err := r.machine.provide(ctx, s.needs)
	var lack *lackError
	if errors.As(err, &lack) && !r.strict {
		res.leftOut = err
		say(r.out, "== %s: left out, because %v\n", s.name, err)
		return res
	}
	if err == nil {
		res.cpu, err = r.execute(ctx, s, where)
		output, _ := os.ReadFile(r.logOf(s)) // execute has reported a log that cannot be written
		res.partsLeftOut = captures(leftOutLine, output)
		res.flaky = captures(flakyLine, output)
		if err != nil && where == inBackground {
			say(r.out, "== the output of %s\n%s", s.name, output)
		}
	}
	res.failure = err
	res.wall = time.Since(began)
	say(r.out, "== %s: %s after %.0f s\n", s.name, res.verdict(), res.wall.Seconds())
	return res
}

// captures returns the first group of each match.
func captures(pattern *regexp.Regexp, text []byte) (all []string) {
	for _, match := range pattern.FindAllSubmatch(text, -1) {
		all = append(all, string(match[1]))
	}
	return all
}

func (r *runner) logOf(s stage) string { return filepath.Join(r.logs, s.name+".log") }

// execute runs the command of a stage within its time limit, and returns the CPU time that it used.
func (r *runner) execute(ctx context.Context, s stage, where place) (cpu time.Duration, err error) {
	log, err := os.Create(r.logOf(s))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	limit := s.limit * time.Duration(r.patience)
	output := io.MultiWriter(log, r.out)
	if where == inBackground {
		output = log
		// The limit is for a stage that has the machine to itself.
		limit *= 2
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	cmd := exec.CommandContext(limited, "bash", "-euo", "pipefail", "-c", s.command)
	cmd.Stdout = output
	cmd.Stderr = output
	// In a process group of its own, the stage can be stopped with all that it has started.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = killDelay
	err = cmd.Run()
	if cmd.ProcessState != nil { // an interrupt or the limit can come before the start
		cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		// Whatever is left of the group would disturb the next stage. Usually nothing is.
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
	}
	switch {
	case ctx.Err() != nil:
		return cpu, errors.New("interrupted")
	case limited.Err() != nil:
		return cpu, fmt.Errorf("over its limit of %v; it hangs, or this machine is slow and needs LIMITS=3", limit)
	case errors.Is(err, exec.ErrWaitDelay):
		return cpu, nil // the stage passed, and only a child of it held the output open
	}
	return cpu, err
}

// isClean reports whether all of the stage has run, and has passed at its first try.
func (res result) isClean() bool {
	return res.failure == nil && res.leftOut == nil && len(res.partsLeftOut) == 0 && len(res.flaky) == 0
}

func (res result) verdict() string {
	switch {
	case res.leftOut != nil:
		return "left out"
	case res.failure != nil:
		return fmt.Sprintf("FAILED (%v)", res.failure)
	case len(res.flaky) > 0:
		return "ok, but flaky"
	}
	return "ok"
}

// summarize prints a line for each stage, and returns an error that names those that failed.
func (r *runner) summarize(results []result, took time.Duration) error {
	var failed, leftOut, flaky []string
	passed := 0
	say(r.out, "\n== summary\n   %-16s %8s %8s\n", "stage", "wall", "CPU")
	for _, res := range results {
		name := res.stage.name
		say(r.out, "   %-16s %6.0f s %6.0f s  %s\n", name, res.wall.Seconds(), res.cpu.Seconds(), res.verdict())
		switch {
		case res.failure != nil:
			failed = append(failed, name)
		case res.leftOut != nil:
			leftOut = append(leftOut, fmt.Sprintf("%s, because %v", name, res.leftOut))
		default:
			passed++
		}
		for _, part := range res.partsLeftOut {
			leftOut = append(leftOut, fmt.Sprintf("in %s, %s", name, part))
		}
		for _, test := range res.flaky {
			flaky = append(flaky, fmt.Sprintf("in %s, %s", name, test))
		}
	}
	for _, line := range leftOut {
		say(r.out, "   left out: %s\n", line)
	}
	for _, line := range flaky {
		say(r.out, "   flaky: %s\n", line)
	}
	say(r.out, "   %d passed and %d failed, in %.0f s\n", passed, len(failed), took.Seconds())
	if len(failed) == 0 {
		return nil
	}
	return fmt.Errorf("the output of each stage is in %s; repeat those that failed with: .ci/checks run %s",
		r.logs, strings.Join(failed, " "))
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// fate is what the tests make of a mutant.
type fate string

const (
	wasCaught fate = "caught"
	survived  fate = "SURVIVED"
	// undecided is a mutant whose time was over. It counts as not caught.
	undecided fate = "UNDECIDED"
	// invalid is a mutant that does not compile. It counts for nothing.
	invalid fate = "invalid"
)

type outcome struct {
	fate     fate
	evidence string
}

// controlLimit also leaves time to fill empty caches.
const controlLimit = 30 * time.Minute

// check fails unless the area's tests pass as they are. Otherwise they would catch every mutant.
func (a *area) check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, controlLimit)
	defer cancel()
	for _, test := range a.tests {
		if output, err := test.run(ctx, "", controlLimit); err != nil {
			return fmt.Errorf("the tests of %s fail without a mutant: %w\n%s", a.name, err, output)
		}
	}
	return nil
}

// try runs the area's tests on the mutant, until one fails or the time is over.
func (m mutant) try(ctx context.Context, limit time.Duration) (outcome, error) {
	dir, err := os.MkdirTemp("", "btrlog-mutant-")
	if err != nil {
		return outcome{}, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // the outcome matters more
	overlay, err := m.writeOverlay(dir)
	if err != nil {
		return outcome{}, err
	}

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for i, test := range m.area.tests {
		// A nearest test that hangs has noticed the mutant. The world ends such a run by itself.
		patience := 2 * limit
		if i < len(m.area.tests)-1 {
			patience = limit / 2
		}

		output, err := test.run(ctx, overlay, patience)
		var exit *exec.ExitError
		switch {
		case err == nil:
		case ctx.Err() != nil:
			return outcome{fate: undecided, evidence: "because the time was over"}, nil
		case !errors.As(err, &exit):
			return outcome{}, err
		default:
			return judge(output), nil
		}
	}
	return outcome{fate: survived, evidence: "although all its tests ran"}, nil
}

var failure = regexp.MustCompile(`(?m)--- FAIL: (\S+)|^(panic: .*|fatal error: .*)`)

// judge reads the output of tests that have failed.
func judge(output string) outcome {
	if strings.Contains(output, "[build failed]") {
		return outcome{fate: invalid, evidence: "because it does not compile"}
	}
	var names []string
	for _, found := range failure.FindAllStringSubmatch(output, 2) {
		names = append(names, found[1]+found[2])
	}
	return outcome{fate: wasCaught, evidence: fmt.Sprintf("by %.200s", strings.Join(names, ", "))}
}

// writeOverlay returns the name of a file for Go's flag -overlay.
func (m mutant) writeOverlay(dir string) (string, error) {
	original, err := filepath.Abs(m.file)
	if err != nil {
		return "", err
	}
	source, err := os.ReadFile(original)
	if err != nil {
		return "", err
	}

	changed, overlay := filepath.Join(dir, "mutant.go"), filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": map[string]string{original: changed}})
	return overlay, errors.Join(err, os.WriteFile(changed, m.apply(source), 0o600), os.WriteFile(overlay, text, 0o600))
}

// run passes the overlay in the environment, so that the programs which the tests build get it too.
func (t goTest) run(ctx context.Context, overlay string, limit time.Duration) (output string, _ error) {
	args := []string{"test", "-C", t.dir, "-vet=off", "-count=1", "-failfast", "-timeout", limit.String()}
	cmd := exec.CommandContext(ctx, "go", slices.Concat(args, t.args)...)
	cmd.Env = append(os.Environ(), "BTRLOG_BIN=")
	if overlay != "" {
		cmd.Env = append(cmd.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
	}
	// In a process group of its own, the test can be stopped with all that it has started.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = 10 * time.Second

	printed, err := cmd.CombinedOutput()
	return string(printed), err
}

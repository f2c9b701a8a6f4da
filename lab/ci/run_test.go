package main

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// terminal collects what the stages of both lanes print.
type terminal struct {
	mu   sync.Mutex
	text strings.Builder
}

func (t *terminal) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.Write(p)
}

// newTestRunner returns a runner in an empty directory. Its installer makes a file for each
// package, and fails for the package "broken".
func newTestRunner(t *testing.T) (*runner, *terminal) {
	t.Chdir(t.TempDir())
	write(t, "install", "#!/bin/sh\nfor p; do [ $p != broken ] && touch $p || exit 1; done\n")
	out := new(terminal)
	return &runner{
		out:      out,
		logs:     "logs",
		patience: 1,
		machine:  &machine{installer: "./install"},
		record:   &record{dir: "passed", tree: mustRead(t, os.DirFS("."))},
	}, out
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}

func mustContain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

func mustFail(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want one with %q", parts)
	}
	mustContain(t, err.Error(), parts...)
}

func TestRunGoesOnAfterAFailure(t *testing.T) {
	r, out := newTestRunner(t)
	err := r.runAll(t.Context(), []stage{
		{name: "first", limit: wait.Patience, command: "false | cat"},
		{name: "hidden", limit: wait.Patience, command: "echo the reason; exit 3", lane: background},
		{name: "last", limit: wait.Patience, command: "echo 'left out: one test'"},
	})
	mustFail(t, err, ".ci/checks run first hidden")
	mustContain(t, out.text.String(), "first: FAILED", "the reason", "exit status 3", "last: ok",
		"left out: in last, one test", "1 passed and 2 failed")
}

func TestBackgroundRunsBesideTheForeground(t *testing.T) {
	r, _ := newTestRunner(t)
	// Each end of a pipe blocks until the other is opened.
	if !succeeds(t.Context(), "mkfifo pipe") {
		t.Fatal("cannot make a pipe")
	}
	err := r.runAll(t.Context(), []stage{
		{name: "reader", limit: wait.Patience, command: "cat pipe"},
		{name: "writer", limit: wait.Patience, command: "echo hello >pipe", lane: background},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLightStagesRunInPairsAfterTheOthers(t *testing.T) {
	r, _ := newTestRunner(t)
	err := r.runAll(t.Context(), []stage{
		{name: "reader", limit: wait.Patience, command: "grep hello pipe", lane: paired},
		{name: "writer", limit: wait.Patience, command: "[ -p pipe ] && echo hello >pipe", lane: paired},
		{name: "heavy", limit: wait.Patience, command: "mkfifo pipe"},
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestNeeds(t *testing.T) {
	r, out := newTestRunner(t)
	tool := need{name: "a tool", probe: "[ -f tool ]", debian: "tool"}
	other := need{name: "another tool", probe: "[ -f other ]", debian: "other"}
	device := need{name: "a device", probe: "false"}
	lacking := stage{name: "lacking", limit: wait.Patience, command: "false", needs: []need{other, device}}

	err := r.runAll(t.Context(), []stage{
		{name: "installs", limit: wait.Patience, command: "[ -f tool ]", needs: []need{tool}},
		lacking,
	})
	if err != nil {
		t.Fatalf("a stage that is left out must not fail the run: %v", err)
	}
	mustContain(t, out.text.String(), "installs: ok", "left out: lacking, because this machine lacks a device")
	if succeeds(t.Context(), other.probe) {
		t.Error("a package was installed for a stage that cannot run")
	}

	broken := need{name: "a broken tool", probe: "false", debian: "broken"}
	err = r.runAll(t.Context(), []stage{{name: "fails", limit: wait.Patience, command: "true", needs: []need{broken}}})
	mustFail(t, err, "run fails")
	mustContain(t, out.text.String(), "cannot install broken")

	r.machine.installer = "false" // as for a user without root
	mustFail(t, r.machine.provide(t.Context(), []need{other}), "lacks another tool (in Debian: other)")

	r.strict = true
	mustFail(t, r.runAll(t.Context(), []stage{lacking}), "run lacking")
}

func TestLimitEndsAStage(t *testing.T) {
	r, out := newTestRunner(t)
	for _, limit := range []time.Duration{time.Nanosecond, 100 * time.Millisecond} { // before its start, and after
		err := r.runAll(t.Context(), []stage{{name: "hangs", limit: limit, command: "tail -f /dev/null"}})
		mustFail(t, err, "run hangs")
		mustContain(t, out.text.String(), "over its limit of "+limit.String())
	}
}

func TestInterruptStopsAStageAndItsChildren(t *testing.T) {
	r, out := newTestRunner(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	ended := make(chan error)
	go func() {
		ended <- r.runAll(ctx, []stage{
			{name: "server", limit: time.Hour, command: "tail -f /dev/null & echo $! >child; wait"},
			{name: "next", limit: time.Hour, command: "true"},
		})
	}()
	var child int
	wait.For(t, "the stage to start its child", func() bool {
		text, _ := os.ReadFile("child")
		child, _ = strconv.Atoi(strings.TrimSpace(string(text)))
		return child != 0
	})
	interrupt()
	mustFail(t, <-ended, "run server")
	mustContain(t, out.text.String(), "left out: next, because the run was interrupted")
	wait.For(t, "the child to end", func() bool {
		// A child that has ended may stay as a zombie.
		status, err := os.ReadFile("/proc/" + strconv.Itoa(child) + "/status")
		return err != nil || strings.Contains(string(status), "zombie")
	})
}

package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// terminal runs btrlog in one directory, and shows what a user would see. Each command is given as
// a line of words, without the name of the program.
type terminal struct {
	program, dir string
	background   []*process.Process
}

func (t *terminal) command(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, t.program, strings.Fields(line)...)
	cmd.Dir = t.dir
	cmd.Env = process.Environ()
	return cmd
}

func narrate(text string) { fmt.Printf("\n%s\n\n", text) }

func showOutput(output string) {
	for line := range strings.Lines(output) {
		fmt.Println("   ", strings.TrimSuffix(line, "\n"))
	}
}

// start runs a command in the background.
func (t *terminal) start(ctx context.Context, line string, o process.Options) (*process.Process, error) {
	fmt.Printf("  $ btrlog %s &\n", line)
	p, err := o.Start(t.command(ctx, line))
	if err == nil {
		t.background = append(t.background, p)
	}
	return p, err
}

// run shows a command, which must succeed and print the given text.
func (t *terminal) run(ctx context.Context, line, expected string) error {
	fmt.Printf("  $ btrlog %s\n", line)
	out, err := t.command(ctx, line).CombinedOutput()
	showOutput(string(out))
	if err == nil && !strings.Contains(string(out), expected) {
		err = fmt.Errorf("the output lacks %q", expected)
	}
	return err
}

// runOnceReady is like run, for a command that shows work in the background. Only its first
// attempt that has the expected result is shown.
func (t *terminal) runOnceReady(ctx context.Context, line, expected string) error {
	var out []byte
	err := wait.Poll(ctx, fmt.Sprintf("the output %q", expected), func() (bool, error) {
		var failure error
		out, failure = t.command(ctx, line).CombinedOutput()
		return failure == nil && strings.Contains(string(out), expected), nil
	})
	fmt.Printf("  $ btrlog %s\n", line)
	showOutput(string(out))
	return err
}

// appendLines shows a writer that stores some lines, and ends.
func (t *terminal) appendLines(ctx context.Context, line, input string) error {
	fmt.Printf("  $ printf %q | btrlog %s\n", input, line)
	cmd := t.command(ctx, line)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	showOutput(string(out))
	return err
}

func (t *terminal) killAll() {
	for _, p := range t.background {
		p.Kill()
	}
}

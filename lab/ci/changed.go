package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
)

// change is the difference between a commit and the working tree.
type change struct {
	commit string
	// files also has the new ones, and a file that has moved under both of its names.
	files []string
}

func changeSince(ctx context.Context, base string) (change, error) {
	// What others have added to base meanwhile is not part of this change.
	fork, err := git(ctx, "merge-base", "HEAD", base)
	if err != nil {
		return change{}, fmt.Errorf("cannot compare with %s: %w", base, err)
	}
	fork = strings.TrimSpace(fork)

	changed, err := gitList(ctx, "diff", "--name-only", "--no-renames", fork, "--")
	if err != nil {
		return change{}, err
	}
	added, err := gitList(ctx, "ls-files", "--others", "--exclude-standard")
	return change{commit: fork, files: slices.Concat(changed, added)}, err
}

// touched returns the stages that have an input which differs from base.
func touched(ctx context.Context, t *tree, table []stage, base string) (chosen []stage, err error) {
	c, err := changeSince(ctx, base)
	if err != nil {
		return nil, err
	}
	for _, s := range table {
		if slices.ContainsFunc(c.files, t.inputsOf(s).has) {
			chosen = append(chosen, s)
		}
	}
	return chosen, nil
}

// gitList runs a command of git that prints a list of files.
func gitList(ctx context.Context, command string, args ...string) ([]string, error) {
	out, err := git(ctx, append([]string{command, "-z"}, args...)...)
	return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
}

func git(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "git", args...)
	var complaint strings.Builder
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(complaint.String()))
	}
	return string(out), nil
}

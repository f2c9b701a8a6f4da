package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// touched returns the stages in whose paths a file differs from base. Uncommitted and new files
// count too. An empty base stands for the upstream branch, or for HEAD if there is none.
func touched(ctx context.Context, checkout string, table []stage, base string) ([]stage, error) {
	git := func(args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, "git", args...)
		cmd.Dir = checkout
		var complaint strings.Builder
		cmd.Stderr = &complaint
		out, err := cmd.Output()
		if err != nil {
			return "", fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(complaint.String()))
		}
		return strings.TrimSpace(string(out)), nil
	}

	if base == "" {
		base = "@{upstream}"
		if _, err := git("rev-parse", base); err != nil {
			base = "HEAD"
		}
	}
	// What others have added to base meanwhile is not part of this change.
	fork, err := git("merge-base", "HEAD", base)
	if err != nil {
		return nil, fmt.Errorf("cannot compare with %s: %w", base, err)
	}

	var chosen []stage
	for _, s := range table {
		paths := strings.Fields(s.paths)
		changed, err := git(append([]string{"diff", "--name-only", fork, "--"}, paths...)...)
		if err != nil {
			return nil, err
		}
		added, err := git(append([]string{"ls-files", "--others", "--exclude-standard", "--"}, paths...)...)
		if err != nil {
			return nil, err
		}
		if changed != "" || added != "" {
			chosen = append(chosen, s)
		}
	}
	return chosen, nil
}

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// check is "make check". It runs the stages that are due. With a base, it looks only at those that
// the changes since that commit touch.
//
// A stage that this machine cannot run, or that is flaky, stays due but does not fail the check.
func (r *runner) check(ctx context.Context, table []stage, base string) (err error) {
	if base != "" {
		table, err = touched(ctx, r.record.tree, table, base)
		if err != nil {
			return err
		}
		if len(table) == 0 {
			return fmt.Errorf(`nothing differs from %s, so nothing was checked; run "make check" without BASE`, base)
		}
	}

	left, err := r.runDue(ctx, table)
	if err == nil && len(left) == len(table) {
		return errors.New("no stage has passed; see the summary above")
	}
	return err
}

// complete is "make check-all" and "make release-check". It runs the stages that are due, and
// succeeds only if none is due afterwards.
func (r *runner) complete(ctx context.Context, table []stage) error {
	left, err := r.runDue(ctx, table)
	if err == nil && len(left) > 0 {
		return errors.New("the stages that are still due were left out, were flaky, or had their inputs changed " +
			"meanwhile; the same command repeats only those")
	}
	return err
}

// runDue runs the stages that have not passed with their inputs, and returns those that still have
// not.
func (r *runner) runDue(ctx context.Context, table []stage) ([]stage, error) {
	due, err := r.reportDue(ctx, table)
	if err != nil || len(due) == 0 {
		return nil, err
	}

	failure := r.runGroups(ctx, due)
	if ctx.Err() != nil {
		return nil, errors.New("interrupted; the same command goes on with the stages that have not passed")
	}
	left, err := r.reportDue(ctx, table)
	return left, errors.Join(failure, err)
}

func (r *runner) reportDue(ctx context.Context, table []stage) ([]stage, error) {
	due, err := r.record.due(ctx, table)
	if err != nil {
		return nil, fmt.Errorf("cannot tell which stages have passed: %w", err)
	}
	say(r.out, "%d of %d stages have passed with their present inputs.\n", len(table)-len(due), len(table))
	if len(due) > 0 {
		say(r.out, "These are due: %s\n", strings.Join(names(due), " "))
	}
	return due, nil
}

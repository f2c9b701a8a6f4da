package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/retry"
)

// maxRaces is how often a command lets another program get in its way on one log.
const maxRaces = 100

// Options chooses the logs of a command.
type Options struct {
	// Logs are names or patterns, as in [Config.Logs]. Each must match a log.
	Logs []string
	// Formats are as in [Config.Formats].
	Formats []own.Format
	// Step, if not nil, learns what the command begins to do.
	Step func(what string)
}

func (o *Options) step(format string, args ...any) {
	if o.Step != nil {
		o.Step(fmt.Sprintf(format, args...))
	}
}

func countLogs(n int) string {
	if n == 1 {
		return "1 log"
	}
	return fmt.Sprint(n, " logs")
}

// despiteRaces repeats a step that begins by reading the log's records, for as long as a mirror or
// a second command gets in its way.
func despiteRaces(ctx context.Context, step func() error) error {
	pauses := retry.Backoff{First: 10 * time.Millisecond, Longest: time.Second}
	for races := 0; ; races++ {
		err := step()
		if !errors.Is(err, btrlog.ErrFenced) || races == maxRaces {
			return err
		}
		if err := retry.Sleep(ctx, pauses.Next()); err != nil {
			return err
		}
	}
}

// about names the log in an error that does not.
func about(name string, err error) error {
	if e := (*btrlog.Error)(nil); err == nil || errors.As(err, &e) && e.Log == name {
		return err
	}
	return fmt.Errorf("log %s: %w", name, err)
}

// finishPromotion makes a log writable whose role says where its new term begins.
func (c *side) finishPromotion(ctx context.Context, log *meta.LogRecord) (meta.Log, error) {
	role := log.Role
	// Either open gives the log an epoch of its new term, before a program compares one.
	var err error
	if role.Shared+1 < role.Next {
		err = c.discard(ctx, log, skipped(role))
	} else {
		_, _, err = c.fence(ctx, log)
	}
	if err != nil {
		return meta.Log{}, err
	}
	if role.Seed.LSN >= log.TrimBefore {
		if _, err := c.trim(ctx, log, role.Seed); err != nil {
			return meta.Log{}, err
		}
	}
	return c.setRole(ctx, log, meta.Role{
		Kind:    meta.Writable,
		Term:    role.Term,
		Shared:  role.Shared,
		Next:    role.Next,
		Trimmed: role.Trimmed,
	})
}

// beginPromotion fixes where the new term begins. It fails if the log was opened after it was seen.
func (c *side) beginPromotion(ctx context.Context, seen *meta.LogRecord, role meta.Role) (meta.Log, error) {
	role.Kind = meta.Promoting
	role.Term = seen.Role.Term + 1
	return limited(ctx, func(ctx context.Context) (meta.Log, error) { return c.catalog.SetRole(ctx, seen, role, true) })
}

// firstOf returns the first of the errors, and says how many others there are.
func firstOf(failures []error) error {
	failures = slices.DeleteFunc(failures, func(err error) bool { return err == nil })
	switch len(failures) {
	case 0:
		return nil
	case 1:
		return failures[0]
	}
	return fmt.Errorf("%d logs have failed; the first: %w", len(failures), failures[0])
}

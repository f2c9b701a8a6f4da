// Package own is the building block for a program that owns a log. It stands by, takes the log
// over, rebuilds the program's state, sends heartbeats, and trims. docs/OWNERS.md is a tutorial,
// and package owntest checks a program against the disasters that it must survive.
//
// It keeps these rules:
//
//  1. Nobody is fenced before the log has passed all checks, and the program has replayed it. So a
//     wrong name or an unknown record leaves the present owner in service.
//  2. A writer that is alive is fenced only with [Config.Force].
//  3. The program appends only on top of a state that the log has. If it may have seen records that
//     the log has lost, or may have missed one of its own, the state is rebuilt.
package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/retry"
)

const (
	// DefaultTakeoverAfter is the default of [Config.TakeoverAfter].
	DefaultTakeoverAfter = 5 * time.Second
	// MinTakeoverAfter is the least [Config.TakeoverAfter].
	MinTakeoverAfter = 100 * time.Millisecond

	// looksPerTakeover is how often a standby asks for the silence within TakeoverAfter.
	looksPerTakeover = 8
	warnEvery        = time.Minute
)

// Config describes a program and its log. Only Log and Mark.Kind are required.
type Config struct {
	// Log is the name of the log.
	Log string
	// Mark names the kind of the program. A log that is marked with another kind is refused. So is
	// a log with a retention limit, unless the mark is Trimmable.
	Mark btrlog.Mark
	// Create, if not nil, has the options with which a missing log is created.
	Create *btrlog.LogOptions
	// ID, if not zero, must be the log's. It keeps the program from a new log of the same name.
	ID btrlog.LogID
	// State, if not nil, gets the log's records before the program serves.
	State State
	// TakeoverAfter is how long the log's writer must be silent before this program replaces it.
	// Give all programs of one log the same value. Zero means five seconds.
	TakeoverAfter time.Duration
	// Force makes [Acquire] fence the log's writer at once, even if it is alive.
	Force bool
	// Healthy, if not nil, is asked before each heartbeat. While it returns false or blocks, none
	// is sent, so a standby takes over unless the program still appends. An idle program is
	// healthy.
	Healthy func() bool
	// Writer sets the limits of the writer. Its IfSilentFor is replaced.
	Writer btrlog.WriterOptions
	// Logger receives outages and accepted losses. Nil means slog.Default().
	Logger *slog.Logger
}

// Acquire takes a log over once. It waits until the previous writer has been silent for long
// enough, and returns [btrlog.ErrWriterActive] if that writer turns out to be alive. ctx limits
// only this call. The caller must close the Log, or call [Log.Serve].
//
// Acquire also returns [btrlog.ErrWrongKind], the errors of the State, and those of
// [btrlog.Client.OpenWriter].
func Acquire(ctx context.Context, client *btrlog.Client, cfg Config) (*Log, error) {
	if err := cfg.complete(); err != nil {
		return nil, err
	}
	c, err := newCandidate(ctx, client, &cfg)
	if err != nil {
		return nil, err
	}
	if err := c.rehearse(ctx); err != nil {
		return nil, err
	}
	if !cfg.Force {
		// A writer that is gone needs TakeoverAfter at most. If this one needs longer, the open
		// refuses, and its error names that writer.
		err := c.awaitSilence(ctx, time.Now().Add(2*cfg.TakeoverAfter))
		if err != nil {
			return nil, err
		}
	}
	return c.takeOver(ctx)
}

// Run stands by until the log's writer falls silent, takes the log over, and calls serve as
// [Log.Serve] does. If the log is then lost to another program or to an outage, Run stands by
// again. Any number of programs may run on one log, and at most one of them can commit.
//
// Run returns nil when ctx ends, or when serve returns nil without having lost the log. It outlasts
// outages, and returns any other error of serve or of [Acquire].
func Run(ctx context.Context, client *btrlog.Client, cfg Config, serve func(context.Context, *Log) error) error {
	if err := cfg.complete(); err != nil {
		return err
	}
	if cfg.Force {
		return fmt.Errorf("%w: Run does not take Force, because two such programs would fence each other for ever",
			btrlog.ErrInvalid)
	}
	err := cfg.persist(ctx, func() error { return standByAndServe(ctx, client, &cfg, serve) })
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// persist repeats an attempt while another program has the log, or the cluster is unavailable.
func (cfg *Config) persist(ctx context.Context, attempt func() error) error {
	var warned time.Time
	for {
		err := attempt()
		switch {
		case err == nil, ctx.Err() != nil:
			return err
		case errors.Is(err, btrlog.ErrFenced), errors.Is(err, btrlog.ErrWriterActive):
			// Losing a race is no trouble.
		case !isOutage(err):
			return err
		case time.Since(warned) > warnEvery:
			cfg.Logger.Warn("waiting for the cluster", "log", cfg.Log, "error", err)
			warned = time.Now()
		}
		if err := retry.Sleep(ctx, cfg.TakeoverAfter/looksPerTakeover); err != nil {
			return err
		}
	}
}

// standByAndServe is one round of Run. Each round begins with an empty state (rule 3).
func standByAndServe(
	ctx context.Context, client *btrlog.Client, cfg *Config, serve func(context.Context, *Log) error,
) error {
	c, err := newCandidate(ctx, client, cfg)
	if err != nil {
		return err
	}
	// If the log is deleted from now on, a later round must not create another.
	cfg.ID = c.reader.ID()
	log, err := c.standBy(ctx)
	if err != nil {
		return err
	}
	return log.Serve(ctx, func(ctx context.Context) error {
		err := serve(ctx, log)
		if lost := log.Err(); err == nil && !errors.Is(lost, btrlog.ErrClosed) {
			return lost // serve may have returned only because its context has ended
		}
		return err
	})
}

// complete checks the settings, and fills in the defaults.
func (cfg *Config) complete() error {
	cfg.TakeoverAfter = cmp.Or(cfg.TakeoverAfter, DefaultTakeoverAfter)
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	switch {
	case cfg.Mark.Kind == "":
		return fmt.Errorf("%w: Config.Mark.Kind is empty; give the program's records a name", btrlog.ErrInvalid)
	case cfg.TakeoverAfter < MinTakeoverAfter:
		return fmt.Errorf("%w: the time for a takeover must be at least %v", btrlog.ErrInvalid, MinTakeoverAfter)
	}
	return nil
}

// Passes reports whether an error comes from an outage or an overload, so that the same call may
// succeed later.
func Passes(err error) bool {
	var e *btrlog.Error
	return errors.As(err, &e) && e.Retryable && isOutage(e.Kind)
}

// isOutage is wider than Passes. It includes the failures that only a new open or an operator can
// end, such as the loss of a quorum.
func isOutage(err error) bool {
	return errors.Is(err, btrlog.ErrUnavailable) || errors.Is(err, btrlog.ErrOverloaded)
}

// Package own is the building block for a program that owns a log. It stands by, takes the log
// over, rebuilds the program's state, sends heartbeats, and trims. docs/OWNERS.md is a tutorial,
// and package owntest checks a program against the disasters that it must survive. A program with a
// log for each worker owns them together, as a [Set].
//
// It keeps these rules, for a log and for a set:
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
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// DefaultTakeoverAfter is the default of [Config.TakeoverAfter].
	DefaultTakeoverAfter = 5 * time.Second
	// MinTakeoverAfter is the least [Config.TakeoverAfter].
	MinTakeoverAfter = 100 * time.Millisecond

	// triesPerTakeover is how often a standby tries again within TakeoverAfter.
	triesPerTakeover = 8
	warnEvery        = time.Minute
	// roleEvery is how often a standby on a copy asks whether that has become the home.
	roleEvery = 2 * time.Second
)

// Config describes a program and its log. Only Log and Mark.Kind are required.
type Config struct {
	// Log is the name of the log.
	Log string
	// Mark names the kind of the program. A log that is marked with another kind is refused. So is
	// a log with a retention limit, unless the mark is Trimmable.
	Mark btrlog.Mark
	// Declares says what belongs to the log. When the program has won the log, that is stored, and
	// a log without a mark gets one; see [btrlog.Writer.Declare]. A set declares its parts itself.
	Declares btrlog.Declaration
	// Create, if not nil, has the options with which a missing log is created.
	Create *btrlog.LogOptions
	// ID, if not zero, must be the log's. It keeps the program from a new log of the same name.
	ID btrlog.LogID
	// Reader, if not nil, is a reader of a log that the program has found and checked itself. The
	// takeover then needs fewer requests to the object store. Create and ID are ignored.
	Reader *btrlog.Reader
	// State, if not nil, gets the log's records before the program serves.
	State State
	// Replayer takes the place of State, for a program that reads the log itself.
	Replayer Replayer
	// Permit, if not nil, is asked just before the previous writer is fenced. Its error ends the
	// call.
	Permit func() error
	// TakeoverAfter is how long the log's writer must be silent before this program replaces it.
	// Give all programs of one log the same value. Zero means five seconds.
	TakeoverAfter time.Duration
	// Judge, if not nil, is for a program that knows more about the log's writer than its silence.
	// It gets the present silence several times a second, and returns the positive silence that
	// justifies a takeover now, in place of TakeoverAfter. Its error ends the attempt.
	Judge func(ctx context.Context, silence time.Duration) (need time.Duration, err error)
	// Force makes [Acquire] fence the log's writer at once, even if it is alive.
	Force bool
	// Healthy, if not nil, is asked before each heartbeat. While it returns false or blocks, none
	// is sent, so a standby takes over unless the program still appends. An idle program is
	// healthy.
	Healthy func() bool
	// OutlastRefusals makes a standby wait while its credentials are refused, as it does in an
	// outage. Set it if they may be renewed meanwhile.
	OutlastRefusals bool
	// OnCopy lets a standby wait while its log is a read-only copy, as in a second region. It
	// follows that copy, and takes over after a switch or a promotion. Otherwise a copy is an
	// error.
	OnCopy bool
	// Writer sets the limits of the writer. Its IfSilentFor is replaced.
	Writer btrlog.WriterOptions
	// Logger receives outages and accepted losses. Nil means slog.Default().
	Logger *slog.Logger

	set *SetConfig // not nil if Log is the control log of a set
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
	if err := cfg.checkMovable(client); err != nil {
		return nil, err
	}

	client, err := client.Home(ctx, cfg.Log)
	if err != nil {
		return nil, err
	}
	c, err := newCandidate(ctx, client, &cfg)
	if err != nil {
		return nil, err
	}

	// A copy's writer is the mirror, which nobody should be told to stop.
	if c.reader.Info().Role != btrlog.Writable {
		info, err := c.client.Info(ctx, cfg.Log) // a reader of the caller's may be old
		if err := cmp.Or(err, info.CheckWritable()); err != nil {
			return nil, err
		}
	}

	// Even Force waits for the replay. A program that cannot read the log must not fence one that
	// can (rule 1).
	if err := c.rehearse(ctx); err != nil {
		return nil, err
	}

	if cfg.Force {
		return c.takeOver(ctx, 0)
	}
	need, err := c.awaitSilence(ctx, c.refuseIfAlive)
	if err != nil {
		return nil, err
	}
	return c.takeOver(ctx, need)
}

// Run stands by until the log's writer falls silent, takes the log over, and calls serve as
// [Log.Serve] does. If the log is then lost to another program or to an outage, Run stands by
// again. Any number of programs may run on one log, and at most one of them can commit.
//
// Run returns nil when ctx ends, or when serve returns nil without having lost the log. It outlasts
// outages, and returns any other error of serve or of [Acquire]. With a client of several clusters,
// it follows the log to each new home, and rebuilds the State there; see [AtHome].
func Run(ctx context.Context, client *btrlog.Client, cfg Config, serve func(context.Context, *Log) error) error {
	if err := cfg.completeForStandby(); err != nil {
		return err
	}
	err := cfg.atHome(ctx, client, func(ctx context.Context, home *btrlog.Client) error {
		return cfg.persist(ctx, func() error { return standByAndServe(ctx, home, &cfg, serve) })
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// StandBy is the first half of [Run]: it returns when this program has won the log, however long
// that takes. The caller must close the Log, or call [Log.Serve].
func StandBy(ctx context.Context, client *btrlog.Client, cfg Config) (log *Log, err error) {
	if err := cfg.completeForStandby(); err != nil {
		return nil, err
	}
	err = cfg.atHome(ctx, client, func(ctx context.Context, home *btrlog.Client) error {
		if log != nil { // it was won just as the log moved on
			log.release(ctx)
		}
		return cfg.persist(ctx, func() (err error) {
			log, err = standBy(ctx, home, &cfg)
			return err
		})
	})

	if err != nil && log != nil {
		log.release(ctx)
		return nil, err
	}
	return log, err
}

// Persist repeats an attempt by the rule of a standby: while another program has the log, or the
// cluster is unavailable. It is for a program whose start takes more than [Acquire]. It returns the
// first other result, or that of the attempt during which ctx has ended.
func Persist(ctx context.Context, cfg Config, attempt func() error) error {
	if err := cfg.complete(); err != nil {
		return err
	}
	return cfg.persist(ctx, attempt)
}

func (cfg *Config) persist(ctx context.Context, attempt func() error) error {
	var warned time.Time
	for {
		err := attempt()
		switch {
		case err == nil, ctx.Err() != nil:
			return err
		case errors.Is(err, btrlog.ErrFenced), errors.Is(err, btrlog.ErrWriterActive):
			// Losing a race is no trouble.
		case !IsOutage(err) && (!cfg.OutlastRefusals || !errors.Is(err, btrlog.ErrDenied)):
			return err
		case time.Since(warned) > warnEvery:
			cfg.Logger.Warn("waiting for the cluster", "log", cfg.Log, "error", err)
			warned = time.Now()
		}
		if err := retry.Sleep(retry.HideCause(ctx), cfg.TakeoverAfter/triesPerTakeover); err != nil {
			return err
		}
	}
}

// standBy begins with an empty state (rule 3).
func standBy(ctx context.Context, client *btrlog.Client, cfg *Config) (*Log, error) {
	c, err := newCandidate(ctx, client, cfg)
	if err != nil {
		return nil, err
	}
	// If the log is deleted from now on, a later round must not create another.
	cfg.ID = c.reader.ID()
	return c.standBy(ctx)
}

// standByAndServe is one round of Run.
func standByAndServe(
	ctx context.Context, client *btrlog.Client, cfg *Config, serve func(context.Context, *Log) error,
) error {
	log, err := standBy(ctx, client, cfg)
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
	case cfg.State != nil && cfg.Replayer != nil:
		return fmt.Errorf("%w: set Config.State or Config.Replayer, not both", btrlog.ErrInvalid)
	case cfg.TakeoverAfter < MinTakeoverAfter:
		return fmt.Errorf("%w: the time for a takeover must be at least %v", btrlog.ErrInvalid, MinTakeoverAfter)
	}
	return nil
}

func (cfg *Config) completeForStandby() error {
	if cfg.Force {
		return fmt.Errorf("%w: a standby does not take Force, because two of them would fence each other for ever",
			btrlog.ErrInvalid)
	}
	return cfg.complete()
}

// Passes reports whether an error comes from an outage or an overload, so that the same call may
// succeed later.
func Passes(err error) bool {
	var e *btrlog.Error
	return errors.As(err, &e) && e.Retryable && IsOutage(e.Kind)
}

// IsOutage is wider than [Passes]. It includes the failures that only a new open or an operator can
// end, such as the loss of a quorum.
func IsOutage(err error) bool {
	return errors.Is(err, btrlog.ErrUnavailable) || errors.Is(err, btrlog.ErrOverloaded)
}

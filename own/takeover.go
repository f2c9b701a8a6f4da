package own

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// candidate is a program on its way to owning a log.
type candidate struct {
	cfg    *Config
	client *btrlog.Client // acts as the program's kind
	reader *btrlog.Reader
	replay rebuilder // nil if the program needs no records
}

// rebuilder is a [Replayer] that gets the log which it has won. A set needs that for its members.
type rebuilder interface {
	Rehearse(ctx context.Context) error
	Follow(ctx context.Context) error
	complete(ctx context.Context, won *Log) error
}

// oneLog is the rebuilder of a program with one log.
type oneLog struct{ Replayer }

func (r oneLog) complete(ctx context.Context, won *Log) error { return r.Finish(ctx, won.Info()) }

// newCandidate finds or creates the log, and checks it.
func newCandidate(ctx context.Context, client *btrlog.Client, cfg *Config) (*candidate, error) {
	if cfg.set != nil {
		return newSetCandidate(ctx, client, cfg)
	}

	c := &candidate{cfg: cfg, client: client.As(cfg.Mark), reader: cfg.Reader}
	// Without that right, a program would create a log that it cannot use, or stand by in vain.
	if err := client.CheckRights(ctx, cfg.Log, btrlog.RightAppend); errors.Is(err, btrlog.ErrDenied) {
		return nil, err
	}

	if err := client.CheckDeclare(ctx, cfg.Log, cfg.Declares); err != nil {
		return nil, err
	}

	if c.reader == nil {
		if err := c.openReader(ctx); err != nil {
			return nil, err
		}
	}

	switch {
	case cfg.State != nil:
		c.replay = oneLog{&replay{cfg: cfg, client: c.client, reader: c.reader}}
	case cfg.Replayer != nil:
		c.replay = oneLog{cfg.Replayer}
	}
	return c, nil
}

func (c *candidate) openReader(ctx context.Context) error {
	info, err := c.find(ctx)
	if err != nil {
		return err
	}
	if err := c.check(info); err != nil {
		return err
	}

	// The reader is opened by name, so it may have found a newer log than the one just checked.
	// A standby may wait on any copy, because only the log's home lets it take over.
	c.reader, err = c.client.AcceptingLag().OpenReader(ctx, c.cfg.Log)
	if err != nil {
		return err
	}
	if c.reader.ID() != info.ID {
		return c.replaced()
	}
	return nil
}

func (c *candidate) find(ctx context.Context) (btrlog.LogInfo, error) {
	info, err := c.client.Info(ctx, c.cfg.Log)
	if !errors.Is(err, btrlog.ErrNotFound) || c.cfg.Create == nil || c.cfg.ID != 0 {
		return info, err
	}
	info, err = c.client.Create(ctx, c.cfg.Log, *c.cfg.Create)
	if errors.Is(err, btrlog.ErrExists) { // another program was faster
		return c.client.Info(ctx, c.cfg.Log)
	}
	return info, err
}

// check finds what would make the takeover fail. A standby must not learn of that only when it is
// needed.
func (c *candidate) check(info btrlog.LogInfo) error {
	switch {
	case c.cfg.ID != 0 && info.ID != c.cfg.ID:
		return c.replaced()
	case info.Mark.Kind != "" && info.Mark.Kind != c.cfg.Mark.Kind:
		return c.refusal(btrlog.ErrInvalid,
			fmt.Errorf("%w, of kind %v: check the name of the log", btrlog.ErrWrongKind, info.Mark))
	case info.Role != btrlog.Writable && !c.cfg.OnCopy:
		return info.CheckWritable()
	case !c.cfg.Mark.Trimmable:
		return CheckRetention(info)
	}
	return nil
}

func (c *candidate) refusal(kind, cause error) error {
	return &btrlog.Error{Kind: kind, Op: "takeover", Log: c.cfg.Log, Err: cause}
}

func (c *candidate) replaced() error {
	return c.refusal(btrlog.ErrNotFound, errors.New("it was deleted, and this is a new log of the same name"))
}

// rehearse replays what is committed, before anybody is fenced (rule 1). An outage does not stop
// it, because a takeover may be what makes the log readable.
func (c *candidate) rehearse(ctx context.Context) error {
	if c.replay == nil {
		return nil
	}
	err := c.replay.Rehearse(ctx)
	if IsOutage(err) && ctx.Err() == nil {
		return nil
	}
	return err
}

// standBy keeps the state up to date until it wins the log. A lost race or an outage keeps the
// state too, so that the next takeover is still quick.
func (c *candidate) standBy(ctx context.Context) (*Log, error) {
	if err := c.rehearse(ctx); err != nil {
		return nil, err
	}

	var log *Log
	err := c.cfg.persist(ctx, func() error {
		need, err := c.followUntilSilent(ctx)
		if err != nil {
			return err
		}
		log, err = c.takeOver(ctx, need)
		if c.cfg.OnCopy && errors.Is(err, btrlog.ErrReadOnly) { // it has moved away during the wait
			return c.refusal(btrlog.ErrFenced, err)
		}
		return err
	})
	return log, err
}

// followUntilSilent is awaitSilence with a replay beside it. It returns only when the replay has
// stopped, so the caller may continue it.
func (c *candidate) followUntilSilent(parent context.Context) (need time.Duration, err error) {
	errSilent := errors.New("the writer is silent")
	ctx, stop := context.WithCancelCause(retry.HideCause(parent))
	defer stop(nil)

	var follower sync.WaitGroup
	if c.replay != nil {
		follower.Go(func() { stop(c.replay.Follow(ctx)) })
	}

	if err = c.awaitHome(ctx); err == nil {
		need, err = c.awaitSilence(ctx, nil)
	}
	if err == nil {
		err = errSilent
	}

	// The follower may be inside the State, which takes one call at a time. So it must have
	// returned before the takeover replays the rest.
	stop(err) // the first cause stays
	follower.Wait()

	if cause := context.Cause(ctx); !errors.Is(cause, errSilent) {
		return 0, cause
	}
	return need, nil
}

// awaitHome holds a standby back while its log is a copy. The writer of that is the mirror, whose
// silence means nothing.
func (c *candidate) awaitHome(ctx context.Context) error {
	for told := false; c.cfg.OnCopy; told = true {
		info, err := c.client.Info(ctx, c.cfg.Log)
		switch {
		case err != nil:
			return err
		case info.ID != c.reader.ID():
			return c.replaced()
		case info.Role == btrlog.Writable:
			return nil
		case !told:
			c.cfg.Logger.Warn("the log is a read-only copy here, so this standby takes over only after a switch or a "+
				"promotion", "log", c.cfg.Log, "home", info.Home)
		}
		if err := retry.Sleep(ctx, roleEvery); err != nil {
			return err
		}
	}
	return nil
}

// takeOver fences the previous writer if that has been silent for long enough, and replays the rest
// of the log.
func (c *candidate) takeOver(ctx context.Context, silentFor time.Duration) (*Log, error) {
	if silentFor <= 0 && !c.cfg.Force {
		panic("own: a takeover without a silence would fence a healthy owner")
	}

	if c.cfg.Permit != nil {
		if err := c.cfg.Permit(); err != nil {
			return nil, err
		}
	}

	// The open checks the silence again, because the writer may have come back since the wait.
	options := c.cfg.Writer
	options.IfSilentFor = silentFor
	w, err := c.openWriter(ctx, options)
	if err != nil {
		return nil, err
	}

	// The heartbeats begin at once. Otherwise a long replay would look like a failure.
	log := newLog(c.client, w, c.cfg)
	if err := c.catchUp(ctx, log); err != nil {
		log.release(ctx)
		return nil, err
	}

	// Healthy is asked only from now on, because the program has had no complete state to judge.
	log.serving.Store(true)
	return log, nil
}

func (c *candidate) openWriter(ctx context.Context, options btrlog.WriterOptions) (*btrlog.Writer, error) {
	options.Log = c.reader.ID() // a new log of the same name has a writer of its own
	w, err := c.client.OpenWriter(ctx, c.cfg.Log, options)
	if errors.Is(err, btrlog.ErrReplaced) {
		return nil, c.replaced()
	}
	return w, err
}

func (c *candidate) catchUp(ctx context.Context, won *Log) error {
	if c.replay != nil {
		if err := c.replay.complete(ctx, won); err != nil {
			return err
		}
	}
	// Only the replay shows that the log is this program's. A wrong mark would lock its owner out.
	return won.Declare(ctx, c.cfg.Declares)
}

package own

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

const (
	// The pause between two looks at a silence lasts until that may be long enough, within these
	// bounds.
	shortestPause = 10 * time.Millisecond
	longestPause  = 200 * time.Millisecond
	// judgePause takes the place of longestPause for a Judge, whose other signs may change at any
	// time.
	judgePause = 50 * time.Millisecond
	// signOfLife is the silence below which a writer counts as alive. It allows for reports that
	// differ, and for a busy machine that delays them.
	signOfLife = time.Second
)

// AwaitSilence reports true once a log's writer has been silent for a time. Until then, it passes
// the present silence to goOn several times a second, and gives up if that returns false. goOn may
// be nil.
func AwaitSilence(
	ctx context.Context, r *btrlog.Reader, need time.Duration, goOn func(silence time.Duration) bool,
) (silent bool, err error) {
	err = watchSilence(ctx, r, func(silence time.Duration) (time.Duration, error) {
		silent = silence >= need
		if silent || goOn != nil && !goOn(silence) {
			return 0, nil
		}
		return min(need-silence, longestPause), nil
	})
	return silent, err
}

// watchSilence passes the silence of a log's writer to look, which returns the pause until the next
// look. It ends at an error, or at a pause of zero.
func watchSilence(
	ctx context.Context, r *btrlog.Reader, look func(silence time.Duration) (pause time.Duration, err error),
) error {
	for {
		silence, err := r.WriterSilence(ctx)
		if err != nil {
			return err
		}
		pause, err := look(silence)
		if err != nil || pause == 0 {
			return err
		}
		if err := retry.Sleep(retry.HideCause(ctx), max(pause, shortestPause)); err != nil {
			return err
		}
	}
}

// impatience returns an error to end a wait for a silence that is still too short.
type impatience func(ctx context.Context, waited, silence, need time.Duration) error

// awaitSilence waits until the writer's silence justifies a takeover, and returns how much silence
// that needs. giveUp may be nil.
func (c *candidate) awaitSilence(ctx context.Context, giveUp impatience) (need time.Duration, err error) {
	began := time.Now()
	err = watchSilence(ctx, c.reader, func(silence time.Duration) (pause time.Duration, err error) {
		waited := time.Since(began) // before the Judge, which may take long
		need, pause = c.cfg.TakeoverAfter, longestPause
		if c.cfg.Judge != nil {
			need, err = c.judge(ctx, silence)
			pause = judgePause
		}
		if err != nil || silence >= need {
			return 0, err
		}
		if giveUp != nil {
			err = giveUp(ctx, waited, silence, need)
		}
		return min(need-silence, pause), err
	})
	return need, err
}

// judge refuses an answer that would fence a writer which is alive (rule 2).
func (c *candidate) judge(ctx context.Context, silence time.Duration) (time.Duration, error) {
	need, err := c.cfg.Judge(ctx, silence)
	if err == nil && need <= 0 {
		err = fmt.Errorf("%w: Config.Judge has returned %v; it must ask for some silence", btrlog.ErrInvalid, need)
	}
	return need, err
}

// refuseIfAlive names a writer that was heard well after the wait had begun.
func (c *candidate) refuseIfAlive(ctx context.Context, waited, silence, need time.Duration) error {
	heardJustNow := silence < signOfLife && waited > 2*signOfLife
	heardAtTimes := waited-silence > 2*max(c.cfg.TakeoverAfter, signOfLife)
	if !heardJustNow && !heardAtTimes {
		return nil
	}
	info, err := c.client.Info(ctx, c.cfg.Log)
	if err != nil {
		return err
	}
	return &btrlog.Error{
		Kind: btrlog.ErrWriterActive, Op: "takeover", Log: c.cfg.Log, Epoch: info.Epoch, Retryable: true,
		Err: fmt.Errorf("opened by %s and heard %v ago; try again when it has been silent for %v",
			cmp.Or(info.Opener, "an unnamed client"), silence.Round(time.Millisecond), need),
	}
}

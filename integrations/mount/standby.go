package mount

import (
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/retry"
)

// following is the last LSN of a replay that waits for new records.
const following btrlog.LSN = math.MaxInt64

// standBy follows the log until its writer falls silent, and then takes it over. It calls ready
// once it has caught up, and check before it fences anybody. If another host is faster, it stands
// by again.
func (p *replayer) standBy(ctx context.Context, client *btrlog.Client, ready func(), check func() error,
) (*btrlog.Writer, error) {
	for {
		var writer *btrlog.Writer
		err := p.rehearse(ctx)
		if err == nil {
			ready()
			err = p.followUntilSilent(ctx)
		} else if silence, _ := p.reader.WriterSilence(ctx); isPassing(err) && silence > TakeoverAfter {
			err = nil // A takeover may make the log readable.
		}
		if err == nil {
			err = check()
		}
		if err == nil {
			p.logger.Info("taking over, because the active mount is silent", "log", p.cfg.Log)
			writer, err = asMount(client).OpenWriter(ctx, p.cfg.Log,
				btrlog.WriterOptions{WindowBytes: windowBytes, IfSilentFor: TakeoverAfter})
		}
		if err == nil {
			// Building on records that were declared lost would hide all changes from the next
			// replay.
			if now, failure := client.Info(ctx, p.cfg.Log); failure != nil || !slices.Equal(now.Lost, p.info.Lost) {
				err = p.reset()
			}
		}
		overtaken := errors.Is(err, btrlog.ErrWriterActive) || errors.Is(err, btrlog.ErrFenced)
		again := isPassing(err) || overtaken || errors.Is(err, btrlog.ErrTrimmed)
		if !again || ctx.Err() != nil {
			return writer, err
		}
		p.warn("the standby tries again", err)
		if err := retry.Sleep(ctx, renewInterval); err != nil {
			return nil, err
		}
	}
}

// followUntilSilent keeps the cache up to date, and fills it. It returns nil when the writer has
// been silent for long enough. The replay has stopped by then, so the caller may continue it.
func (p *replayer) followUntilSilent(parent context.Context) error {
	errSilent := errors.New("the writer is silent")
	ctx, stop := context.WithCancelCause(parent)
	var follower sync.WaitGroup
	follower.Go(func() { stop(p.advance(ctx, following)) })
	go func() {
		for ctx.Err() == nil { // A replay that starts anew empties the cache.
			p.fill(ctx)
			_ = retry.Sleep(ctx, time.Minute) // The loop checks ctx.
		}
	}()
	for ctx.Err() == nil {
		silence, err := p.reader.WriterSilence(ctx)
		switch {
		case p.ctx.Err() != nil:
			stop(context.Cause(p.ctx))
		case isPassing(err) && ctx.Err() == nil:
			p.warn("the standby cannot take over until a quorum of nodes answers", err)
		case err != nil:
			stop(err)
		case silence >= TakeoverAfter+beatInterval:
			stop(errSilent)
		}
		_ = retry.Sleep(ctx, 2*beatInterval) // The loop checks ctx.
	}
	follower.Wait()
	if errors.Is(context.Cause(ctx), errSilent) {
		return nil
	}
	return context.Cause(ctx)
}

// standBy attaches the directory only when it has won the log. An attached directory that waits for
// days would hang every program that looks at all file systems.
func (d *daemon) standBy(ctx context.Context, root attrs) (err error) {
	cfg := d.cfg
	if d.client, err = cfg.Connect(ctx); err != nil {
		return err
	}
	p, err := newReplayer(ctx, d.client, cfg, root)
	if err != nil {
		return err
	}
	ready := sync.OnceFunc(func() {
		cfg.Logger.Info("standing by", "log", cfg.Log, "dir", cfg.Dir, "pid", os.Getpid())
		notifyReady()
		d.starter.release()
	})
	check := func() error {
		_, err := checkMountpoint(cfg.Dir)
		return err
	}
	writer, err := p.standBy(ctx, d.client, ready, check)
	if err != nil {
		return err
	}
	d.volume, err = p.own(ctx, writer)
	if err != nil {
		return err
	}
	// A database or another mount may have begun to use the directory during the takeover.
	return check()
}

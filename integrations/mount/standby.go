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
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

// following is the last LSN of a replay that waits for new records.
const following btrlog.LSN = math.MaxInt64

// standBy follows the log until its writer falls silent, and then takes it over. It calls ready
// once it has caught up, and check before it fences anybody. If another host is faster, it stands
// by again.
func (p *replayer) standBy(ctx context.Context, client *btrlog.Client, ready func(), check func() error,
) (*btrlog.Writer, error) {
	cfg := p.ownership()
	cfg.Replayer = &standby{replayer: p, client: client, ready: ready}
	cfg.OutlastRefusals = true
	cfg.OnCopy = true
	cfg.Permit = func() error {
		if err := p.checkHost(); err != nil { // Another host may have had the log during the wait.
			return err
		}
		p.logger.Info("taking over, because the active mount is silent", "log", p.cfg.Log)
		return check()
	}
	log, err := own.StandBy(ctx, client, cfg)
	if err != nil {
		return nil, err
	}
	p.declareOlderFork(ctx, log)
	return log.Writer, nil
}

// standby implements own.Replayer.
type standby struct {
	*replayer
	client *btrlog.Client
	ready  func()
}

func (s *standby) Rehearse(ctx context.Context) error {
	err := s.rehearse(ctx)
	if err == nil {
		s.ready()
	}
	if mayPass(err) { // Follow tries again, and a takeover may make the log readable.
		return nil
	}
	return err
}

// mayPass also covers a trim that has overtaken the replay.
func mayPass(err error) bool { return isPassing(err) || errors.Is(err, btrlog.ErrTrimmed) }

// Follow keeps the cache up to date, and fills it.
func (s *standby) Follow(parent context.Context) error {
	ctx, stop := context.WithCancelCause(parent)
	defer stop(nil)
	defer context.AfterFunc(s.ctx, func() { stop(context.Cause(s.ctx)) })()
	for {
		err := s.rehearse(ctx)
		if err == nil {
			s.ready()
			err = s.followAndFill(ctx)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if !mayPass(err) {
			return err
		}
		s.warn("the standby tries again", err)
		_ = retry.Sleep(ctx, renewInterval) // The next round checks ctx.
	}
}

func (s *standby) followAndFill(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		for ctx.Err() == nil { // A replay that starts anew empties the cache.
			s.fill(ctx)
			_ = retry.Sleep(ctx, time.Minute) // The loop checks ctx.
		}
	}()
	return s.advance(ctx, following)
}

// Finish leaves the rest of the log to replayer.own. It drops a tree that may have records which
// were declared lost, because building on those would hide all changes from the next replay.
func (s *standby) Finish(ctx context.Context, _ btrlog.WriterInfo) error {
	if now, err := s.client.Info(ctx, s.cfg.Log); err != nil || !slices.Equal(now.Lost, s.info.Lost) {
		return s.reset()
	}
	return nil
}

// standBy attaches the directory only when it has won the log. An attached directory that waits for
// days would hang every program that looks at all file systems.
func (d *daemon) standBy(ctx context.Context, root attrs) (err error) {
	cfg := d.cfg
	if d.client, err = cfg.Connect(ctx); err != nil {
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

	// Each home gets a new replay, because a promotion may have lost records that the last one has.
	var p *replayer
	var writer *btrlog.Writer
	discard := func() {
		if writer != nil { // It was won just as the log moved on.
			_ = writer.Close(ctx) // It has no records.
		}
		if p != nil {
			p.close()
		}
	}
	homing := own.Homing{Log: cfg.Log, OutlastRefusals: true, Logger: cfg.Logger}
	err = own.AtHome(ctx, d.client, homing, func(stay context.Context, home *btrlog.Client) (err error) {
		discard()
		d.client = home
		writer = nil
		if p, err = newReplayer(stay, home, cfg, root); err != nil {
			return err
		}
		writer, err = p.standBy(stay, home, ready, check)
		return err
	})
	if err != nil {
		discard()
		return err
	}

	d.volume, err = p.own(ctx, writer)
	if err != nil {
		return err
	}
	// A database or another mount may have begun to use the directory during the takeover.
	return check()
}

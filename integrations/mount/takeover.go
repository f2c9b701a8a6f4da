package mount

import (
	"context"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// afterUnmount is how long the log must be silent before a mount takes it over after a clean
// unmount. This wait lets only one of several racing mounts win.
const afterUnmount = 5 * beatInterval

// seemsGone is the silence from which a mount prepares to take the log over.
const seemsGone = time.Second

// ownership describes the log of these files to package own.
func (s *files) ownership() own.Config {
	return own.Config{
		Log:           s.objects.reader.Name(),
		Mark:          btrlog.Mark{Kind: Kind},
		Declares:      btrlog.Declaration{Objects: true},
		Reader:        s.objects.reader,
		TakeoverAfter: TakeoverAfter,
		Healthy:       func() bool { return s.ctx.Err() == nil },
		Writer:        btrlog.WriterOptions{WindowBytes: windowBytes},
		Logger:        s.logger,
	}
}

// takeOver opens the log for writing. It checks that this host can mount the log before it fences
// the previous writer.
func (p *replayer) takeOver(ctx context.Context, client *btrlog.Client) (*btrlog.Writer, error) {
	cfg := p.ownership()
	cfg.Force = p.cfg.Force
	cfg.Writer.Force = p.cfg.Force
	cfg.Judge = (&succession{replayer: p, client: client}).judge
	if cfg.Force {
		cfg.Permit = func() error { return p.rehearse(ctx) }
	}
	log, err := own.Acquire(ctx, client, cfg)
	if err != nil {
		return nil, err
	}
	p.declareOlderFork(ctx, log)
	return log.Writer, nil
}

// succession decides when a mount may replace the previous one.
type succession struct {
	*replayer
	client    *btrlog.Client
	told      bool // the user knows why the mount waits
	rehearsed bool
}

func (s *succession) need() time.Duration {
	if s.unmounted {
		return afterUnmount
	}
	return TakeoverAfter
}

// judge implements own.Config.Judge. It rehearses only when the previous mount has fallen silent,
// so that a mount of a log that is in use is refused without a long replay. It does not wait for
// the end of that mount's lease, so the replay and that wait overlap.
func (s *succession) judge(ctx context.Context, silence time.Duration) (time.Duration, error) {
	if silence < min(s.need(), seemsGone) {
		return s.need(), nil
	}
	if !s.told && silence < s.need() {
		s.told = true
		s.logger.Info("waiting for the lease of the previous mount to end",
			"remaining", (s.need() - silence).Round(beatInterval))
	}
	if !s.rehearsed && s.info.Epoch != 0 {
		s.rehearsed = true
		// A takeover may make the log readable, and nobody else serves it.
		if err := s.rehearse(ctx); err != nil && !isPassing(err) {
			return 0, err
		}
	}
	if s.unmounted { // Another mount may hold a lease by now.
		now, err := s.client.Info(ctx, s.cfg.Log)
		s.unmounted = err == nil && now.UserEpoch == s.info.UserEpoch
	}
	return s.need(), nil
}

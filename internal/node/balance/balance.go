// Package balance evens out the load of a node's shards. It chooses a busy log of an overloaded
// shard (Policy), drives its handover to another one (shard.Handover), and knows which shard owns
// each log (Owners). It sees the shards' threads only as a Host.
package balance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/shard"
)

const (
	// copyTimeout bounds the copying of one log.
	copyTimeout = 2 * time.Minute
	// retryPause precedes the repetition of a step that was rolled back.
	retryPause = 50 * time.Millisecond
)

// ErrStopped is the error of a Host whose shard has stopped.
var ErrStopped = errors.New("the node stops")

// Host is a node's shards. Its methods wait for a shard's thread. They have no deadline, because
// the outcome of a step must be known. While a shard hangs, the loads therefore stay uneven.
type Host interface {
	// Load returns shard.Core.Load.
	Load(index int) (shard.Load, error)
	// Run runs the next step of h in a batch of the step's shard, and reports whether that batch
	// has become durable. At shard.StepResume it calls "route" on that thread, before it resumes.
	Run(c Choice, h *shard.Handover, route func()) (durable bool, err error)
}

// Balancer hands over the logs of one node, one at a time.
type Balancer struct {
	Host   Host
	Owners *Owners
	Logger *slog.Logger

	done, aborted, bytes atomic.Uint64
}

// Counts returns how many handovers were completed and aborted, and how many bytes they copied.
func (b *Balancer) Counts() (done, aborted, bytes uint64) {
	return b.done.Load(), b.aborted.Load(), b.bytes.Load()
}

// Run measures the load of the shards at the given interval, and acts on the policy's choices. When
// ctx ends, it completes or undoes the current handover, and returns.
func (b *Balancer) Run(ctx context.Context, shards int, every time.Duration, policy Policy) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	// The first loads, and those after a handover, cover no regular period.
	for regular := false; ; timer.Reset(every) {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		loads := make([]shard.Load, shards)
		for i := range loads {
			var err error
			if loads[i], err = b.Host.Load(i); err != nil {
				return
			}
		}
		if !regular {
			regular = true
		} else if c, ok := policy.Choose(loads); ok {
			_ = b.HandOver(ctx, c) // it logs the error, and the policy lets the log rest
			regular = false
		}
	}
}

// HandOver passes a log to another shard. After an error other than ErrStopped, the log is served
// where it was. Calls must not overlap.
func (b *Balancer) HandOver(ctx context.Context, c Choice) error {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	h := shard.NewHandover(c.Log)
	publish := b.Owners.prepare(c.Log, c.To)
	route := func() {
		if h.Err() == nil {
			publish()
		}
	}
	began := time.Now()
	var frozen time.Time
	var pause time.Duration
	for step := h.Next(); step != shard.StepDone; step = h.Next() {
		if err := ctx.Err(); err != nil {
			h.Abort(fmt.Errorf("copying was cut short: %w", err))
		}
		if step == shard.StepFreeze {
			frozen = time.Now()
		}
		durable, err := b.Host.Run(c, h, route)
		if err != nil {
			return err
		}
		if step == shard.StepResume {
			pause = time.Since(frozen)
		}
		h.Ended(durable)
		if !durable && h.Next() == step {
			time.Sleep(retryPause)
		}
	}
	b.bytes.Add(h.Bytes())
	logger := b.Logger.With("log", c.Log.String(), "from", c.From, "to", c.To)
	if err := h.Err(); err != nil {
		b.aborted.Add(1)
		logger.Info("a busy log stays in its shard", "reason", err)
		return err
	}
	b.done.Add(1)
	logger.Log(ctx, events.LevelNotice, "a busy log was handed over to another shard", "bytes", h.Bytes(),
		"took", time.Since(began).Round(time.Millisecond), "pause", pause.Round(10*time.Microsecond))
	return nil
}

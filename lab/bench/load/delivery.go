package load

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog/lab/loadgen"
)

// Delivery describes a closed loop in which each append to log 0 waits until the one before is
// acknowledged and has reached all followers.
type Delivery struct {
	Followers, Records int
	// Sizes are those that the records have in turn.
	Sizes []int
}

// Followed is a Target whose log 0 can have followers.
type Followed interface {
	loadgen.Target
	// Follow starts a follower with connections of its own, which lasts until ctx ends. It calls
	// got for each record that is appended after Follow has returned, or with the cause of a
	// failure.
	Follow(ctx context.Context, got func(error)) error
}

// Deliverer is a Target that runs a Delivery itself, because its followers are in another process.
type Deliverer interface {
	Deliver(ctx context.Context, d Delivery) ([]time.Duration, error)
}

// warmDeliveries is how many records go to new followers before the timed ones.
const warmDeliveries = 10

// Run returns the time from each append's start until each follower has the record.
func (d Delivery) Run(ctx context.Context, t loadgen.Target) ([]time.Duration, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, errors.New("the deliveries took over a minute"))
	defer cancel()
	d.Records += warmDeliveries
	var took []time.Duration
	var err error
	switch t := t.(type) {
	case Deliverer:
		took, err = t.Deliver(ctx, d)
	case Followed:
		took, err = d.deliver(ctx, t)
	default:
		err = errors.New("this client has no followers")
	}
	if err != nil {
		return nil, err
	}
	return took[warmDeliveries*d.Followers:], nil
}

func (d Delivery) deliver(ctx context.Context, t Followed) (took []time.Duration, _ error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	arrivals := make(chan time.Time, d.Followers)
	got := func(err error) {
		if err != nil {
			fail(err)
			return
		}
		arrivals <- time.Now()
	}
	for range d.Followers {
		if err := t.Follow(ctx, got); err != nil {
			return nil, err
		}
	}

	record := make([]byte, slices.Max(d.Sizes))
	for i := range d.Records {
		began := time.Now()
		if _, err := t.Closed(ctx, 1, record[:d.Sizes[i%len(d.Sizes)]]); err != nil {
			return nil, err
		}
		for range d.Followers {
			select {
			case at := <-arrivals:
				took = append(took, at.Sub(began))
			case <-ctx.Done():
				return nil, context.Cause(ctx)
			}
		}
	}
	return took, nil
}

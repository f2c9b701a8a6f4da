package region

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// slowStep is the time from which a program's step is worth a line.
const slowStep = 5 * time.Second

// fleet has an instance of each kind of program, all in one region.
type fleet []*instance

func placeFleet(r *Region) (f fleet, _ error) {
	for _, k := range kinds {
		in, err := k.place(r)
		if err != nil {
			return nil, err
		}
		f = append(f, in)
	}
	return f, nil
}

func (f fleet) each(ctx context.Context, work func(*instance, context.Context) error) error {
	return Together(ctx, f, func(ctx context.Context, in *instance) error {
		r := in.site.region
		began := time.Now()
		if err := work(in, ctx); err != nil {
			return fmt.Errorf("%s in the %s: %w", in.name, r.name, err)
		}
		if took := time.Since(began); took > slowStep {
			r.Say("  %s has taken %.1fs", in.name, took.Seconds())
		}
		return nil
	})
}

// moveTo starts the programs in their logs' new home. It leaves the old ones alone.
func (f fleet) moveTo(ctx context.Context, home *Region, a arrival) (fleet, error) {
	moved, err := placeFleet(home)
	if err != nil {
		return nil, err
	}
	return moved, moved.each(ctx, func(in *instance, ctx context.Context) error {
		return in.succeed(ctx, f[slices.Index(moved, in)], a)
	})
}

func (f fleet) destroy() (err error) {
	for _, in := range f {
		err = errors.Join(err, in.destroy())
	}
	return err
}

// load is all that writes: the fleet, and the plain writer.
type load struct {
	*Rig
	home  *Region
	fleet fleet
	plain *plainWriter
}

// start starts all programs in the east. The caller must stop it, even after an error.
func (l *load) start(ctx context.Context) (err error) {
	l.home = l.East
	if l.plain, err = startPlainWriter(ctx, l.home); err != nil {
		return err
	}
	if l.fleet, err = placeFleet(l.home); err != nil {
		return err
	}
	if err := l.fleet.each(ctx, (*instance).create); err != nil {
		return err
	}
	l.Say("all programs write in the %s", l.home.name)
	return nil
}

// Stop ends the clients. The sites stay, so that a failure can show their output.
func (l *load) Stop() {
	if l.plain != nil {
		_ = l.plain.stop() // it has no result
	}
	for _, in := range l.fleet {
		in.stopClient()
	}
}

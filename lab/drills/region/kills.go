package region

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// moment is when a command is killed: at a random time after it has announced a step.
type moment struct {
	step   string
	within time.Duration
}

// A repeated command goes on where the last one has died, so the moments follow its steps.
var (
	switchMoments = []moment{
		{step: "bringing", within: time.Second},
		{step: "sealing", within: 300 * time.Millisecond},
		{step: "copying", within: 600 * time.Millisecond},
		{step: "opening", within: 150 * time.Millisecond},
	}
	promoteMoments = slices.Repeat([]moment{{step: "promoting", within: 100 * time.Millisecond}}, 3)
	rejoinMoments  = slices.Repeat([]moment{{step: "comparing", within: 400 * time.Millisecond}}, 3)
)

// runDespiteKills runs a command in a region. If the drill kills, it first kills the command at
// the given moments, and now and then a mirror too. It returns the output of all attempts.
func (d *Drill) runDespiteKills(
	ctx context.Context, r *Region, moments []moment, args []string,
) (output string, _ error) {
	for _, m := range d.choose(moments) {
		p, err := r.Start(r.Command(args...))
		if err != nil {
			return "", err
		}
		announced := func() bool { return p.Exited() || strings.Contains(p.Stderr(), m.step) }
		err = errors.Join(p.Await(ctx, "the step "+m.step, announced), d.dawdle(ctx, m.within))
		p.Kill()
		if err != nil {
			return "", err
		}
		if p.ExitCode() > 0 {
			return "", fmt.Errorf("%v has failed: %s", p.Cmd, p.Tail())
		}
		if p.ExitCode() < 0 {
			d.killed++
		}
		output += p.Output()
		if err := d.killSomeMirror(); err != nil {
			return "", err
		}
	}
	last, err := r.finish(ctx, r.Command(args...))
	if err != nil {
		return "", err
	}
	return output + last.Output(), nil
}

// choose returns the moments at which a command is killed now.
func (d *Drill) choose(moments []moment) []moment {
	switch {
	case !d.kills:
		return nil
	case d.short: // each attempt takes seconds to get to its step
		return []moment{moments[d.random.IntN(len(moments))], moments[len(moments)-1]}
	}
	return moments
}

// dawdle lets a random time pass.
func (d *Drill) dawdle(ctx context.Context, atMost time.Duration) error {
	return retry.Sleep(ctx, time.Duration(d.random.Int64N(int64(atMost))))
}

// killSomeMirror replaces one of the running mirrors, or none.
func (d *Drill) killSomeMirror() error {
	victim := d.random.IntN(4)
	if victim >= 2 || d.regions()[victim].Mirror.Exited() {
		return nil
	}
	d.killed++
	return d.regions()[victim].RestartMirror()
}

// killBusyMirror kills the mirror that copies the load, at a random moment of its work.
func (d *Drill) killBusyMirror(ctx context.Context) error {
	if !d.kills {
		return nil
	}
	if err := d.dawdle(ctx, time.Second); err != nil {
		return err
	}
	d.killed++
	return d.home.other.RestartMirror()
}

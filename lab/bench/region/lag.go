package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/lab/drills/region"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	lagFor          = 40 * time.Second
	settleFollowers = 2 * time.Second
	// switches is how many pauses of the plain writer are measured.
	switches = 2
)

// progress is a time from which a log had all records through an LSN.
type progress struct {
	lsn btrlog.LSN
	at  time.Time
}

// timeline is a log's progress in one region. It is safe for concurrent use.
type timeline struct {
	mu      sync.Mutex
	history []progress
}

func (t *timeline) note(lsn btrlog.LSN) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.history = append(t.history, progress{lsn: lsn, at: time.Now()})
}

func (t *timeline) snapshot() []progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.history)
}

// follow notes when a reader in a region can have each record, until ctx ends.
func (t *timeline) follow(ctx context.Context, r *region.Region, log string) error {
	reader, err := r.Client.OpenReader(ctx, log)
	for seen := btrlog.LSN(0); err == nil; {
		if seen, err = reader.Await(ctx, seen+1); err == nil {
			t.note(seen)
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// probe watches one log in both regions.
type probe struct {
	log               string
	original, replica timeline
}

// lags returns the lag in seconds of each record that the original has got in a period.
func (p *probe) lags(from, to time.Time) (lags []float64, _ error) {
	originals, replicas := p.original.snapshot(), p.replica.snapshot()
	for i := 1; i < len(originals); i++ {
		at := originals[i].at
		if at.Before(from) || at.After(to) {
			continue
		}
		for lsn := originals[i-1].lsn + 1; lsn <= originals[i].lsn; lsn++ {
			for len(replicas) > 0 && replicas[0].lsn < lsn {
				replicas = replicas[1:]
			}
			if len(replicas) == 0 {
				return nil, fmt.Errorf("LSN %d of log %s has not arrived", lsn, p.log)
			}
			lags = append(lags, replicas[0].at.Sub(at).Seconds())
		}
	}
	return lags, nil
}

// measureLag runs the whole load with the mirrors' default settings. It then switches a few times.
func measureLag(ctx context.Context, rig *region.Rig, rows *stats.Rows) error {
	d, err := region.StartSteadyLoad(ctx, rig)
	defer d.Stop()
	if err != nil {
		return err
	}
	if err := probeLags(ctx, d, rows); err != nil {
		return err
	}
	for range switches {
		if err := d.SwitchOver(ctx); err != nil {
			return err
		}
	}
	pause := stats.Ratio{Ratio: slices.Max(d.Pauses).Seconds()}
	rows.AtMost("longest pause of the plain writer in a switch, s", pause, 5, 0)
	return nil
}

func probeLags(ctx context.Context, d *region.Drill, rows *stats.Rows) error {
	var probes []*probe
	var followers []region.Step
	for _, name := range d.Names {
		p := &probe{log: name}
		probes = append(probes, p)
		followers = append(followers, func(ctx context.Context) error { return p.replica.follow(ctx, d.West, name) })
		if name == region.PlainLog { // the other programs do not tell which LSN a write has got
			d.OnPlainCommit(p.original.note)
			continue
		}
		followers = append(followers, func(ctx context.Context) error { return p.original.follow(ctx, d.East, name) })
	}
	stop := region.InBackground(ctx, func(ctx context.Context) error {
		return region.Together(ctx, followers, func(ctx context.Context, follow region.Step) error {
			return follow(ctx)
		})
	})
	// A follower first reports older records.
	from := time.Now().Add(settleFollowers)
	ticks := readTicks()
	err := retry.Sleep(ctx, settleFollowers+lagFor)
	to := time.Now()
	d.Say("the cores were %.0f %% busy", ticks.busyPercent())
	// The followers get a second to see the last records.
	err = errors.Join(err, d.West.AwaitCopies(ctx), retry.Sleep(ctx, time.Second))
	if stopped := stop(); !errors.Is(stopped, context.Canceled) {
		err = errors.Join(err, stopped)
	}
	if err != nil {
		return err
	}
	return reportLags(ctx, d, probes, from, to, rows)
}

func reportLags(ctx context.Context, d *region.Drill, probes []*probe, from, to time.Time, rows *stats.Rows) error {
	table := stats.NewTable("log\trecords\tp50 s\tp99 s\tlongest s")
	worst := 0.0
	for _, p := range probes {
		lags, err := p.lags(from, to)
		if err != nil {
			return err
		}
		if len(lags) == 0 {
			continue
		}
		p99 := stats.At(lags, 0.99)
		table.Add("%s\t%d\t%.2f\t%.2f\t%.2f", p.log, len(lags), stats.Median(lags), p99, slices.Max(lags))
		if p.log == region.PlainLog {
			rows.AtMost("p99 of the lag from the plain writer's acknowledgement, s", stats.Ratio{Ratio: p99}, 1, 0)
		}
		info, err := d.East.Client.Info(ctx, p.log)
		if err != nil {
			return err
		}
		objects, err := d.East.ObjectBytes(ctx, info.ID.String())
		if err != nil {
			return err
		}
		if objects == 0 {
			worst = max(worst, p99)
		}
	}
	fmt.Print(table)
	rows.AtMost("p99 of the lag in the worst log whose records need no object, s", stats.Ratio{Ratio: worst}, 1, 0)
	return nil
}

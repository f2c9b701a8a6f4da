package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/stats"
	"github.com/btrlog/btrlog/retry"
)

const (
	lagFor          = 40 * time.Second
	settleFollowers = 2 * time.Second
	// switches is how many pauses of the plain writer are measured.
	switches = 2
)

// sighting is a time from which a log had all records through an LSN.
type sighting struct {
	lsn btrlog.LSN
	at  time.Time
}

// timeline is a log's sightings in one region. It is safe for concurrent use.
type timeline struct {
	mu        sync.Mutex
	sightings []sighting
}

func (t *timeline) note(lsn btrlog.LSN) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sightings = append(t.sightings, sighting{lsn: lsn, at: time.Now()})
}

func (t *timeline) snapshot() []sighting {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.sightings)
}

// follow notes when a reader in a region can have each record, until ctx ends.
func (t *timeline) follow(ctx context.Context, r *region, log string) error {
	reader, err := r.client.OpenReader(ctx, log)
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
func measureLag(ctx context.Context, w *world, rows *stats.Rows) error {
	d, err := startMeasuredLoad(ctx, w)
	defer d.stop()
	if err != nil {
		return err
	}
	if err := d.probeLags(ctx, rows); err != nil {
		return err
	}
	for range switches {
		if err := d.switchOver(ctx); err != nil {
			return err
		}
	}
	pause := stats.Ratio{Ratio: slices.Max(d.pauses).Seconds()}
	rows.AtMost("longest pause of the plain writer in a switch, s", pause, 5, 0)
	return nil
}

// startMeasuredLoad returns once the copies are whole. Stop the load even after an error.
func startMeasuredLoad(ctx context.Context, w *world) (*drill, error) {
	w.mountFlags = []string{"--checkpoint-every=10s"}
	d := &drill{load: load{world: w}}
	startMirrors := func(context.Context) error { return w.startMirrors() }
	return d, inOrder(ctx, d.start, startMirrors, d.noteLogs, w.west.awaitCopies)
}

func (d *drill) probeLags(ctx context.Context, rows *stats.Rows) error {
	var probes []*probe
	var followers []step
	for _, name := range d.names {
		p := &probe{log: name}
		probes = append(probes, p)
		followers = append(followers, func(ctx context.Context) error { return p.replica.follow(ctx, d.west, name) })
		if name == plainLog { // the other programs do not tell which LSN a write has got
			acknowledged := p.original.note
			d.plain.onCommit.Store(&acknowledged)
			continue
		}
		followers = append(followers, func(ctx context.Context) error { return p.original.follow(ctx, d.east, name) })
	}
	stop := inBackground(ctx, func(ctx context.Context) error {
		return together(ctx, followers, func(ctx context.Context, follow step) error { return follow(ctx) })
	})
	// A follower's first sightings are of older records.
	from := time.Now().Add(settleFollowers)
	ticks := readTicks()
	err := retry.Sleep(ctx, settleFollowers+lagFor)
	to := time.Now()
	d.say("the cores were %.0f %% busy", ticks.busyPercent())
	// The followers get a second to see the last records.
	err = errors.Join(err, d.west.awaitCopies(ctx), retry.Sleep(ctx, time.Second))
	if stopped := stop(); !errors.Is(stopped, context.Canceled) {
		err = errors.Join(err, stopped)
	}
	if err != nil {
		return err
	}
	return d.reportLags(ctx, probes, from, to, rows)
}

func (d *drill) reportLags(ctx context.Context, probes []*probe, from, to time.Time, rows *stats.Rows) error {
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
		if p.log == plainLog {
			rows.AtMost("p99 of the lag from the plain writer's acknowledgement, s", stats.Ratio{Ratio: p99}, 1, 0)
		}
		info, err := d.east.client.Info(ctx, p.log)
		if err != nil {
			return err
		}
		objects, err := d.east.objectBytes(ctx, info.ID.String())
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

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/stats"
	"github.com/btrlog/btrlog/retry"
)

// drill moves the load between the regions, and checks every program after each move.
type drill struct {
	load
	names []string // of the load's logs
	kills bool     // commands and mirrors are killed
	saved string   // the plain writer's rows in the files of all rejoins

	killed int
	pauses []time.Duration // of the plain writer, in the switches without kills
}

// runDrill runs rounds of three moves: a switch, the loss of the logs' new home, and a switch back
// to that. The rounds go through both kinds of disaster, with kills and then without.
func runDrill(ctx context.Context, w *world, rows *stats.Rows) error {
	// These times make trims, deletions and takeovers happen within a round. The delay must outlast
	// a restore from the copies, or the mirror removes the checkpoint that is being read.
	w.mountFlags = []string{"--checkpoint-every=1s", "--keep-for=5s"}
	if err := w.startMirrors("--scan-every=5s", "--takeover-after=1s", "--delay=45s"); err != nil {
		return err
	}
	d := &drill{load: load{world: w}}
	defer d.stop()
	if err := inOrder(ctx, d.start, d.noteLogs); err != nil {
		return err
	}
	for round := range w.rounds {
		d.kills = round%4 < 2
		if err := inOrder(ctx, d.killBusyMirror, d.useCopies, d.switchOver); err != nil {
			return err
		}
		lost := &disaster{drill: d, region: d.home, goesOn: (uint64(round)+w.seed)%2 == 1}
		if err := inOrder(ctx, d.killBusyMirror, lost.run); err != nil {
			return err
		}
		d.kills = false
		if err := d.switchOver(ctx); err != nil {
			return err
		}
	}
	rows.Printed("processes killed at random moments", float64(d.killed))
	rows.Printed("longest pause of the plain writer in a switch without kills, s", slices.Max(d.pauses).Seconds())
	for _, in := range d.fleet {
		rows.Printed("acknowledged writes that were checked: "+in.name, float64(in.ledger.acknowledged()))
	}
	return nil
}

func (d *drill) noteLogs(ctx context.Context) error {
	tails, err := d.home.tails(ctx)
	d.names = slices.Sorted(maps.Keys(tails))
	return err
}

// useCopies restores the programs from their copies, while the originals are being written.
func (d *drill) useCopies(ctx context.Context) error {
	now := time.Now()
	if err := d.home.other.awaitCopies(ctx); err != nil {
		return err
	}
	err := d.fleet.each(ctx, func(in *instance, ctx context.Context) error { return in.useCopy(ctx, now) })
	if err == nil {
		d.say("restored PostgreSQL, SQLite, the mount and the group from the copies in the %s", d.home.other.name)
	}
	return err
}

// startReplica lets SQLite's replica follow the copy through the next move.
func (d *drill) startReplica(ctx context.Context) error {
	return d.fleet.each(ctx, func(in *instance, ctx context.Context) error {
		if s, ok := in.program.(*sqlite); ok {
			return s.startReplica(ctx)
		}
		return nil
	})
}

// switchOver moves the logs and the programs to the other region. Nothing may be lost.
func (d *drill) switchOver(ctx context.Context) error {
	from, to := d.home, d.home.other
	if err := inOrder(ctx, to.awaitCopies, d.startReplica); err != nil {
		return err
	}
	began := time.Now()
	if err := d.switchLogs(ctx, to); err != nil {
		return err
	}
	took := time.Since(began)
	if err := d.plain.check(ctx, to, d.saved); err != nil {
		return err
	}
	pause := d.plain.ledger.longestPause(began)
	if !d.kills {
		d.pauses = append(d.pauses, pause)
	}
	d.say("switched to the %s in %.1fs; the plain writer paused for %.1fs", to.name, took.Seconds(), pause.Seconds())
	// The old programs still run, so that any write that they get acknowledged counts as lost.
	old := d.fleet
	if err := d.moveFleet(ctx, arrival{completeUpTo: time.Now().Add(time.Hour)}); err != nil {
		return err
	}
	if err := errors.Join(old.each(ctx, (*instance).awaitRedirection), from.awaitCopies(ctx)); err != nil {
		return err
	}
	return old.destroy()
}

// switchLogs runs the command, and watches the roles meanwhile.
func (d *drill) switchLogs(ctx context.Context, to *region) error {
	stopWatching := inBackground(ctx, func(watching context.Context) error {
		for retry.Sleep(watching, 500*time.Millisecond) == nil {
			if err := to.checkOneHome(ctx, d.names); err != nil {
				return err
			}
		}
		return nil
	})
	_, err := d.runDespiteKills(ctx, to, switchMoments, to.inbound("switch"))
	if err := errors.Join(err, stopWatching()); err != nil {
		return err
	}
	if err := to.expectRole(ctx, d.names, btrlog.Writable); err != nil {
		return err
	}
	return to.other.expectRole(ctx, d.names, btrlog.Mirrored)
}

// moveFleet starts the programs in the other region, and checks their ledgers.
func (d *drill) moveFleet(ctx context.Context, a arrival) (err error) {
	old := d.fleet
	d.home = d.home.other
	if d.fleet, err = old.moveTo(ctx, d.home, a); err != nil {
		return fmt.Errorf("after the move: %w", err)
	}
	d.say("all programs have passed their checks, and write in the %s", d.home.name)
	return nil
}

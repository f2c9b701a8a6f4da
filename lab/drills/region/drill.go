package region

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// Drill moves the load between the regions, and checks every program after each move.
type Drill struct {
	load
	Names []string // of the load's logs
	kills bool     // commands and mirrors are killed
	saved string   // the plain writer's rows in the files of all rejoins

	killed int
	Pauses []time.Duration // of the plain writer, in the switches without kills
}

// runDrill runs rounds of three moves: a switch, the loss of the logs' new home, and a switch back
// to that. The rounds go through both kinds of disaster, with kills and then without.
func runDrill(ctx context.Context, rig *Rig, rows *stats.Rows) error {
	// These times make trims, deletions and takeovers happen within a round. The delay must outlast
	// a restore from the copies, or the mirror removes the checkpoint that is being read.
	rig.mountFlags = []string{"--checkpoint-every=1s", "--keep-for=5s"}
	if err := rig.startMirrors("--scan-every=5s", "--takeover-after=1s", "--delay=45s"); err != nil {
		return err
	}
	d := &Drill{load: load{Rig: rig}}
	defer d.Stop()
	if err := inOrder(ctx, d.start, d.noteLogs); err != nil {
		return err
	}
	for round := range rig.rounds {
		d.kills = round%4 < 2
		if err := inOrder(ctx, d.killBusyMirror, d.useCopies, d.SwitchOver); err != nil {
			return err
		}
		lost := &disaster{Drill: d, region: d.home, goesOn: (uint64(round)+rig.seed)%2 == 1}
		if err := inOrder(ctx, d.killBusyMirror, lost.run); err != nil {
			return err
		}
		d.kills = false
		if err := d.SwitchOver(ctx); err != nil {
			return err
		}
	}
	rows.Printed("processes killed at random moments", float64(d.killed))
	rows.Printed("longest pause of the plain writer in a switch without kills, s", slices.Max(d.Pauses).Seconds())
	for _, in := range d.fleet {
		rows.Printed("acknowledged writes that were checked: "+in.name, float64(in.ledger.Acknowledged()))
	}
	return nil
}

// StartSteadyLoad starts all programs, and mirrors with their default settings, for a measurement.
// It returns once the copies are whole. Stop the load even after an error.
func StartSteadyLoad(ctx context.Context, rig *Rig) (*Drill, error) {
	rig.mountFlags = []string{"--checkpoint-every=10s"}
	d := &Drill{load: load{Rig: rig}}
	startMirrors := func(context.Context) error { return rig.startMirrors() }
	return d, inOrder(ctx, d.start, startMirrors, d.noteLogs, rig.West.AwaitCopies)
}

// OnPlainCommit tells notify of each record that the plain writer gets acknowledged from now on.
func (d *Drill) OnPlainCommit(notify func(btrlog.LSN)) { d.plain.onCommit.Store(&notify) }

func (d *Drill) noteLogs(ctx context.Context) error {
	tails, err := d.home.Tails(ctx)
	d.Names = slices.Sorted(maps.Keys(tails))
	return err
}

// useCopies restores the programs from their copies, while the originals are being written.
func (d *Drill) useCopies(ctx context.Context) error {
	now := time.Now()
	if err := d.home.other.AwaitCopies(ctx); err != nil {
		return err
	}
	err := d.fleet.each(ctx, func(in *instance, ctx context.Context) error { return in.useCopy(ctx, now) })
	if err == nil {
		d.Say("restored PostgreSQL, SQLite, the mount and the group from the copies in the %s", d.home.other.name)
	}
	return err
}

// startReplica lets SQLite's replica follow the copy through the next move.
func (d *Drill) startReplica(ctx context.Context) error {
	return d.fleet.each(ctx, func(in *instance, ctx context.Context) error {
		if s, ok := in.program.(*sqlite); ok {
			return s.startReplica(ctx)
		}
		return nil
	})
}

// SwitchOver moves the logs and the programs to the other region. Nothing may be lost.
func (d *Drill) SwitchOver(ctx context.Context) error {
	from, to := d.home, d.home.other
	if err := inOrder(ctx, to.AwaitCopies, d.startReplica); err != nil {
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
	pause := d.plain.ledger.LongestPause(began)
	if !d.kills {
		d.Pauses = append(d.Pauses, pause)
	}
	d.Say("switched to the %s in %.1fs; the plain writer paused for %.1fs", to.name, took.Seconds(), pause.Seconds())
	// The old programs still run, so that any write that they get acknowledged counts as lost.
	old := d.fleet
	if err := d.moveFleet(ctx, arrival{completeUpTo: time.Now().Add(time.Hour)}); err != nil {
		return err
	}
	if err := errors.Join(old.each(ctx, (*instance).awaitRedirection), from.AwaitCopies(ctx)); err != nil {
		return err
	}
	return old.destroy()
}

// switchLogs runs the command, and watches the roles meanwhile.
func (d *Drill) switchLogs(ctx context.Context, to *Region) error {
	stopWatching := InBackground(ctx, func(watching context.Context) error {
		for retry.Sleep(watching, 500*time.Millisecond) == nil {
			if err := to.checkOneHome(ctx, d.Names); err != nil {
				return err
			}
		}
		return nil
	})
	_, err := d.runDespiteKills(ctx, to, switchMoments, append(to.Inbound("switch"), "--accept-loss"))
	if err := errors.Join(err, stopWatching()); err != nil {
		return err
	}
	if err := to.expectRole(ctx, d.Names, btrlog.Writable); err != nil {
		return err
	}
	return to.other.expectRole(ctx, d.Names, btrlog.Mirrored)
}

// moveFleet starts the programs in the other region, and checks their ledgers.
func (d *Drill) moveFleet(ctx context.Context, a arrival) (err error) {
	old := d.fleet
	d.home = d.home.other
	if d.fleet, err = old.moveTo(ctx, d.home, a); err != nil {
		return fmt.Errorf("after the move: %w", err)
	}
	d.Say("all programs have passed their checks, and write in the %s", d.home.name)
	return nil
}

package mirror

import (
	"context"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// wantHome checks that a log goes on behind its twelve records, without a gap.
func wantHome(t *testing.T, home, other *region, name string) {
	t.Helper()
	if from, to := home.record(name), other.record(name); from.Role.Kind != meta.Writable ||
		to.Role.Kind != meta.Copy || len(from.Lost) > 0 {
		t.Fatalf("%s: the home is %+v, and the other side %+v", name, from, to)
	}
	cluster.Fill(t, home.Writer(home.client, name), 1)
	cluster.Check(t, home.Reader(home.client, name), 1, 13)
}

// sealed leaves a switch that has died after the seal.
func sealed(t *testing.T, east, west *region, name string) {
	cluster.Fill(t, copied(t, east, west, name), 2)
	ctx, kill := context.WithCancel(cluster.Patient(t))
	defer kill()
	step := func(what string) {
		if strings.HasPrefix(what, "copying") {
			kill()
		}
	}
	_, err := Switch(ctx, east.client, west.client, Options{Logs: []string{name}, Step: step})
	wantError(t, err, "--cancel")
}

func TestASwitchThatDiesAtAnyStepIsTakenBackUnlessItsNewHomeIsOpen(t *testing.T) {
	east, west := twoRegions(t)
	atEveryStep(t, 10, func(name string, writes int) *dying {
		ctx := cluster.Patient(t)
		cluster.Fill(t, copied(t, east, west, name), 2)
		o := Options{Logs: []string{name}}
		d := newDying(t, east, west, writes, name)
		_, _ = Switch(d.ctx, d.from, d.to, o)

		wasOpen := west.record(name).Role.Kind == meta.Writable
		wasSealed := east.record(name).Role.Kind == meta.Sealed
		_, err := CancelSwitch(ctx, east.client, west.client, o)
		if (err != nil) != (wasOpen && wasSealed) {
			t.Fatalf("%s: the new home was open: %t, and the result is %v", name, wasOpen, err)
		}
		if !wasOpen {
			wantHome(t, east, west, name)
		}
		must[[]Switched](t)(Switch(ctx, east.client, west.client, o))
		wantSame(t, west, east, name)
		return d
	})
}

func TestACancellationThatDiesAtAnyStepGoesEitherWay(t *testing.T) {
	for _, way := range []string{"back", "on"} {
		t.Run(way, func(t *testing.T) {
			east, west := twoRegions(t)
			atEveryStep(t, 6, func(name string, writes int) *dying {
				ctx := cluster.Patient(t)
				sealed(t, east, west, name)
				o := Options{Logs: []string{name}}
				d := newDying(t, east, west, writes, name)
				_, _ = CancelSwitch(d.ctx, d.from, d.to, o)

				if way == "back" || east.record(name).Role.Kind == meta.Promoting {
					must[[]string](t)(CancelSwitch(ctx, east.client, west.client, o))
					wantHome(t, east, west, name)
					return d
				}
				must[[]Switched](t)(Switch(ctx, east.client, west.client, o))
				wantHome(t, west, east, name)
				return d
			})
		})
	}
}

func TestACancellationWithSwappedSidesIsRefused(t *testing.T) {
	east, west := twoRegions(t)
	sealed(t, east, west, "log")
	_, err := CancelSwitch(cluster.Patient(t), west.client, east.client, Options{})
	wantError(t, err, "goes the other way")
}

func TestASwitchThatWasFrozenOpensNothingAfterItWasTakenBack(t *testing.T) {
	east, west := twoRegions(t)
	ctx := cluster.Patient(t)
	cluster.Fill(t, copied(t, east, west, "log"), 2)
	step := func(what string) {
		if strings.HasPrefix(what, "opening") {
			must[[]string](t)(CancelSwitch(ctx, east.client, west.client, Options{}))
		}
	}
	_, err := Switch(ctx, east.client, west.client, Options{Step: step})
	wantError(t, err, "another command")
	wantHome(t, east, west, "log")
	startMirror(t, east.client, west.client)
	west.awaitState("log", Following)
}

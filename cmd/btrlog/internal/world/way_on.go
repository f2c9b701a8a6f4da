package world

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file tests that every state of a pair has a way on. It does what the runbook says.

// placed is a log's record in one region.
type placed struct {
	region *region
	record *meta.LogRecord
}

// placesOf returns the records of one log, the one with the highest term first. Of those, a
// writable one comes first.
func (w *world) placesOf(name string, id protocol.LogID) (all []placed) {
	for _, r := range w.regions {
		if record := r.bucket.record(name); record != nil && record.ID == id {
			all = append(all, placed{region: r, record: record})
		}
	}
	rank := func(p placed) uint64 {
		kinds := []meta.RoleKind{meta.Copy, meta.Sealed, meta.Promoting, meta.Writable}
		return p.record.Role.Term*uint64(len(kinds)) + uint64(slices.Index(kinds, p.record.Role.Kind))
	}
	slices.SortStableFunc(all, func(a, b placed) int { return cmp.Compare(rank(b), rank(a)) })
	return all
}

// reunite leaves each log that several regions have with one home, and with copies that follow.
func (w *world) reunite() {
	if len(w.regions) == 1 || w.maxLogs > 0 { // a full cluster may have no room for a copy
		return
	}
	mend := func() (last error) {
		states := map[[2]*region]map[string]mirror.State{}
		for _, r := range w.regions {
			for _, record := range r.bucket.logs() {
				places := w.placesOf(record.Name, record.ID)
				if len(places) > 1 && places[0].region == r {
					last = cmp.Or(w.reuniteLog(places, states), last)
				}
			}
		}
		return last
	}
	if err := w.eventually(recoveryLimit, mend); err != nil {
		w.fail(Recovery, "there is no way on for a log in several regions: %v", err)
	}
}

// reuniteLog takes one step, and returns nil if the log needs none. It keeps the states of all logs
// for each pair of regions.
func (w *world) reuniteLog(places []placed, states map[[2]*region]map[string]mirror.State) error {
	home := places[0]
	name := home.record.Name
	if home.record.Role.Kind != meta.Writable {
		w.findHome(places)
		return fmt.Errorf("%s has no home; its role in %s is %+v", name, home.region.name, home.record.Role)
	}

	var last error
	for _, other := range places[1:] {
		link := [2]*region{home.region, other.region}
		if states[link] == nil {
			states[link] = w.statesBetween(home.region, other.region)
		}
		state := states[link][name]
		if state == mirror.Following || state == mirror.Seeding {
			continue
		}
		c := w.operate(home.region, "mirror rejoin", name, "--overrule --save=./lost",
			flag("to-store", storeURL(other.region.name)))
		delete(states, link)
		last = fmt.Errorf("%s is %s in %s; %v", name, state, other.region.name, c.err())
	}
	return last
}

// statesBetween asks both sides, as only a dry run does without a mirror.
func (w *world) statesBetween(home, other *region) map[string]mirror.State {
	var report struct{ Plan mirror.Plan }
	c := w.operate(home, "mirror rejoin --overrule --dry-run --json", flag("to-store", storeURL(other.name)))
	c.printed(&report)
	states := map[string]mirror.State{}
	for _, log := range report.Plan.Logs {
		if log.Action == mirror.ActionNone || log.Action == mirror.ActionRejoin {
			states[log.Log] = log.State
		}
	}
	return states
}

// findHome ends a switch either way, or else promotes the side that is furthest.
func (w *world) findHome(places []placed) {
	name := places[0].record.Name
	for _, p := range places {
		target := w.sourceOf(p.record)
		if p.record.Role.Kind != meta.Sealed || target == nil {
			continue
		}
		ways := []string{"", "--cancel"}
		if w.luck%2 == 1 {
			slices.Reverse(ways)
		}
		for _, way := range ways {
			towards := flag("to-store", storeURL(target.name))
			if w.operate(p.region, "mirror switch --accept-loss", name, way, towards).code == 0 {
				return
			}
		}
	}
	w.operate(places[0].region, "mirror promote --accept-loss", name)
}

// wantProtected tests that a mirror which is free to work protects each whole copy.
func (w *world) wantProtected(r *region, status *mirror.Status) {
	hasUncopied := slices.ContainsFunc(status.Logs, func(log mirror.LogStatus) bool {
		if log.State == mirror.Diverged && strings.HasPrefix(log.Name, kafkaKind) {
			return false // the other topics must not wait for it
		}
		return log.Role == "missing" || log.State == mirror.Uncopied || log.State == mirror.Stray
	})
	for _, log := range status.Logs {
		record := r.bucket.record(log.Name)
		if record == nil || record.Role.Kind != meta.Copy || log.InOrder() {
			continue
		}
		home := w.placesOf(log.Name, record.ID)[0]
		// These need a trim, or a decision about another log.
		waits := record.Role.Broken == meta.Incomplete || log.State == mirror.Split ||
			hasUncopied && strings.Contains(log.Problem, "its records wait for those of log")
		if home.record.Role.Kind == meta.Writable && !waits && w.isFollowed(home.region, r) {
			w.fail(Recovery, "a mirror follows %s into %s, but it is %s: %s", log.Name, r.name, log.State, log.Problem)
		}
	}
}

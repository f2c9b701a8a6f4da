package world

import (
	"slices"
	"strings"
	"time"
)

// feature is a part of the product or a kind of fault, with all that a script can do with it.
type feature struct {
	name string
	// fits, if not nil, reports whether the feature makes sense in a world.
	fits func(setup) bool
	// faults means that its actions begin or end faults.
	faults bool
	// rare means that few scripts should have it, because it makes them slow.
	rare bool
	// onRequest means that only Options.With generates it.
	onRequest bool
	// unmended means that the feature has known faults, so only Options.Unmended generates it.
	unmended bool
	// prologue, if not nil, returns steps that come before all others.
	prologue func(*dice) []string
	// runbook, if not nil, returns steps that keep their order, with all others between them. An
	// entry of several lines stays together.
	runbook func(*dice) []string
	// snag, if not nil, returns a step in which something happens to the feature's daemon.
	snag func(*dice) string
	// logs are names that operators and users may then hit too.
	logs []string
	// patterns stand for logs whose names a script cannot know.
	patterns []string
	actions  []action
	commands []command
	sweeps   []sweep
	// timedSweeps, if not nil, returns scripts that strike at each trip of a packet.
	timedSweeps func() []Swept
}

// action is a step that is no command line.
type action struct {
	name string
	// generate returns what follows the name. Without it, only prologues have the step.
	generate func(*dice) string
	run      func(*world, line)
	// probes means that the step should often follow a fault.
	probes bool
}

// command is a command of btrlog that operators use in the world.
type command struct {
	path string
	// generate returns the arguments and flags, except those that select the cluster.
	generate func(*dice) string
	// consent, if not nil, says what a line allows the command to destroy.
	consent func(line) []consent
	// judge, if not nil, tests what the command has claimed, as soon as it has ended.
	judge func(*world, *call)
	// inSteps means that the command may keep what it has done when it fails for another's sake.
	// Its manual says so.
	inSteps bool
	// again means that the manual tells the operator to repeat the command after a failure.
	again bool
	// acrossRegions adds the flags for a second cluster.
	acrossRegions bool
	// pausedTimeout, if not 0, replaces the --timeout of an hour with which a command outlasts its
	// pause. A command that waits for a share of its timeout would not reach its later moments.
	pausedTimeout time.Duration
}

// program is something that runs beside the steps, and keeps its data in logs of its own.
type program interface {
	// owns reports whether only the program can tell what a log must hold.
	owns(log string) bool
	// verify runs when all faults have ended. It reports to the world if the program has lost data
	// or does not work, and then stops the program.
	verify()
}

func features() []feature {
	return slices.Concat(
		userFeatures(), logFeatures(), clusterFeatures(), faultFeatures(), regionFeatures(),
		accessFeatures(), ownerFeatures(), streamFeatures(), mountFeatures(), volumeFeatures(), kafkaFeatures(),
		transactionFeatures(), hostFeatures(), readerFeatures(), homeFeatures(), consumerFeatures(),
		spoilageFeatures(), setFeatures(), benchFeatures(),
	)
}

func findAction(name string) (action, bool) {
	all := operatorActions()
	for _, f := range features() {
		all = append(all, f.actions...)
	}
	i := slices.IndexFunc(all, func(a action) bool { return a.name == name })
	if i < 0 {
		return action{}, false
	}
	return all[i], true
}

// findCommand returns the command with which a line begins. One that no feature declares has no
// consent to anything.
func findCommand(l line) command {
	for _, f := range features() {
		for _, c := range f.commands {
			if strings.HasPrefix(l.String()+" ", c.path+" ") {
				return c
			}
		}
	}
	return command{}
}

// Commands returns the commands of btrlog that the world uses, such as "log trim".
func Commands() (paths []string) {
	for _, f := range features() {
		for _, c := range f.commands {
			paths = append(paths, strings.TrimSuffix(c.path, " fork")) // a form of mount
		}
	}
	return paths
}

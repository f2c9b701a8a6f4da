package main

import (
	"cmp"
	"fmt"
	"path"
	"strings"
	"time"
)

// shortForm is what the race detector runs of a module. The zero value is all of its tests.
type shortForm struct {
	packages string // as for "go test"
	tests    string // their names without "Test", separated by spaces
	flags    string // further ones for "go test"
	// program means that the tests run the command btrlog, which then gets the detector too.
	program bool
	needs   []need
}

// shortForms have the tests in which the threads of a module meet. They avoid tests that measure
// time, memory or allocations, all of which the detector changes.
var shortForms = map[string]shortForm{
	"bindings":   {packages: "./internal/guest", tests: "AKindProtectsItsLog AHoleCutsTheTailBehindIt"},
	"cmd/btrlog": {packages: "./internal/logcmd", flags: "-tags $TAGS_VOLUMES"},

	"integrations/csi": {packages: ".", tests: "ASnapshotOutlivesItsVolume AVolumeOutlivesThePlugin", program: true,
		flags: "-exec 'unshare --mount-proc --pid --fork --kill-child'", needs: []need{root, fuse, namespaces}},
	"integrations/kafka": {packages: "./test",
		tests: "ConcurrentJoinsForgetNoMember Retention ProducersAreRememberedAcrossTrimsAndRestarts"},
	"integrations/mount": {packages: ".", program: true, needs: []need{root, fuse, fusermount},
		tests: "FileRemovedDuringACheckpoint MappingsAndCallsSeeEachOther RemovedFileStaysOpen"},
	"integrations/pebble": {packages: ".", tests: "FencedDatabaseAcknowledgesNothing TrimKeepsWhatACheckpointNeeds",
		flags: "-tags pebblegozstd"}, // otherwise it compiles zstd's C code, for over a minute
	"integrations/postgres": {packages: ".", needs: []need{postgres},
		tests: "FlushNeedsQuorum BackupSurvivesLostReplies SenderServesOnlyCommittedWAL"},
	"integrations/raft":         {packages: ".", tests: "Cluster ConflictingEndIsReplaced"},
	"integrations/raft/migrate": {packages: ".", tests: "FromBolt"},
	"integrations/streams": {packages: "./test",
		tests: "FollowersFillWholeBatchesInTurns PlacesHoldsAndTrims ProofsOutlastTrimsAndKeys"},

	"objstore/azure": {packages: ".", tests: "Outcomes List"},
	"objstore/gcs":   {packages: ".", tests: "Outcomes List", flags: "-tags $TAGS_FULL"},
	"objstore/s3":    {packages: ".", tests: "Outcomes EmptyPages"},

	"lab/drills": {packages: "./torture ./torture/fabric ./torture/history ./powercut/disk"},
}

// withoutRaceStage names the modules that get no such stage, and why.
var withoutRaceStage = map[string]string{
	".":                  `the stage "race" has it`,
	"bench":              "it is not shipped, and compiles the systems that it compares",
	"lab/bench/peerlogs": "the same",
	"deploy/release":     "it is not shipped, and only builds files",
	"test/compat":        "it only runs other programs",
}

// raceStages returns a stage for each module. A new module thus gets one without any entry here.
func (t *tree) raceStages() (stages []stage) {
	for _, module := range t.modules {
		if withoutRaceStage[module] == "" {
			stages = append(stages, shortForms[module].stage(module))
		}
	}
	return stages
}

func (f shortForm) stage(module string) stage {
	command := fmt.Sprintf(".ci/race %s %s", module, cmp.Or(f.packages, "./..."))
	if f.tests != "" {
		command += " -run " + only(f.tests)
	}
	if f.program {
		command = "WITH_PROGRAM=1 " + command
	}

	s := stage{
		name: "race-" + path.Base(module), group: long, limit: 15 * time.Minute, lane: paired,
		needs:   f.needs,
		code:    module,
		paths:   ".ci/race",
		command: strings.TrimSpace(command + " " + f.flags),
	}
	if len(f.needs) > 0 {
		s.lane = alone // it runs servers
	}
	return s
}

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
	About    string // for the reader
	Packages string // as for "go test"
	Tests    string // their names without "Test", separated by spaces
	Flags    string // further ones for "go test"
	// Program means that the tests run the command btrlog, which then gets the detector too.
	Program bool
	Needs   []need
}

// shortForms have the tests in which the threads of a module meet. They avoid tests that measure
// time, memory or allocations, all of which the detector changes. The adapters declare theirs
// beside their stages.
var shortForms = map[string]shortForm{
	"bindings":   {Packages: "./internal/guest", Tests: "AKindProtectsItsLog AHoleCutsTheTailBehindIt"},
	"cmd/btrlog": {Packages: "./internal/logcmd", Flags: "-tags $TAGS_VOLUMES"},

	"objstore/azure": {Packages: ".", Tests: "Outcomes List"},
	"objstore/gcs":   {Packages: ".", Tests: "Outcomes List", Flags: "-tags $TAGS_FULL"},
	"objstore/s3":    {Packages: ".", Tests: "Outcomes EmptyPages"},

	"lab/drills": {Packages: "./torture ./torture/fabric ./torture/history ./powercut/disk"},
}

// withoutRaceStage names the modules that get no such stage, and why.
var withoutRaceStage = map[string]string{
	".":                  `the stage "race" has it`,
	"lab/bench":          "it is not shipped, and compiles the systems that it compares",
	"lab/bench/peerlogs": "the same",
	"deploy/release":     "it is not shipped, and only builds files",
	"test/compat":        "it only runs other programs",
}

// raceStages returns a stage for each module. A new module thus gets one without any entry here.
func (t *tree) raceStages() (stages []stage) {
	for _, module := range t.modules {
		if withoutRaceStage[module] == "" {
			stages = append(stages, t.shortForms[module].stage(module))
		}
	}
	return stages
}

func (f shortForm) stage(module string) stage {
	command := fmt.Sprintf(".ci/race %s %s", module, cmp.Or(f.Packages, "./..."))
	if f.Tests != "" {
		command += " -run " + only(f.Tests)
	}
	if f.Program {
		command = "WITH_PROGRAM=1 " + command
	}

	s := stage{
		name: "race-" + path.Base(module), group: long, limit: 15 * time.Minute, lane: paired,
		needs:   f.Needs,
		code:    module,
		paths:   ".ci/race",
		command: strings.TrimSpace(command + " " + f.Flags),
	}
	if len(f.Needs) > 0 {
		s.lane = alone // it runs servers
	}
	return s
}

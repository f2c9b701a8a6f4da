package main

import "strings"

// This file has the parts that the commands of several stages share. A command is a script for
// bash, with -eu -o pipefail. It starts in the root of the checkout, and .ci/checks gives it its
// environment, with the sets of build tags. A setting such as ${VOLUMES:-} lets a person pass
// flags.

// test runs Go tests, and gives a failed one a second run. It takes a directory, then packages,
// and then flags. The short tier uses nothing else.
const test = ".ci/checks test "

// lowest precedes a command in the background, so that it takes only CPU time that is left over.
const lowest = ".ci/idle "

// steps returns a command that ends at the first step that fails.
func steps(commands ...string) string { return strings.Join(commands, "\n") }

// everyStep returns a command that goes on after a failure. Each step must be a single pipeline.
func everyStep(commands ...string) string {
	return "failed=0\n" + strings.Join(commands, " || failed=1\n") + " || failed=1\nexit $failed"
}

// forEach returns a command for each of the words, which takes the place of "{}".
func forEach(words, command string) (commands []string) {
	for word := range strings.FieldsSeq(words) {
		commands = append(commands, strings.ReplaceAll(command, "{}", word))
	}
	return commands
}

// importPaths turns directories into packages that any module of a workspace can name.
func importPaths(dirs string) string { return strings.Join(forEach(dirs, importPrefix+"/{}"), " ") }

// allBut names the packages of the main module, except for some directories.
func allBut(dirs string) string {
	return "$(go list ./... | grep -vE '/(" + strings.ReplaceAll(dirs, " ", "|") + ")$')"
}

// only returns the pattern for exactly these tests, whose names lack the word "Test".
func only(tests string) string { return "'^Test(" + strings.ReplaceAll(tests, " ", "|") + ")$'" }

// thrifty runs tests with more memory and less CPU time; the script says how.
const thrifty = ` -exec "'$PWD/.ci/thrifty'"`

// inParallel has the flags of the product's tests. Those run in the command's workspace, which has
// the main module too, so one "go test" keeps all cores busy. Most cluster tests wait more than
// they compute, so several run at a time. The lists of packages begin with the slowest.
const inParallel = " -vet=off -tags $TAGS_FULL -p 6 -parallel 4 -timeout 60m" + thrifty

// core has the packages of "make test": the engine, the path of an append from the client through
// the protocol and the node to the archive, and the command from end to end.
const core = "lst test/e2e test/client internal/node internal/archive internal/protocol internal/shard " +
	"internal/meta internal/network/transport internal/network/wire lst/vfs objstore/localdir own"

// scenarios has the slowest of the main module's other packages. Most compile the clouds'
// libraries, or the whole product once more for a simulated clock.
const scenarios = "test/faults test/store integrations/mirror test/heal test/timed test/scale test/security " +
	"test/gate test/acktrace"

// readTheTree has the packages whose tests read the whole checkout. Within "scenarios", they would
// make any change repeat it.
const readTheTree = "lab/ci lab/mutate internal/testkit/recipe lab/lint/vulnerabilities"

// ownStages has the packages of the stages "lint" and "sim".
const ownStages = "lab/lint lab/sim lab/sim/explore"

// sequentialTests are those long tests of the storage engine that start no goroutines, so that the
// race detector would find nothing in them.
const sequentialTests = "AgeRetentionAndClockJumps BackupBehindATear BackupHoldsTheView " +
	"BudgetCountsFilesOfOtherSizes CarryIsIndependentOfMessages CrashAtEveryOperation CrashAtEveryStepOfClose " +
	"CrashAtEveryWriteOfABackup CrashWhileMakingReady FullDiskOfSmallSegmentsFreesItself " +
	"KVsReadOneMoment LargeRootCompletes ReadOnlyChangesNothing RestartFlatInStreams " +
	"SegmentsGrowWithTheStore SlotsModel ZerosInPayloads RetainAgeKeepsADay LostBatchDoesNotLookLikePadding " +
	"MovedFramesWithLargeBlocks ReaderOutlastsDrops ReaderOutlastsNewFiles"

var longTests = only(sequentialTests)

// heavyTests adds the engine's other models and fault tests. The stage "engine" runs them, and
// "make test" does not.
var heavyTests = only(sequentialTests + " " + modelsAndFaults)

const modelsAndFaults = "AFlippedBitInTheLastWriteIsDamage Model ModelOfRefresh ModelOfRetention ModelBesideWriter " +
	"SnapshotsEndWhileMuchIsCreated FullStoreIsFreedByManyConsumers FullStoreCanAlwaysBeFreed RecoveryRate " +
	"SalvageAfterAnyLife LossOfUnknownExtentIsRare EveryByteFlipped KillAtAnyMomentOfALife EveryTruncation " +
	"MoveToADiskWithOtherSectors OverwrittenKeysTakeLittleSpace InspectEveryTruncation SalvageNamesWhatIsLost " +
	"PowerLossWhileSettlingBehindABrokenClose FrozenViewsInAnyOrder InspectEveryByteFlipped " +
	"DropOldestMakesRoomForLargerSegments ACopyEndsAtAHoleAnywhereInAFrame DamageBehindTheWindowIsFound " +
	"PowerLossWhileTheKeeperFills FullStoreKeepsRoomForTheLastTrim FullStoreIsFreedSegmentBySegment"

// detector runs tests under the race detector. By default, it sleeps for a second at each exit and
// remaps its shadow memory for every large allocation.
const detector = "GORACE='atexit_sleep_ms=0 clear_shadow_mmap_threshold=67108864' CGO_ENABLED=1 go test "

const raceFlags = " -race -vet=off -p 3 -parallel 4 -timeout 1800s "

// buildSim gives the simulator a program of its own, because it runs beside stages that build
// bin/btrlog.
const buildSim = "go build -C cmd/btrlog -tags $TAGS_SMALL -o ../../bin/btrlog-sim ."

// freshSeeds runs the tests that take their seed from lab/rig/testseed with a new one.
// BTRLOG_SEED=7 repeats a run.
var freshSeeds = steps(
	"export SECOND_RUN=0 BTRLOG_SEED=${BTRLOG_SEED:-$(date +%s)}",
	"echo BTRLOG_SEED=$BTRLOG_SEED",
	test+"cmd/btrlog "+importPaths("internal/archive")+" -vet=off"+thrifty,
	test+"cmd/btrlog "+importPaths("compress/zstd internal/meta internal/network/wire test/e2e test/faults")+
		" -vet=off -timeout 30m -run "+
		only("Codec RaceOfOpeners RandomMessages KilledAtStoreRequests TakeoversUnderNodeFailures")+thrifty,
	".ci/world -run '^TestSweeps$' -sweeps 100 -from $BTRLOG_SEED",
)

// upgradeTests and compatTests take further flags. They build the releases in .ci/releases.
const (
	upgradeTests = test + ". ./test/upgrade -tags upgrade -count=1 -timeout 800s -v" + thrifty
	compatTests  = test + "test/compat . -count=1 -parallel 4 -timeout 1500s $without_mounts" + thrifty
)

// findMounts precedes compatTests.
const findMounts = `without_mounts=
if [ "$(id -u)" != 0 ] || [ ! -c /dev/fuse ]; then
	echo "left out: the mounts of earlier releases, because mounting needs root and /dev/fuse"
	without_mounts='-skip TestStoredMount'
fi`

// roleModels checks the TLA+ models of the mirror and its commands, with a mutant for each modelled
// rule.
var roleModels = steps(
	"test/spec/check.sh roles/quick",
	"test/spec/check.sh roles/mutants $(seq -f MR%g 15) MR20 MR20overrule Classify",
	"test/spec/check.sh proof/quick",
	"test/spec/check.sh proof/mutants",
)

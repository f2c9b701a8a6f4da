package main

import (
	"slices"
	"time"
)

// stage is one check of the project.
type stage struct {
	name string
	// group says who runs it.
	group string
	needs []need

	// The next fields declare the stage's inputs, and inputs.go derives the rest from them. A stage
	// with neither code nor paths has the whole checkout as its input.

	// code has the directories whose Go packages the stage tests, separated by spaces. Each ends
	// where another module begins, and a "!" in front leaves one out again.
	code string
	// builds has the further packages that its command compiles for it. The command btrlog counts
	// without the adapters' commands, so a stage that runs one names it here, or in code.
	builds string
	// paths has the other files and directories that it reads, such as its script. "*.go" stands
	// for all names with that ending, and a "!" in front leaves files out again.
	paths string
	// clonesHead means that it tests the last commit, and not the working tree.
	clonesHead bool

	// limit ends a stage that hangs. It leaves room for empty caches.
	limit time.Duration
	// command is a script for bash. commands.go has the parts that several stages share.
	command string
	lane    lane
}

// lane says with whom a stage shares the machine.
type lane int

const (
	// alone is for a stage whose servers and timers need the cores. Only the background runs beside
	// it.
	alone lane = iota
	// paired is for a stage that uses about one core or less. Two of them run at a time.
	paired
	// background is for a stage that only computes, and does not mind being delayed.
	background
)

// The groups quick and short make up the short tier. It decides whether a change may land, so it
// holds what is fast and depends little on the machine and on other people's programs.
const (
	quick   = "quick"   // make test
	short   = "short"   // .ci/run, after make test
	long    = "long"    // make check-all, after the short tier
	nightly = "nightly" // make release-check, and the hosted workflow of that name
	final   = "final"   // only make release-check
	extra   = "extra"   // only .ci/checks run
)

var groups = []string{quick, short, long, nightly, final, extra}

// product is the code of the modules that the stages "tests" and "scenarios" cover.
const product = ". cmd/btrlog internal/cli compress/zstd"

// elsewhere leaves out the packages of those modules whose tests only other stages run.
const elsewhere = "!lab/ci !lab/lint !lab/sim !test/alerts !test/disks !test/hosts !test/upgrade"

const backends = "objstore/s3 objstore/gcs objstore/azure"

// withServers is the code of the modules whose main tests need outside programs. The short tier
// only vets them, and runs their other tests.
const withServers = backends + " bindings"

// tools is the code of the modules that are not shipped. The short tier only vets them.
const tools = "lab/bench lab/bench/peerlogs deploy/release lab/drills"

// clientSample has the beginnings of the names of some of the client's tests.
const clientSample = "AppendSyncRead|TakeoverFences|SyncReceives|LargeRecords|PathThat|LogsShare|CloseEnds|" +
	"ClientCloseWakes"

// onStores has the tests that run the programs on the server of each backend.
const onStores = "cmd/btrlog integrations/kafka/test integrations/mount integrations/postgres"

const theCommand = "cmd/btrlog"

// wholeCommand is for the stages that run the commands of every adapter, or ship them.
const wholeCommand = theCommand + " integrations/csi/csicmd integrations/kafka/kafkacmd " +
	"integrations/mount/mountcmd integrations/postgres/pgcmd integrations/streams/streamcmd"

// sources are the paths of a stage that reads the Go code of all modules, but none of their tests.
const sources = "*.go *go.mod *go.sum *go.work !*_test.go"

// shipped has the files that go into a release beside the programs, and the pages that its tests
// follow.
const shipped = "deploy docs integrations/csi/README.md LICENSE .gitignore"

var bindingTools = []need{ip, maven, python, sqlite, rocksDB, program("g++", "g++"), program("cmake", "cmake"),
	program("pkg-config", "pkg-config"), program("musl-gcc", "musl-tools"), program("sqlite3", "sqlite3"),
	program("db_bench", "rocksdb-tools"), node, userMounts}

var linterTools = []need{maven, python, sqlite, rocksDB, program("g++", "g++"),
	program("clang-tidy", "clang-tidy")}

var regionTools = []need{root, namespaces, fuse, tun, ip, postgres, python, sqlite, program("sqlite3", "sqlite3")}

// stages returns all checks. Each lane runs its stages in this order, so the slowest come first.
func (t *tree) stages() []stage {
	return slices.Concat(declared, t.ofAdapters, t.raceStages(), beforeRelease, t.fuzzStages(), onRequest)
}

// declared is the table of both tiers' stages, without those of the adapters and the race detector.
var declared = []stage{
	{
		name: "tests", group: quick, limit: 20 * time.Minute,
		code:   core,
		builds: theCommand,
		command: steps(
			"echo 'compiling; with empty caches it takes a minute'",
			test+"cmd/btrlog "+importPaths(core)+inParallel+" -skip "+heavyTests,
		),
	},

	{
		// Seeds and explorations run on the production build. The tests cover the first 30 seeds
		// and the explorer's default world, so the command gets the next seeds and a tiny world. A
		// test that needs the tag btrlog_mutants belongs in a file mutants_test.go, and has
		// "Mutant" in its name.
		name: "sim", group: short, limit: 30 * time.Minute, lane: background,
		code:   "lab/sim internal/protocol internal/archive",
		builds: theCommand,
		paths:  "*mutants_test.go",
		command: steps(
			lowest+buildSim,
			lowest+"make build-mutants",
			lowest+test+". ./lab/sim ./lab/sim/explore -vet=off -p 2 -timeout 60m"+thrifty,
			lowest+"bin/btrlog-sim sim run --seeds ${SEEDS:-170} --from ${FROM:-31}",
			lowest+"bin/btrlog-sim sim explore --nodes 2",
			lowest+"bin/btrlog-mutants sim mutants | tee .cache/mutants.txt",
			"export BTRLOG_MUTANTS_REPORT=$PWD/.cache/mutants.txt",
			lowest+test+". $(find ./internal -name mutants_test.go -exec dirname {} \\;) "+
				"-vet=off -p 2 -timeout 60m -tags btrlog_mutants -run Mutant"+thrifty,
		),
	},
	{
		name: "new-code", group: short, limit: 30 * time.Minute, lane: background,
		needs:   []need{history},
		paths:   "*.go *.h *go.mod *go.sum *go.work .ci/lint-new",
		command: lowest + ".ci/lint-new",
	},
	{
		name: "linters", group: short, limit: 30 * time.Minute, lane: background,
		needs:   linterTools,
		builds:  "bindings/internal/exports",
		paths:   "bindings *.py *.java *.rs *.toml *ci/lint .ci/jars .ci/linters !*_test.go",
		command: lowest + ".ci/linters",
	},
	{
		name: "scripts", group: short, limit: 10 * time.Minute, lane: background,
		needs:   []need{history, node, program("shellcheck", "shellcheck")},
		paths:   ".",
		command: lowest + ".ci/lint-scripts",
	},
	{
		// The client and the storage engine also support macOS and Windows.
		name: "vet", group: short, limit: 20 * time.Minute, lane: background,
		code: product + " " + withServers + " " + tools,
		command: steps(slices.Concat(
			[]string{lowest + "go vet ./..."},
			forEach("darwin/arm64 darwin/amd64 windows/amd64", "system={}; GOOS=${system%/*} GOARCH=${system#*/} "+
				lowest+"go vet . ./btrlogtest ./internal/client/... ./test/client "+
				"./internal/network/ring ./lst ./lst/vfs"),
			forEach("cmd/btrlog internal/cli compress/zstd "+backends, lowest+"go vet -C {} -tags $TAGS_FULL ./..."),
			forEach(tools, lowest+"go vet -C {} ./..."),
		)...),
	},
	{
		name: "workflows", group: short, limit: 20 * time.Minute, lane: background,
		paths: ".github",
		command: steps(
			"export GOWORK=off GOBIN=$(.ci/shared actionlint-1.7.12)",
			`[ -x "$GOBIN/actionlint" ] || `+lowest+
				".ci/again go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12",
			lowest+`"$GOBIN/actionlint" .github/workflows/*.yml`,
		),
	},
	{
		name: "fmt", group: short, limit: 10 * time.Minute, lane: background,
		paths: "*.go",
		command: steps(
			`gofmt=$(go env GOROOT)/bin/gofmt; [ -x "$gofmt" ] || gofmt=gofmt`,
			`bad=$(find . \( -path ./.cache -o -path ./.git -o -path ./bin \) -prune -o -name '*.go' -print0 |`,
			lowest+`xargs -0 "$gofmt" -l)`,
			`[ -z "$bad" ] || { echo "not formatted, run gofmt -w on:"; echo "$bad"; exit 1; }`,
		),
	},

	{
		name: "scenarios", group: short, limit: 45 * time.Minute,
		code:   product + " " + elsewhere,
		builds: wholeCommand,
		command: test + "cmd/btrlog ./internal/world . " + importPaths(scenarios+" internal/cli/... compress/zstd") +
			" ./... " + allBut(core+" "+scenarios+" "+ownStages+" "+readTheTree) + inParallel,
	},
	{
		name: "demo", group: short, limit: 10 * time.Minute,
		code:    "demo",
		builds:  theCommand,
		command: "make demo",
	},
	{
		name: "upgrade", group: short, limit: 15 * time.Minute,
		needs:   []need{history},
		code:    "test/upgrade",
		command: upgradeTests,
	},
	{
		name: "compat", group: short, limit: 30 * time.Minute,
		needs:   []need{history, postgres},
		code:    "test/compat",
		paths:   "integrations bindings " + sources,
		command: steps(findMounts, compatTests+" ${COMPAT:-}"),
	},

	{
		name: "engine", group: short, limit: 30 * time.Minute, lane: paired,
		code:    "lst",
		command: test + ". ./lst -vet=off -timeout 60m -run " + heavyTests + thrifty,
	},
	{
		name: "units", group: short, limit: 20 * time.Minute, lane: paired,
		code: withServers,
		command: steps(append(forEach(backends, test+"{} . -vet=off -tags $TAGS_FULL -timeout 300s"),
			test+"bindings ./internal/guest -vet=off",
		)...),
	},
	{
		name: "tree", group: short, limit: 15 * time.Minute, lane: paired,
		code:    "lab/ci lab/mutate internal/testkit/recipe",
		paths:   ".",
		command: test + ". " + importPaths(readTheTree) + " -vet=off" + thrifty,
	},
	{
		name: "lint", group: short, limit: 5 * time.Minute, lane: paired,
		code:    "lab/lint",
		paths:   ".",
		command: test + ". ./lab/lint -vet=off -count=1 -timeout 240s",
	},

	{
		// The script lowers the priority of its compilers, but not that of its nodes.
		name: "install", group: long, limit: 30 * time.Minute, lane: background,
		builds:     theCommand,
		paths:      sources + " README.md .ci/install",
		clonesHead: true,
		command:    ".ci/install",
	},
	{
		name: "planted", group: long, limit: 20 * time.Minute, lane: background,
		code:    "internal/takeover lab/sim",
		command: lowest + test + ". ./internal/takeover -vet=off -tags planted -count=1 -timeout 60m -v -run Planted",
	},
	{
		name: "tags", group: long, limit: 5 * time.Minute, lane: background,
		paths:      sources + " *.mod .ci/try-tags",
		clonesHead: true,
		command:    lowest + ".ci/try-tags",
	},
	{
		// A new report can fail this stage without any change to the code. VULNDB=pinned needs
		// only a module proxy, and MODULES=objstore/s3 limits the scan.
		name: "vulns", group: long, limit: 30 * time.Minute, lane: background,
		paths: sources + " lab/lint/vulnerabilities",
		command: "GOGC=400 GOMEMLIMIT=4GiB " + lowest +
			`go run ./lab/lint/vulnerabilities -db "${VULNDB:-auto}" -tags $TAGS_FULL ${MODULES:-}`,
	},

	{
		// It has the packages in which the threads of clients and nodes meet, and those files of
		// the storage engine's tests that start goroutines. A sample of the client's tests follows
		// with credentials, and with the portable socket that other systems than Linux use.
		name: "race", group: long, limit: 50 * time.Minute,
		code: ". " + elsewhere,
		command: everyStep(
			detector+raceFlags+"./test/client ./test/faults ./internal/node ./test/heal ./test/timed ./own "+
				"./internal/client/... ./internal/network/ring ./internal/network/transport",
			detector+raceFlags+"./integrations/mirror -run "+
				only("SwitchesUnderLoadLoseNothing APromotionAndTheWayBack AStandbyTakesOver"),
			detector+raceFlags+"./lst -skip "+longTests+` -run "^($(grep -lE '^\s*go |\.Go\b' lst/*_test.go |`+
				` xargs grep -ohE '^func Test\w+' | cut -c 6- | paste -sd '|' -))\$"`,
			"BTRLOG_TEST_SECURE=1 go test -vet=off -parallel 4 -timeout 600s ./test/client ./test/faults "+
				"-run '^Test("+clientSample+"|SteadyStateAllocates|Replace|CloseLeaves)'",
			detector+"-race -vet=off -tags btrlog_portable -timeout 240s ./internal/network/ring",
			"go test -vet=off -tags btrlog_portable -timeout 240s ./test/client ./test/faults "+
				"-run '^Test("+clientSample+")'",
		),
	},
	{
		// Two faults need an idle machine: node-kill limits pauses to 50 ms, and the moves that a
		// storm starts must end within seconds.
		name: "torture-run", group: long, limit: 15 * time.Minute,
		needs:  []need{root, namespaces, tun, ip, nft},
		code:   "lab/drills/torture cmd/btrlog/internal/nodecmd",
		builds: theCommand,
		command: "make torture DURATION=1m " +
			"ARGS='--name ci --seed 1 --only node-kill+takeover,rough-network,duel,wipe+replace'",
	},
	{
		name: "sets", group: long, limit: 30 * time.Minute,
		code: "own test/timed",
		command: "go test ./test/timed -tags $TAGS_SIMULATED -timeout 30m -v -run Set " +
			"-set-members 64 -set-strikes 50 -set-stride 1",
	},
	{
		name: "old-releases", group: long, limit: 40 * time.Minute,
		needs: []need{history, postgres},
		code:  "test/compat test/upgrade",
		paths: "integrations bindings " + sources,
		command: steps(findMounts, everyStep(
			compatTests+" -run '^Test(Stored|CopiesAndRoles)' -old-releases",
			upgradeTests+" -tags upgrade,releases -skip '^Test(UpgradeAndRollBack|TheLastRelease)'")),
	},
	{
		// ALERTS='-v -run Faults/scenario/clock' passes flags.
		name: "alerts", group: long, limit: 20 * time.Minute,
		needs:   []need{userMounts, program("strace", "strace")},
		code:    "test/alerts internal/node",
		builds:  "integrations/kafka/kafkacmd",
		paths:   "deploy/monitoring .ci/alerts",
		command: ".ci/alerts ${ALERTS:-}",
	},
	{
		// BAD_DISKS='-v -full' tries every case, and checks the times.
		name: "doctor", group: long, limit: 15 * time.Minute, lane: paired,
		needs: []need{root, namespaces, loop, ip, nft, program("mkfs.ext4", "e2fsprogs"),
			program("losetup", "mount"), program("fstrim", "util-linux"), program("fsfreeze", "util-linux"),
			btrfs, program("mkfs.btrfs", "btrfs-progs")},
		code: "cmd/btrlog lst test/disks",
		command: steps(
			"unshare -m go test -C cmd/btrlog -count=1 -tags btrlog_root,$TAGS_NO_CLOUDS -run '^TestRoot' .",
			"unshare -m go test -count=1 -tags disks -run '^TestDisk(Fails|With)' ./lst",
			"unshare -m go test -count=1 -tags disks -parallel 6 -timeout 1200s ./test/disks ${BAD_DISKS:-}",
		),
	},
	{
		// HOSTS=-v shows how long each program takes to recover.
		name: "hosts", group: long, limit: 15 * time.Minute, lane: paired,
		needs:   []need{root, namespaces, ip, nft, postgres},
		code:    "test/hosts btrlogtest integrations/kafka integrations/postgres",
		builds:  theCommand,
		paths:   ".ci/hosts btrlogtest/testdata",
		command: ".ci/hosts ${HOSTS:-}",
	},
	{
		name: "bindings", group: long, limit: 30 * time.Minute,
		needs:   bindingTools,
		code:    "bindings",
		builds:  "integrations/streams/streamcmd",
		paths:   "LICENSE .ci/bindings",
		command: "make test-bindings",
	},
	{
		name: "region", group: long, limit: 10 * time.Minute, lane: paired,
		needs:   regionTools,
		code:    "demo/region cmd/btrlog/internal/mirrorcmd",
		builds:  theCommand,
		command: "make demo-region",
	},
	{
		name: "packages", group: long, limit: 15 * time.Minute, lane: paired,
		needs: []need{root, apt, ip, program("systemd-nspawn", "systemd-container"),
			program("mmdebstrap", "mmdebstrap"), program("pgrep", "procps")},
		code:    "deploy/release",
		builds:  wholeCommand,
		paths:   shipped + " .ci/packages",
		command: ".ci/packages",
	},
	{
		name: "helm", group: long, limit: 15 * time.Minute, lane: paired,
		needs: []need{kubernetes, etcd, program("skopeo", "skopeo"), program("umoci", "umoci"),
			program("bwrap", "bubblewrap"), program("openssl", "openssl")},
		code:    "deploy/release",
		builds:  wholeCommand,
		paths:   shipped + " .ci/helm",
		command: ".ci/helm",
	},
	{
		name: "s3", group: long, limit: 40 * time.Minute, lane: paired,
		code:    "objstore/s3 " + onStores,
		builds:  "integrations/streams/streamcmd",
		paths:   ".ci/s3 .ci/servers",
		command: ".ci/s3",
	},
	{
		name: "gcs", group: long, limit: 20 * time.Minute, lane: paired,
		code:    "objstore/gcs " + onStores,
		builds:  "integrations/streams/streamcmd",
		paths:   ".ci/cloud .ci/servers",
		command: ".ci/cloud gcs",
	},
	{
		name: "azure", group: long, limit: 15 * time.Minute, lane: paired,
		needs:   []need{node},
		code:    "objstore/azure " + onStores,
		builds:  "integrations/streams/streamcmd",
		paths:   ".ci/cloud .ci/servers",
		command: ".ci/cloud azure",
	},
	{
		name: "fresh-seeds", group: long, limit: 20 * time.Minute, lane: paired,
		code:    ". compress/zstd cmd/btrlog/internal/world " + elsewhere,
		builds:  wholeCommand,
		command: freshSeeds,
	},
	{
		name: "browser", group: long, limit: 15 * time.Minute, lane: paired,
		needs:   []need{node, chromium},
		code:    "internal/ops/dashboard",
		builds:  theCommand,
		paths:   ".ci/browser",
		command: ".ci/browser/run --test --test-concurrency=1 --test-reporter=spec test.js faults.js",
	},
	{
		// It builds a release twice, and compares. RELEASE_TEST=-cold uses no cache for one.
		name: "release", group: long, limit: 25 * time.Minute, lane: paired,
		code:   "deploy/release",
		builds: wholeCommand,
		paths:  shipped + " bindings/Makefile",
		command: test + "deploy/release . -vet=off -count=1 -timeout 30m " +
			"-skip '^Test(Packages|Chart|Pods|Volumes)' ${RELEASE_TEST:-}",
	},
	{
		name: "bench", group: long, limit: 30 * time.Minute, lane: paired,
		code: "lab/bench lab/bench/peerlogs",
		command: steps(
			test+"lab/bench ./... -vet=off -timeout 240s",
			test+"lab/bench/peerlogs ./... -vet=off -timeout 120s",
		),
	},
	{
		// This stage and the next test only the tools themselves.
		name: "torture", group: long, limit: 15 * time.Minute, lane: paired,
		code:    "lab/drills/torture",
		command: test + "lab/drills ./torture/... -vet=off -count=1",
	},
	{
		name: "powercut", group: long, limit: 10 * time.Minute, lane: paired,
		code:    "lab/drills/powercut",
		command: test + "lab/drills ./powercut/... -vet=off -timeout 120s",
	},
}

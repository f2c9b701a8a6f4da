package main

import (
	"slices"
	"strings"
	"time"
)

// stage is one check of the project.
type stage struct {
	name string
	// group says who runs it: quick, short, long, nightly or final.
	group string
	needs []need

	// The next fields declare the stage's inputs, and inputs.go derives the rest from them. A stage
	// with neither code nor paths has the whole checkout as its input.

	// code has the directories whose Go packages the stage tests, separated by spaces. Each ends
	// where another module begins, and a "!" in front leaves one out again.
	code string
	// builds has the further packages that the Makefile or a script compiles for it.
	builds string
	// paths has the other files and directories that it reads, such as its script. "*.go" stands
	// for all names with that ending, and a "!" in front leaves files out again.
	paths string
	// clonesHead means that it tests the last commit, and not the working tree.
	clonesHead bool

	// limit ends a stage that hangs. It leaves room for empty caches.
	limit   time.Duration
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
)

var groups = []string{quick, short, long, nightly, final}

// lowest precedes a command in the background, so that it takes only CPU time that is left over.
const lowest = ".ci/idle "

// product is the code of the modules that the stages "tests" and "scenarios" cover.
const product = ". cmd/btrlog compress/zstd"

// elsewhere leaves out the packages of those modules whose tests only other stages run.
const elsewhere = "!internal/ci !internal/lint !internal/sim !test/alerts !test/disks !test/hosts !test/upgrade"

// scenarios has the packages of those modules that "make test" leaves to the short tier.
const scenarios = "cmd/btrlog integrations/mirror test/acktrace test/gate test/heal test/scale test/security " +
	"test/store test/timed"

// withServers is the code of the modules whose main tests need outside programs. The short tier
// only vets them, and runs their other tests.
const withServers = "objstore/s3 objstore/gcs objstore/azure integrations/kafka integrations/postgres " +
	"integrations/streams bindings"

// onStores has the tests that run the programs on the server of each backend.
const onStores = "cmd/btrlog integrations/kafka/test integrations/mount integrations/postgres"

const theCommand = "cmd/btrlog"

// sources are the paths of a stage that reads the Go code of all modules, but none of their tests.
const sources = "*.go *go.mod *go.sum *go.work !*_test.go"

// shipped has the files that go into a release beside the programs, and the pages that its tests
// follow.
const shipped = "deploy docs LICENSE .gitignore"

const kafkaFiles = "docs/KAFKA.md docs/TRANSACTIONS.md .ci/kafka .ci/jars"

var kafkaTools = []need{namespaces, ip, maven, python, program("kcat", "kcat"),
	program("javac", "default-jdk-headless"), node}

var bindingTools = []need{ip, maven, python, sqlite, rocksDB, program("g++", "g++"), program("cmake", "cmake"),
	program("pkg-config", "pkg-config"), program("musl-gcc", "musl-tools"), program("sqlite3", "sqlite3"),
	program("db_bench", "rocksdb-tools"), node, userMounts}

var linterTools = []need{maven, python, sqlite, rocksDB, program("g++", "g++"),
	program("clang-tidy", "clang-tidy")}

var regionTools = []need{root, namespaces, fuse, tun, ip, postgres, python, sqlite, program("sqlite3", "sqlite3")}

// stages returns all checks. Each lane runs its stages in this order.
func (t *tree) stages() []stage {
	return slices.Concat(declared, t.raceStages(), beforeRelease, t.fuzzStages())
}

// declared is the table of both tiers' stages that are not derived from the modules.
var declared = []stage{
	{
		name: "tests", group: quick, limit: 20 * time.Minute,
		code:    ". compress/zstd " + elsewhere + " !" + strings.ReplaceAll(scenarios, " ", " !"),
		builds:  theCommand,
		command: "make check-quick",
	},

	{
		name: "scenarios", group: short, limit: 45 * time.Minute,
		code:    scenarios,
		command: "make check-scenarios",
	},
	{
		name: "fmt", group: short, limit: 2 * time.Minute, lane: paired,
		paths:   "*.go",
		command: "make check-fmt",
	},
	{
		name: "lint", group: short, limit: 5 * time.Minute, lane: paired,
		code:    "internal/lint",
		paths:   ".",
		command: "make check-lint",
	},
	{
		// These tests read the whole checkout. Within "tests", they would make any change repeat
		// it.
		name: "tree", group: short, limit: 15 * time.Minute, lane: paired,
		code:    "internal/ci internal/mutate internal/testkit/recipe",
		paths:   ".",
		command: "make check-tree",
	},
	{
		name: "sim", group: short, limit: 30 * time.Minute, lane: background,
		code:    "internal/sim internal/protocol internal/archive",
		builds:  theCommand,
		paths:   sources + " *mutants_test.go",
		command: lowest + "make check-sim",
	},
	{
		name: "sequential", group: short, limit: 30 * time.Minute, lane: background,
		code:    "lst",
		command: lowest + "make check-sequential",
	},
	{
		name: "vet", group: short, limit: 20 * time.Minute, lane: background,
		code:    product + " " + withServers,
		command: lowest + "make check-vet",
	},
	{
		name: "new-code", group: short, limit: 30 * time.Minute, lane: background,
		needs:   []need{history},
		paths:   "*.go *.h *go.mod *go.sum *go.work .ci/lint-new",
		command: lowest + "make check-new-code",
	},
	{
		name: "linters", group: short, limit: 30 * time.Minute, lane: background,
		needs:   linterTools,
		builds:  "bindings/internal/exports",
		paths:   "bindings *.py *.java *.rs *.toml .ci/linters !*_test.go",
		command: lowest + "make check-linters",
	},
	{
		name: "scripts", group: short, limit: 10 * time.Minute, lane: background,
		needs:   []need{history, node, program("shellcheck", "shellcheck")},
		paths:   ".",
		command: lowest + "make check-scripts",
	},
	{
		name: "workflows", group: short, limit: 20 * time.Minute, lane: background,
		paths:   ".github .ci/again",
		command: lowest + "make check-workflows",
	},

	{
		name: "demo", group: short, limit: 10 * time.Minute,
		code:    "demo",
		builds:  theCommand,
		command: "make demo",
	},
	{
		name: "demo-pg", group: short, limit: 15 * time.Minute,
		needs:   []need{postgres},
		code:    "integrations/postgres cmd/btrlog/internal/pgcmd",
		command: "make demo-pg DEMO_PG='-rounds 2'",
	},
	{
		name: "upgrade", group: short, limit: 15 * time.Minute,
		needs:   []need{history},
		code:    "test/upgrade",
		command: "make test-upgrade",
	},
	{
		name: "compat", group: short, limit: 30 * time.Minute,
		needs:   []need{history, postgres},
		code:    "test/compat",
		paths:   "integrations bindings .ci/compat " + sources,
		command: ".ci/compat",
	},
	{
		name: "bench", group: short, limit: 30 * time.Minute, lane: paired,
		code:    "bench bench/peerlogs",
		command: "make check-bench",
	},
	{
		name: "units", group: short, limit: 20 * time.Minute, lane: paired,
		code:    withServers,
		command: "make check-units",
	},
	{
		name: "prometheus", group: short, limit: 10 * time.Minute, lane: paired,
		code:    "integrations/prometheus",
		command: "make check-prometheus",
	},
	{
		name: "raft", group: short, limit: 15 * time.Minute, lane: paired,
		code:    "integrations/raft integrations/raft/migrate",
		command: "make check-raft",
	},
	{
		name: "pebble", group: short, limit: 15 * time.Minute, lane: paired,
		code:    "integrations/pebble",
		command: "make check-pebble",
	},
	{
		name: "mount-records", group: short, limit: 10 * time.Minute, lane: paired,
		code:    "integrations/mount",
		command: "make check-mount",
	},
	{
		name: "volumes", group: short, limit: 15 * time.Minute, lane: paired,
		needs:   []need{root, fuse, namespaces},
		code:    "integrations/csi cmd/btrlog/internal/csicmd",
		command: "make test-volumes",
	},
	{
		name: "release", group: short, limit: 25 * time.Minute, lane: paired,
		code:    "deploy/release",
		builds:  theCommand,
		paths:   shipped + " bindings/Makefile",
		command: "make check-release",
	},
	{
		// Only the tests of the tool itself. "make powercut" needs qemu.
		name: "torture", group: short, limit: 15 * time.Minute, lane: paired,
		code:    "test/drills/torture test/drills/region",
		command: "make check-torture",
	},
	{
		name: "powercut", group: short, limit: 10 * time.Minute, lane: paired,
		code:    "test/drills/powercut",
		command: "make check-powercut",
	},

	{
		// The script lowers the priority of its compilers, but not that of its nodes.
		name: "install", group: long, limit: 30 * time.Minute, lane: background,
		builds:     theCommand,
		paths:      sources + " README.md .ci/install",
		clonesHead: true,
		command:    "make test-install",
	},
	{
		name: "tags", group: long, limit: 5 * time.Minute, lane: background,
		paths:      sources + " *.mod .ci/try-tags",
		clonesHead: true,
		command:    lowest + ".ci/try-tags",
	},
	{
		// A new report can fail this stage without any change to the code.
		name: "vulns", group: long, limit: 30 * time.Minute, lane: background,
		paths:   sources + " internal/lint/vulnerabilities",
		command: lowest + "make check-vulnerabilities",
	},

	{
		name: "race", group: long, limit: 50 * time.Minute,
		code:    ". " + elsewhere,
		command: "make --keep-going check-race check-secure check-portable",
	},
	{
		// Two faults need an idle machine: node-kill limits pauses to 50 ms, and the moves that a
		// storm starts must end within seconds.
		name: "torture-run", group: long, limit: 15 * time.Minute,
		needs:  []need{root, namespaces, tun, ip, nft},
		code:   "test/drills/torture cmd/btrlog/internal/nodecmd",
		builds: theCommand,
		command: "make torture DURATION=1m " +
			"ARGS='--name ci --seed 1 --only node-kill+takeover,rough-network,duel,wipe+replace'",
	},
	{
		name: "alerts", group: long, limit: 20 * time.Minute,
		needs:   []need{userMounts, program("strace", "strace")},
		code:    "test/alerts internal/node",
		paths:   "deploy/monitoring .ci/alerts",
		command: ".ci/alerts",
	},
	{
		name: "postgres", group: long, limit: 40 * time.Minute,
		needs:   []need{postgres},
		code:    "integrations/postgres cmd/btrlog/internal/pgcmd",
		paths:   ".ci/patroni",
		command: "make test-pg",
	},
	{
		// Debian's PostgreSQL may be too old for incremental backups.
		name: "postgres-chains", group: long, limit: 15 * time.Minute,
		needs:   []need{micromamba},
		code:    "integrations/postgres",
		paths:   ".ci/postgres-versions",
		command: "make test-pg-chains CHAINS=",
	},
	{
		name: "patroni", group: long, limit: 15 * time.Minute, lane: paired,
		needs:   []need{sudo, postgres},
		code:    "integrations/postgres cmd/btrlog/internal/pgcmd",
		paths:   ".ci/patroni",
		command: "make demo-pg-failover FAILOVER=-all",
	},
	{
		name: "mount", group: long, limit: 30 * time.Minute,
		needs:   []need{root, fuse, postgres, fusermount, python},
		code:    "integrations/mount cmd/btrlog/internal/mountcmd",
		paths:   "docs/DATABASES.md .ci/mount",
		command: ".ci/mount",
	},
	{
		name: "doctor", group: long, limit: 15 * time.Minute, lane: paired,
		needs: []need{root, namespaces, loop, ip, nft, program("mkfs.ext4", "e2fsprogs"),
			program("losetup", "mount"), program("fstrim", "util-linux"), program("fsfreeze", "util-linux"),
			btrfs, program("mkfs.btrfs", "btrfs-progs")},
		code:    "cmd/btrlog lst test/disks",
		command: "make test-doctor test-disks",
	},
	{
		name: "hosts", group: long, limit: 15 * time.Minute, lane: paired,
		needs:   []need{root, namespaces, ip, nft, postgres},
		code:    "test/hosts integrations/kafka integrations/postgres",
		builds:  theCommand,
		paths:   ".ci/hosts",
		command: "make test-hosts",
	},
	{
		name: "drill", group: long, limit: 20 * time.Minute, lane: paired,
		needs: []need{sudo, fuse, postgres, fusermount, ip, etcd, program("etcdctl", "etcd-client"),
			program("mariadbd", "mariadb-server"), program("redis-server", "redis-server")},
		code:    "integrations/mount test/databases",
		builds:  theCommand,
		paths:   "docs/DATABASES.md .ci/databases",
		command: ".ci/databases",
	},
	{
		name: "streams", group: long, limit: 20 * time.Minute,
		code:    "integrations/streams cmd/btrlog/internal/streamcmd",
		paths:   "docs/STREAMS.md .ci/streams",
		command: "make test-streams",
	},
	{
		name: "bindings", group: long, limit: 30 * time.Minute,
		needs:   bindingTools,
		code:    "bindings",
		paths:   "LICENSE .ci/bindings",
		command: "make test-bindings",
	},
	{
		name: "kafka", group: long, limit: 20 * time.Minute,
		needs:   kafkaTools,
		code:    "integrations/kafka cmd/btrlog/internal/kafkacmd",
		paths:   kafkaFiles,
		command: "make test-kafka",
	},
	{
		// It follows "postgres", "bindings" and "kafka", which compile nearly all that it needs.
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
		builds:  theCommand,
		paths:   shipped + " .ci/packages",
		command: "make test-packages",
	},
	{
		name: "helm", group: long, limit: 15 * time.Minute, lane: paired,
		needs: []need{kubernetes, etcd, program("skopeo", "skopeo"), program("umoci", "umoci"),
			program("bwrap", "bubblewrap"), program("openssl", "openssl")},
		code:    "deploy/release",
		builds:  theCommand,
		paths:   shipped + " .ci/helm",
		command: "make test-helm",
	},
	{
		name: "s3", group: long, limit: 40 * time.Minute, lane: paired,
		code:    "objstore/s3 " + onStores,
		paths:   ".ci/s3 .ci/servers",
		command: "make test-s3",
	},
	{
		name: "gcs", group: long, limit: 20 * time.Minute, lane: paired,
		code:    "objstore/gcs " + onStores,
		paths:   ".ci/cloud .ci/servers",
		command: "make test-gcs",
	},
	{
		name: "azure", group: long, limit: 15 * time.Minute, lane: paired,
		needs:   []need{node},
		code:    "objstore/azure " + onStores,
		paths:   ".ci/cloud .ci/servers",
		command: "make test-azure",
	},
	{
		name: "fresh-seeds", group: long, limit: 20 * time.Minute, lane: paired,
		code:    ". compress/zstd cmd/btrlog/internal/world " + elsewhere,
		command: "make test-fresh-seeds",
	},
	{
		name: "browser", group: long, limit: 15 * time.Minute, lane: paired,
		needs:   []need{node, chromium},
		code:    "internal/ops/dashboard",
		builds:  theCommand,
		paths:   ".ci/browser",
		command: "make test-dashboard",
	},
}

package main

import "time"

// stage is one check of the project.
type stage struct {
	name string
	// group says who runs it: quick, rest or nightly.
	group string
	needs []need
	// paths are git pathspecs, separated by spaces. "make check" runs the stage if a file in one of
	// them has changed. They name what the stage is about, and not all that it compiles.
	paths string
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

const (
	quick   = "quick"   // make test
	rest    = "rest"    // .ci/run, after make test
	nightly = "nightly" // only the hosted workflow of that name
)

// lowest precedes a command in the background, so that it takes only CPU time that is left over.
const lowest = ".ci/idle "

// Several stages share these paths. Each ends with a space, so that they can be joined.
const (
	api     = ":(glob)*.go go.mod internal/client "
	core    = api + "internal lst metrics objstore "
	command = "cmd/btrlog "
	rig     = "internal/testkit "
	// simulated is the production code that the simulator runs.
	simulated = "internal/sim internal/protocol internal/shard internal/meta internal/archive internal/cluster lst "
	// stores has what every backend shares.
	stores = ":(glob)objstore/*.go objstore/objtest objstore/remote .ci/servers "
	// pages are the documents whose commands the tests run.
	pages = "README.md docs/runbooks docs/CLI.md docs/METRICS.md docs/MONITORING.md " +
		"docs/OPERATIONS.md docs/SECURITY.md "
)

var kafkaTools = []need{namespaces, ip, maven, python, program("kcat", "kcat"),
	program("javac", "default-jdk-headless"), node}

var bindingTools = []need{ip, maven, python, sqlite, rocksDB, program("g++", "g++"), program("cmake", "cmake"),
	program("pkg-config", "pkg-config"), program("clang-tidy", "clang-tidy"), program("musl-gcc", "musl-tools"),
	program("sqlite3", "sqlite3"), program("db_bench", "rocksdb-tools")}

var regionTools = []need{root, namespaces, fuse, tun, ip, postgres, sqlite, program("sqlite3", "sqlite3")}

// stages is the table of all checks. Each lane runs its stages in this order.
var stages = []stage{
	{
		name: "fmt", group: quick, limit: 2 * time.Minute,
		paths:   "*.go",
		command: "make check-fmt",
	},
	{
		name: "lint", group: quick, limit: 5 * time.Minute,
		paths:   ".",
		command: "make check-lint",
	},
	{
		name: "tests", group: quick, limit: 30 * time.Minute,
		paths:   core + command + pages + "test demo examples compress Makefile",
		command: "make check-quick",
	},

	{
		name: "sim", group: rest, limit: 30 * time.Minute, lane: background,
		paths:   simulated,
		command: lowest + "make check-sim",
	},
	{
		name: "sequential", group: rest, limit: 30 * time.Minute, lane: background,
		paths:   "lst",
		command: lowest + "make check-sequential",
	},
	{
		// The script lowers the priority of its compilers, but not that of its nodes.
		name: "install", group: rest, limit: 30 * time.Minute, lane: background,
		paths:   "*go.mod *go.sum .ci/install .ci/pin",
		command: "make test-install",
	},
	{
		name: "tags", group: rest, limit: 5 * time.Minute, lane: background,
		paths:   "*go.mod .ci/tag .ci/try-tags .ci/pin",
		command: lowest + ".ci/try-tags",
	},
	{
		name: "vet", group: rest, limit: 20 * time.Minute, lane: background,
		paths:   core + command + "test demo examples compress",
		command: lowest + "make check-vet",
	},
	{
		name: "new-code", group: rest, limit: 30 * time.Minute, lane: background,
		needs:   []need{history},
		paths:   "*.go .ci/lint-new .ci/golangci.yml",
		command: lowest + "make check-new-code",
	},
	{
		name: "workflows", group: rest, limit: 20 * time.Minute, lane: background,
		paths:   ".github",
		command: lowest + "make check-workflows",
	},
	{
		// A new report can fail this stage without any change to the code.
		name: "vulns", group: rest, limit: 30 * time.Minute, lane: background,
		paths:   "*go.mod *go.sum internal/lint/vulnerabilities",
		command: lowest + "make check-vulnerabilities",
	},

	{
		name: "race", group: rest, limit: 50 * time.Minute,
		paths:   core + command + "test demo examples compress",
		command: "make --keep-going check-race check-secure check-portable check-zstd",
	},
	{
		name: "upgrade", group: rest, limit: 15 * time.Minute,
		needs:   []need{history},
		paths:   core + command + "test/upgrade .ci/releases .ci/build-release",
		command: "make test-upgrade",
	},
	{
		name: "compat", group: rest, limit: 30 * time.Minute,
		needs:   []need{history, postgres},
		paths:   core + command + "integrations bindings test/compat .ci/compat .ci/releases .ci/build-release",
		command: ".ci/compat",
	},
	{
		name: "bench", group: rest, limit: 30 * time.Minute, lane: paired,
		paths:   api + rig + "bench",
		command: "make check-bench",
	},
	{
		name: "prometheus", group: rest, limit: 10 * time.Minute, lane: paired,
		paths:   "metrics integrations/prometheus",
		command: "make check-prometheus",
	},
	{
		name: "alerts", group: rest, limit: 20 * time.Minute,
		needs:   []need{userMounts, program("strace", "strace")},
		paths:   "internal/node internal/cluster deploy/monitoring test/alerts .ci/alerts",
		command: ".ci/alerts",
	},
	{
		name: "raft", group: rest, limit: 15 * time.Minute, lane: paired,
		paths:   api + "integrations/raft",
		command: "make check-raft",
	},
	{
		name: "pebble", group: rest, limit: 15 * time.Minute, lane: paired,
		paths:   api + "integrations/pebble",
		command: "make check-pebble",
	},
	{
		name: "postgres", group: rest, limit: 40 * time.Minute,
		needs:   []need{postgres},
		paths:   api + "integrations/postgres cmd/btrlog/internal/pgcmd docs/POSTGRESQL.md",
		command: "make test-pg",
	},
	{
		name: "patroni", group: rest, limit: 15 * time.Minute, lane: paired,
		needs:   []need{sudo, postgres},
		paths:   "integrations/postgres cmd/btrlog/internal/pgcmd .ci/patroni",
		command: "make demo-pg-failover FAILOVER=-all",
	},
	{
		name: "mount-records", group: rest, limit: 10 * time.Minute, lane: paired,
		paths:   "integrations/mount",
		command: "make check-mount",
	},
	{
		name: "mount", group: rest, limit: 30 * time.Minute,
		needs:   []need{root, fuse, postgres, fusermount, python},
		paths:   api + "integrations/mount cmd/btrlog/internal/mountcmd docs/DATABASES.md .ci/mount",
		command: ".ci/mount",
	},
	{
		name: "volumes", group: rest, limit: 15 * time.Minute, lane: paired,
		needs:   []need{root, fuse, namespaces},
		paths:   api + "integrations/csi integrations/mount cmd/btrlog/internal/csicmd",
		command: "make test-volumes",
	},
	{
		name: "doctor", group: rest, limit: 15 * time.Minute, lane: paired,
		needs: []need{root, namespaces, loop, ip, program("nft", "nftables"), program("mkfs.ext4", "e2fsprogs"),
			program("losetup", "mount"), program("fstrim", "util-linux"), program("fsfreeze", "util-linux")},
		paths:   command + "internal/ops/doctor internal/node lst test/disks",
		command: "make test-doctor test-disks",
	},
	{
		name: "drill", group: rest, limit: 20 * time.Minute, lane: paired,
		needs: []need{sudo, fuse, postgres, fusermount, ip, etcd, program("etcdctl", "etcd-client"),
			program("mariadbd", "mariadb-server"), program("redis-server", "redis-server")},
		paths:   "integrations/mount bench/internal/drill bench/dbhost docs/DATABASES.md .ci/databases",
		command: ".ci/databases",
	},
	{
		name: "streams", group: rest, limit: 20 * time.Minute,
		paths:   api + "integrations/streams cmd/btrlog/internal/streamcmd docs/STREAMS.md .ci/streams",
		command: "make test-streams",
	},
	{
		name: "bindings", group: rest, limit: 30 * time.Minute,
		needs:   bindingTools,
		paths:   api + "bindings .ci/bindings .ci/jars",
		command: "make test-bindings",
	},
	{
		name: "kafka", group: rest, limit: 20 * time.Minute,
		needs:   kafkaTools,
		paths:   api + "integrations/kafka cmd/btrlog/internal/kafkacmd docs/KAFKA.md .ci/kafka .ci/jars",
		command: "make test-kafka",
	},
	{
		// It follows "postgres", "bindings" and "kafka", which compile nearly all that it needs.
		name: "region", group: rest, limit: 10 * time.Minute, lane: paired,
		needs:   regionTools,
		paths:   "integrations/mirror cmd/btrlog/internal/mirrorcmd own demo/region",
		command: "make demo-region",
	},
	{
		name: "release", group: rest, limit: 25 * time.Minute, lane: paired,
		paths:   "deploy bindings/Makefile internal/base/release",
		command: "make check-release",
	},
	{
		name: "packages", group: rest, limit: 15 * time.Minute, lane: paired,
		needs: []need{root, apt, ip, program("systemd-nspawn", "systemd-container"),
			program("mmdebstrap", "mmdebstrap"), program("pgrep", "procps")},
		paths:   "deploy docs/install.md .ci/packages",
		command: "make test-packages",
	},
	{
		name: "helm", group: rest, limit: 15 * time.Minute, lane: paired,
		needs: []need{kubernetes, etcd, program("skopeo", "skopeo"), program("umoci", "umoci"),
			program("bwrap", "bubblewrap"), program("openssl", "openssl")},
		paths:   "deploy docs/KUBERNETES.md .ci/helm",
		command: "make test-helm",
	},
	{
		// Only the tests of the tool itself. "make torture" needs root, and "make powercut" qemu.
		name: "torture", group: rest, limit: 15 * time.Minute, lane: paired,
		paths:   rig + "torture",
		command: "make check-torture",
	},
	{
		name: "powercut", group: rest, limit: 10 * time.Minute, lane: paired,
		paths:   rig + "powercut",
		command: "make check-powercut",
	},
	{
		name: "s3", group: rest, limit: 40 * time.Minute, lane: paired,
		paths:   stores + "objstore/s3 .ci/s3",
		command: "make test-s3",
	},
	{
		name: "gcs", group: rest, limit: 20 * time.Minute, lane: paired,
		paths:   stores + "objstore/gcs .ci/cloud",
		command: "make test-gcs",
	},
	{
		name: "azure", group: rest, limit: 15 * time.Minute, lane: paired,
		needs:   []need{node},
		paths:   stores + "objstore/azure .ci/cloud",
		command: "make test-azure",
	},
	{
		name: "browser", group: rest, limit: 15 * time.Minute, lane: paired,
		needs:   []need{node, chromium},
		paths:   "internal/ops/dashboard .ci/browser",
		command: "make test-dashboard",
	},

	{
		name: "stress", group: nightly, limit: 80 * time.Minute,
		command: "make stress",
	},
	{
		name: "race-all", group: nightly, limit: 80 * time.Minute,
		needs:   kafkaTools,
		command: "DETECT_RACES=1 make --keep-going check-race-all check-command test-streams test-kafka",
	},
	{
		name: "long-sqlite", group: nightly, limit: 60 * time.Minute,
		needs:   bindingTools,
		command: "make test-sqlite",
	},
	{
		name: "long-mount", group: nightly, limit: 60 * time.Minute,
		needs:   []need{root, fuse, postgres, fusermount, python},
		command: "MOUNT='-run TestRandomOperations -operations 300000' .ci/mount",
	},
	{
		name: "long-region", group: nightly, limit: 60 * time.Minute,
		needs:   regionTools,
		command: "make test-region",
	},
	{
		name: "long-sim", group: nightly, limit: 80 * time.Minute,
		command: "make long-sim",
	},
}

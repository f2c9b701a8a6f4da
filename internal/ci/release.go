package main

import "time"

var kubeletTools = []need{root, apt, namespaces, fuse, cgroupV1, micromamba, ip, etcd, postgres,
	program("bwrap", "bubblewrap"), program("curl", "curl"), program("openssl", "openssl"),
	program("pgrep", "procps"), program("skopeo", "skopeo"), program("umoci", "umoci")}

// beforeRelease is the table of the stages that "make release-check" adds to both tiers. The final
// ones need more time or more of the machine than a hosted runner has.
var beforeRelease = []stage{
	{
		name: "stress", group: nightly, limit: 80 * time.Minute,
		code:    product + " " + elsewhere,
		paths:   ".ci/stress",
		command: "make stress",
	},
	{
		name: "race-all", group: nightly, limit: 80 * time.Minute,
		needs:   kafkaTools,
		code:    product + " integrations/streams integrations/kafka",
		paths:   kafkaFiles + " docs/STREAMS.md .ci/streams",
		command: "DETECT_RACES=1 make --keep-going check-race-all check-command test-streams test-kafka",
	},
	{
		name: "exactly-once", group: nightly, limit: 40 * time.Minute,
		needs:   kafkaTools,
		code:    "integrations/kafka",
		builds:  theCommand,
		paths:   kafkaFiles,
		command: "make test-exactly-once",
	},
	{
		name: "long-sqlite", group: nightly, limit: 60 * time.Minute,
		needs:   bindingTools,
		code:    "bindings",
		paths:   ".ci/bindings",
		command: "make test-sqlite",
	},
	{
		name: "long-mount", group: nightly, limit: 60 * time.Minute,
		needs:   []need{root, fuse, postgres, fusermount, python},
		code:    "integrations/mount",
		paths:   ".ci/mount",
		command: `MOUNT='-run "RandomOperations|OneFileExercise|PowerCuts" -operations 300000' .ci/mount`,
	},
	{
		name: "long-region", group: nightly, limit: 60 * time.Minute,
		needs:   regionTools,
		code:    "test/drills/region",
		builds:  theCommand,
		paths:   "bindings test/drills/region",
		command: "make test-region",
	},
	{
		name: "plain-install", group: nightly, limit: 60 * time.Minute,
		builds:     theCommand,
		paths:      sources + " README.md .ci/install",
		clonesHead: true,
		command:    "PLAIN=1 make test-install",
	},
	{
		name: "long-sim", group: nightly, limit: 80 * time.Minute,
		code:    "internal/sim",
		builds:  theCommand,
		command: "make long-sim",
	},

	{
		name: "long-torture", group: final, limit: 30 * time.Minute,
		needs:   []need{root, namespaces, tun, ip, nft},
		code:    "test/drills/torture",
		builds:  theCommand,
		command: "make torture DURATION=10m",
	},
	{
		name: "secure-torture", group: final, limit: 30 * time.Minute,
		needs:   []need{root, namespaces, tun, ip, nft},
		code:    "test/drills/torture",
		builds:  theCommand,
		command: "make torture DURATION=10m SECURE=1",
	},
	{
		name: "power-cuts", group: final, limit: 60 * time.Minute,
		needs:   []need{apt, program("qemu-system-x86_64", "qemu-system-x86"), program("mkfs.ext4", "e2fsprogs")},
		code:    "test/drills/powercut",
		builds:  theCommand,
		paths:   ".ci/powercut",
		command: "make powercut",
	},
	{
		name: "pods", group: final, limit: 90 * time.Minute,
		needs:   kubeletTools,
		code:    "deploy/release",
		builds:  theCommand,
		paths:   shipped + " .ci/pods .ci/sidecars .ci/servers",
		command: "make test-pods",
	},
	{
		name: "postgres-17", group: final, limit: 60 * time.Minute,
		needs:   []need{micromamba},
		code:    "integrations/postgres",
		builds:  theCommand,
		paths:   ".ci/postgres-versions .ci/patroni",
		command: "PG_DIR=${PG_DIR:-/var/tmp/btrlog-pg} make test-pg-versions PG_VERSIONS=17",
	},
	{
		name: "postgres-18", group: final, limit: 60 * time.Minute,
		needs:   []need{micromamba},
		code:    "integrations/postgres",
		builds:  theCommand,
		paths:   ".ci/postgres-versions .ci/patroni",
		command: "PG_DIR=${PG_DIR:-/var/tmp/btrlog-pg} make test-pg-versions PG_VERSIONS=18",
	},
	{
		name: "long-chains", group: final, limit: 60 * time.Minute,
		needs:   []need{micromamba},
		code:    "integrations/postgres",
		builds:  theCommand,
		paths:   ".ci/postgres-versions",
		command: "make test-pg-chains",
	},
	{
		name: "refusals", group: final, limit: 40 * time.Minute,
		needs:   []need{root, fuse, fusermount, postgres},
		code:    "test/store integrations/kafka integrations/mount integrations/postgres",
		builds:  theCommand,
		command: "make test-refusals",
	},
	{
		name: "gate", group: final, limit: 60 * time.Minute,
		needs:   []need{postgres},
		code:    "test/gate cmd/btrlog integrations/postgres",
		command: "make test-gate",
	},

	{
		name: "models", group: final, limit: 90 * time.Minute, lane: paired,
		needs:   []need{tlc},
		paths:   "test/spec",
		command: "make check-models",
	},
	{
		name: "long-lst", group: final, limit: 90 * time.Minute, lane: paired,
		code:    "lst",
		command: "make long-model test-hot-backups",
	},
	{
		name: "sweeps", group: final, limit: 180 * time.Minute, lane: paired,
		code:    "cmd/btrlog/internal/world",
		builds:  theCommand,
		command: "make test-sweeps",
	},
	{
		name: "long-world", group: final, limit: 30 * time.Minute, lane: paired,
		code:    "cmd/btrlog/internal/world",
		builds:  theCommand,
		command: "make world WORLD='-from 5000 -for 10m'",
	},
	{
		name: "windows", group: final, limit: 30 * time.Minute, lane: paired,
		needs:   []need{wine},
		code:    "lst",
		paths:   ".ci/windows",
		command: "make test-windows",
	},
}

package main

import "time"

var kubeletTools = []need{root, apt, namespaces, fuse, cgroupV1, micromamba, ip, etcd, postgres,
	program("bwrap", "bubblewrap"), program("curl", "curl"), program("openssl", "openssl"),
	program("pgrep", "procps"), program("skopeo", "skopeo"), program("umoci", "umoci")}

const countsOfKills = " | grep -e kills -e '^--- ' -e '^ok' -e FAIL"

// beforeRelease is the table of the stages that "make release-check" adds to both tiers. The final
// ones need more time or more of the machine than a hosted runner has.
var beforeRelease = []stage{
	{
		name: "stress", group: nightly, limit: 80 * time.Minute,
		code:   product + " " + elsewhere,
		builds: wholeCommand,
		paths:  ".ci/stress",
		command: ".ci/stress ${ROUNDS:-3} test cmd/btrlog -skip " + longTests + " " +
			importPaths("cmd/btrlog test/faults test/client lst internal/node test/e2e test/store test/heal "+
				"test/timed test/scale test/security examples/kv own"),
	},
	{
		// It leaves out the packages that start no goroutines, in which the detector would find
		// nothing and take ten times as long.
		name: "race-all", group: nightly, limit: 80 * time.Minute,
		code:   product,
		builds: wholeCommand,
		command: everyStep(
			detector+raceFlags+"-skip "+longTests+" ./lst "+allBut(ownStages+" demo/pgwal internal/shard/archiver "+
				"internal/ops/cost internal/protocol internal/shard internal/network/wire"),
			detector+raceFlags+"-run '^TestSeeds$' ./lab/sim",
			detector+"-C cmd/btrlog"+raceFlags+"-tags $TAGS_ONLY_S3 ./... "+importPaths("internal/cli/..."),
		),
	},
	{
		// 240 kills, 100 past states, replicas of a bank, and 1,000 open databases.
		name: "long-sqlite", group: nightly, limit: 60 * time.Minute,
		needs: bindingTools,
		code:  "bindings",
		paths: ".ci/bindings",
		command: ".ci/bindings go test -C bindings -vet=off -count=1 -parallel 3 -timeout 60m -v ./test " +
			"-run 'MatchesALedger|AThousand|EachPastState|ShowABank|WhileItsWriterTrims|OutlastMishaps' " +
			"-mishaps 20 -sql-rounds 20 -sql-points 50 -bank-hosts 12 -databases 1000 ${BINDINGS:-}",
	},
	{
		name: "long-region", group: nightly, limit: 60 * time.Minute,
		needs:   regionTools,
		code:    "lab/drills/region",
		builds:  wholeCommand,
		paths:   "bindings lab/drills/region",
		command: "lab/drills/region/run",
	},
	{
		name: "plain-install", group: nightly, limit: 60 * time.Minute,
		builds:     theCommand,
		paths:      sources + " README.md .ci/install",
		clonesHead: true,
		command:    "PLAIN=1 .ci/install",
	},
	{
		name: "long-sim", group: nightly, limit: 80 * time.Minute,
		code:    "lab/sim",
		builds:  theCommand,
		command: steps(buildSim, "bin/btrlog-sim sim run --seeds 5000 --from ${FROM:-1}"),
	},

	{
		name: "long-torture", group: final, limit: 30 * time.Minute,
		needs:   []need{root, namespaces, tun, ip, nft},
		code:    "lab/drills/torture",
		builds:  theCommand,
		command: "make torture DURATION=10m",
	},
	{
		name: "secure-torture", group: final, limit: 30 * time.Minute,
		needs:   []need{root, namespaces, tun, ip, nft},
		code:    "lab/drills/torture",
		builds:  theCommand,
		command: "make torture DURATION=10m SECURE=1",
	},
	{
		name: "power-cuts", group: final, limit: 60 * time.Minute,
		needs:   []need{apt, program("qemu-system-x86_64", "qemu-system-x86"), program("mkfs.ext4", "e2fsprogs")},
		code:    "lab/drills/powercut",
		builds:  theCommand,
		paths:   ".ci/powercut",
		command: ".ci/powercut",
	},
	{
		name: "pods", group: final, limit: 90 * time.Minute,
		needs:   kubeletTools,
		code:    "deploy/release",
		builds:  wholeCommand,
		paths:   shipped + " .ci/pods .ci/sidecars .ci/servers",
		command: ".ci/pods",
	},
	{
		// Each program that writes objects meets each refusal of a bucket.
		name: "refusals", group: final, limit: 40 * time.Minute,
		needs:  []need{root, fuse, fusermount, postgres},
		code:   "test/store integrations/kafka integrations/mount integrations/postgres",
		builds: wholeCommand,
		command: steps(append([]string{"go test -count=1 -parallel 5 -v ./test/store -refuse-for 30s"},
			forEach("kafka/test mount postgres",
				"go test -C integrations/{} -count=1 -parallel 5 -v -run TestRefusalsOf . -refuse-for 30s")...)...),
	},
	{
		// It disturbs each call that destroys data, and kills each such command, at every request.
		name: "gate", group: final, limit: 60 * time.Minute,
		needs:  []need{postgres},
		code:   "test/gate cmd/btrlog integrations/postgres",
		builds: wholeCommand,
		command: steps(
			"go test -vet=off -count=1 ./test/gate",
			"go test -C cmd/btrlog -vet=off -tags $TAGS_ONLY_S3 -count=1 -parallel 4 -timeout 30m -v "+
				"-run '^TestAKilled' . -every-moment"+countsOfKills,
			"go test -C integrations/postgres -vet=off -count=1 -timeout 30m -v "+
				"-run '^TestAKilledPrune' . -first-kill 1 -kill-every 1"+countsOfKills,
		),
	},

	{
		// TLC is in no package registry, so neither tier runs the formal models.
		name: "models", group: final, limit: 90 * time.Minute, lane: paired,
		needs:   []need{tlc},
		paths:   "test/spec",
		command: steps(roleModels, "test/spec/check.sh quick", "test/spec/check.sh mutants"),
	},
	{
		name: "long-lst", group: final, limit: 90 * time.Minute, lane: paired,
		code: "lst",
		command: steps(
			"go test -count=1 -timeout 0 ./lst -run '^TestModel(OfRetention)?$' -lst.seeds 5000",
			"go test -vet=off -count=1 -timeout 30m -v ./lst -run '^TestHotBackupsBesideAWriter$' -lst.backups 1000",
		),
	},
	{
		name: "sweeps", group: final, limit: 180 * time.Minute, lane: paired,
		code:    "cmd/btrlog/internal/world",
		builds:  wholeCommand,
		paths:   ".ci/world",
		command: "make test-sweeps",
	},
	{
		name: "long-world", group: final, limit: 30 * time.Minute, lane: paired,
		code:    "cmd/btrlog/internal/world",
		builds:  wholeCommand,
		paths:   ".ci/world",
		command: "make world WORLD='-from 5000 -for 10m'",
	},
	{
		name: "windows", group: final, limit: 30 * time.Minute, lane: paired,
		needs:   []need{wine},
		code:    "lst",
		paths:   ".ci/windows",
		command: ".ci/windows",
	},
}

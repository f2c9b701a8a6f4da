package main

import "strings"

// area is some files that guard data, with the tests that should notice a change there.
type area struct {
	name string
	// files are patterns, with spaces between them.
	files string
	// tests are run in their order: the nearest ones, and at last the world.
	tests []goTest
}

// goTest is one call of "go test".
type goTest struct {
	dir  string // a module's
	args []string
}

func in(dir, args string) goTest { return goTest{dir: dir, args: strings.Fields(args)} }

// world runs the saved scripts, and the seeds and sweeps that have some features.
func world(features string) goTest {
	return in("cmd/btrlog", "-tags btrlog_portable,btrlog_synctest ./internal/world "+
		"-run ^Test(Seeds|Scripts|Sweeps)$ -shrink=false -with "+features)
}

var areas = []*area{{
	name: "gate",
	files: "internal/meta/gate.go internal/takeover/delete.go internal/takeover/discard.go " +
		"internal/client/read/trim.go",
	tests: []goTest{
		in(".", "./internal/takeover"),
		in(".", "./internal/meta ./test/client ./test/timed -run Delet|Discard|Trim|Hold|Mark|Role"),
		in(".", "./test/gate"),
		world("trims,deletions,guards,copies"),
	},
}, {
	name:  "takeover",
	files: "internal/takeover/*.go",
	tests: []goTest{
		in(".", "./internal/takeover ./lab/sim -run Race|Audit|Rescue|Discard"),
		in(".", "./test/client ./test/faults ./test/heal"),
	},
}, {
	name: "collection",
	files: "internal/archive/collect/*.go internal/archive/folders/*.go internal/archive/expire.go " +
		"internal/archive/garbage.go internal/archive/pack_merge.go internal/archive/pack_redundancy.go",
	tests: []goTest{
		in(".", "./internal/archive/..."),
		in(".", "./test/gate -run Sweep|Fork|Object"),
		world("trims,deletions,slow-store"),
	},
}, {
	name:  "witness",
	files: "internal/node/witness/*.go internal/node/rollback.go",
	tests: []goTest{
		in(".", "./internal/node/witness"),
		in(".", "./internal/node ./test/timed -run Snapshot|RolledBack|Rollback|SilentPeer|Contest|Heartbeat"),
		world("rollbacks"),
	},
}, {
	name: "mirror",
	files: "integrations/mirror/cancel.go integrations/mirror/coverage.go integrations/mirror/move.go " +
		"integrations/mirror/needs.go integrations/mirror/objects.go integrations/mirror/pro*.go " +
		"integrations/mirror/rejoin*.go integrations/mirror/switch.go integrations/mirror/worker.go",
	tests: []goTest{in(".", "./integrations/mirror"), world("switches,lost-regions")},
}, {
	name:  "own",
	files: "own/*.go",
	tests: []goTest{in(".", "./own/... ./examples/kv"), world("own")},
}, {
	name: "checkpoints",
	files: "integrations/mount/checkpoint.go integrations/mount/collect.go integrations/mount/fork.go " +
		"integrations/mount/index.go integrations/mount/trim.go",
	tests: []goTest{
		in("integrations/mount", "./internal/timed"),
		in("integrations/mount", ". -parallel 6 -run Checkpoint|Fork|Collect|Trim|Past|Bounded "+
			"-skip Largest|Memory|Allocate"),
		world("mounts"),
	},
}, {
	name: "transactions",
	files: "integrations/kafka/internal/coordinator/*.go integrations/kafka/internal/partition/aborts.go " +
		"integrations/kafka/internal/partition/transactions.go",
	tests: []goTest{
		in("integrations/kafka", "./internal/partition ./internal/coordinator"),
		in("integrations/kafka", "./test -parallel 6 -run AbortsHold|TheCoordinator|ATransactionIs|Recovery|AMarker"),
		world("transactions"),
	},
}}

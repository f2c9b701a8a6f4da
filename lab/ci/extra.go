package main

import "time"

// onRequest is the table of the stages that run only when a person names them. Their limits leave
// room for the flags that such a person may pass.
var onRequest = []stage{
	{
		// WORLD='-from 5000' gives other seeds, here and in the next stage.
		name: "world-regions", group: extra, limit: 6 * time.Hour,
		code:   "cmd/btrlog/internal/world",
		builds: theCommand,
		command: everyStep(append([]string{".ci/world -run '^TestSweeps$' -sweeps 0 -with switches,lost-regions"},
			forEach("switches,mirror-claims lost-regions,mirror-claims switches,lost-regions lost-regions,mounts "+
				"switches,mounts switches,kafka lost-regions,kafka memory,blackouts,switches "+
				"memory,blackouts,lost-regions restores,lost-regions rebuilds,mirror-claims mirror-claims",
				worldSeeds("{}", "5m"))...)...),
	},
	{
		name: "world-transactions", group: extra, limit: 6 * time.Hour,
		code:   "cmd/btrlog/internal/world",
		builds: theCommand,
		command: everyStep(forEach(
			"consumers,outages,cuts blackouts,faulty-store restores lost-regions switches restores,lost-regions",
			worldSeeds("transactions,{}", "10m"))...),
	},
	{
		// The stages of these programs run the same tests, or a sample. This one prints each
		// program with each disaster, and restores 1,000 logs.
		name: "owners", group: extra, limit: time.Hour,
		needs: append([]need{root, fuse, fusermount, postgres}, bindingTools...),
		code: "examples/kv test/e2e integrations/kafka integrations/mount integrations/pebble " +
			"integrations/streams integrations/postgres bindings",
		builds: theCommand,
		command: steps("make build", "export BTRLOG_TEST_RUNBOOKS=$PWD/bin/btrlog", ": >.cache/owners.log",
			everyStep(append(
				forEach("examples/kv integrations/kafka/test integrations/mount integrations/pebble "+
					"integrations/streams/test", "go test -C {} ."+everyDisaster+verdicts),
				"go test -C integrations/postgres . -disasters 0"+everyDisaster+verdicts,
				".ci/bindings go test -C bindings ./test -disasters 0"+everyDisaster+verdicts,
				".ci/bindings go test -C bindings -count=1 -v -tags releases -run WhatReleasesWrote ./test",
				"go test -count=1 -v ./test/e2e -run RestoreOfManyLogs -restore-logs 1000")...)),
	},
	{
		// The stage "models" includes it.
		name: "role-models", group: extra, limit: time.Hour,
		needs:   []need{tlc},
		paths:   "test/spec",
		command: roleModels,
	},
}

const everyDisaster = " -count=1 -parallel 6 -v -run 'EveryDisaster$'"

// verdicts shortens the output of a test to its verdicts, and keeps all of it in a file.
const verdicts = " 2>&1 | tee -a .cache/owners.log | { grep -e '--- ' -e FAIL || true; }"

func worldSeeds(features, length string) string {
	return ".ci/world -v -run '^TestSeeds$' -with " + features + " -for " + length + " ${WORLD:-}"
}

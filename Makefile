# Building needs Go, git and make, and downloads only the modules listed in go.sum. "make test" also needs a C compiler,
# for the race detector. internal/ci/stages.go says which targets CI runs, and what else they need.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory --no-builtin-rules

FUZZTIME ?= 10m
SEEDS ?= 200
DURATION ?= 10m
FROM ?= 1
SECURE ?=

# Go keeps its caches under HOME. If HOME is not writable, use .cache instead.
ifneq ($(shell mkdir -p "$$HOME" 2>/dev/null && test -w "$$HOME" && echo ok),ok)
export HOME := $(CURDIR)/.cache/home
endif

# In a checkout that git refuses to read (another owner, no history) the binary carries no revision.
ifneq ($(shell git rev-parse HEAD >/dev/null 2>&1 && echo ok),ok)
export GOFLAGS := $(GOFLAGS) -buildvcs=false
endif

# With cgo off, all stages except the race detector's share one set of compiled packages.
export CGO_ENABLED := 0

# Compiling and linking take about half of the checks' time, so .ci/goflags leaves out what they do not need. Only
# "make build", the benchmarks and the release build the program as users get it.
ifeq ($(filter build bench bench-%,$(MAKECMDGOALS)),)
export GOFLAGS := $(shell GOFLAGS='$(GOFLAGS)' .ci/goflags)
endif

# PG_BIN is the directory that contains PostgreSQL's initdb.
PG_BIN ?= $(BTRLOG_PG_BIN)
export BTRLOG_PG_BIN := $(abspath $(PG_BIN))

# "make help" prints the text behind "##" for the targets in FIRST. "make help-all" prints it for all targets.
FIRST := build demo test check check-all check-lint world stress bench torture fuzz soak release clean help-all
DESCRIBE := sed -nE 's/^([a-z0-9-]+):.*\#\# (.*)/\1\t\2/p' Makefile | expand -t 24
.PHONY: help help-all
help:
	@for target in $(FIRST); do $(DESCRIBE) | grep "^$$target "; done
help-all: ## List all targets; ".ci/checks list" lists the stages of CI
	@$(DESCRIBE) | sort

include internal/testkit/build/tags.env

.PHONY: build
build: ## Build bin/btrlog, one static binary
	@mkdir -p bin
	@echo 'compiling; with empty caches it takes minutes'
	go build -C cmd/btrlog -tags $(TAGS_FULL) -o ../../bin/btrlog .

# The short tier runs its Go tests with this command, which gives a failed test a second run. It takes a directory, then
# packages, and then flags.
TEST := .ci/checks test

.PHONY: test check check-all release-check
test: ## Test the log, the storage engine and the command; a few minutes
	@.ci/checks quick

BASE ?=
check: ## Run the stages whose inputs have changed since they passed; BASE=COMMIT takes only those changed since then
	@.ci/checks changed $(BASE)

check-all: ## Run both tiers of CI without second runs, and go on where the last run ended; up to two hours
	@SECOND_RUN=0 .ci/checks complete quick short long

release-check: ## The same, and then the long forms, real faults, formal models and fuzzers; many hours
	@SECOND_RUN=0 .ci/checks complete quick short long nightly final

# The command's workspace has the main module too, so one "go test" can keep all cores busy with the packages of both.
# Most cluster tests wait more than they compute, so several run at a time. The slowest packages start first.
MODULE := github.com/btrlog/btrlog
IN_PARALLEL := -vet=off -tags $(TAGS_ONLY_S3) -p 6 -parallel 4 -timeout 60m
SLOWEST := $(addprefix $(MODULE)/,cmd/btrlog test/faults test/client lst internal/node test/e2e test/store test/heal \
	test/timed test/scale test/security examples/kv own)
# "make test" leaves these packages out, with those of the command's module. Most compile the clouds' libraries, or the
# whole product once more for a simulated clock or a planted fault.
SCENARIOS := test/store integrations/mirror test/heal test/timed test/scale test/security test/gate test/acktrace
QUICK = $(addprefix $(MODULE)/,lst test/e2e test/faults test/client internal/node examples/kv compress/zstd) \
	$(shell go list ./... | grep -v $(patsubst %,-e '/%$$',$(SCENARIOS) $(ELSEWHERE) $(READ_THE_TREE)))
.PHONY: check-quick check-scenarios
check-quick:
	@echo 'compiling; with empty caches it takes a minute'
	@$(TEST) cmd/btrlog $(QUICK) $(IN_PARALLEL) -skip '$(LONG_TESTS)'
check-scenarios: ## Run the world, the tests of each command, and those of healing, credentials and the mirror
	@$(TEST) cmd/btrlog ./internal/world . $(addprefix $(MODULE)/,$(SCENARIOS)) ./... $(IN_PARALLEL)

READ_THE_TREE := internal/ci internal/mutate internal/testkit/recipe internal/lint/vulnerabilities
.PHONY: check-tree
check-tree:
	@$(TEST) . $(addprefix ./,$(READ_THE_TREE)) -vet=off

# These tests take their seed from internal/testkit/testseed. BTRLOG_SEED=7 repeats a run.
SEEDED := Codec|RaceOfOpeners|RandomMessages|KilledAtStoreRequests|TakeoversUnderNodeFailures
.PHONY: test-fresh-seeds
test-fresh-seeds: ## Run the randomized tests of the short tier with a new seed
	@export SECOND_RUN=0 BTRLOG_SEED=$${BTRLOG_SEED:-$$(date +%s)}; \
	echo "BTRLOG_SEED=$$BTRLOG_SEED"; \
	$(TEST) cmd/btrlog $(MODULE)/internal/archive -vet=off; \
	$(TEST) cmd/btrlog $(MODULE)/{compress/zstd,internal/meta,internal/network/wire,test/e2e,test/faults} -vet=off \
		-timeout 30m -run '^Test($(SEEDED))$$'; \
	$(IN_WORLD) -run '^TestSweeps$$' -sweeps 100 -from $$BTRLOG_SEED

# STRESS='-run TestTakeover ./test/client' selects other tests. With BASE, it only passes flags.
STRESS ?=
ROUNDS ?= 3
.PHONY: stress
stress: ## Repeat the cluster tests beside busy loops, to find flaky ones; BASE=COMMIT takes the new and changed tests
ifeq ($(BASE),)
	@.ci/stress $(ROUNDS) test cmd/btrlog -skip '$(LONG_TESTS)' $(patsubst ./%,$(MODULE)/%,$(or $(STRESS),$(SLOWEST)))
else
	@.ci/stress $(ROUNDS) test-changed $(BASE) $(STRESS)
endif

.PHONY: check-fmt
check-fmt:
	@gofmt=$$(go env GOROOT)/bin/gofmt; [ -x "$$gofmt" ] || gofmt=gofmt; \
	bad=$$(find . \( -path ./.cache -o -path ./.git -o -path ./bin \) -prune -o -name '*.go' -print0 | xargs -0 "$$gofmt" -l); \
	if [ -n "$$bad" ]; then echo "not formatted, run gofmt -w on:"; echo "$$bad"; exit 1; fi

# The command is a separate module, so that embedding the client pulls in no CLI library or cloud SDK. The client and
# the storage engine also support macOS and Windows, so vet compiles them and their tests for those systems.
# The other modules are checked by stages of their own.
VETTED := cmd/btrlog compress/zstd objstore/s3 objstore/gcs objstore/azure integrations/postgres integrations/kafka \
	integrations/kafka/test/testdata/clients integrations/streams
.PHONY: check-vet
check-vet:
	@go vet ./...
	@for system in darwin/arm64 darwin/amd64 windows/amd64; do \
		GOOS=$${system%/*} GOARCH=$${system#*/} go vet . ./internal/client/... ./test/client ./internal/network/ring ./lst ./lst/vfs; \
	done
	@for module in $(VETTED); do go vet -C $$module -tags $(TAGS_FULL) ./... || exit; done

.PHONY: check-linters check-scripts
check-linters: ## Lint and type-check the code in Python, Rust, C, C++ and Java; installs the tools
	@.ci/linters
check-scripts: ## Lint the shell scripts and the JavaScript that release 0.2.0 did not have; installs the tools
	@.ci/lint-scripts

# The lint reads the whole tree and runs go list, so its result must not come from the test cache.
.PHONY: check-lint
check-lint: ## Check the project's own rules: imports, widths, names in the docs; seconds
	@$(TEST) . ./internal/lint -count=1 -timeout 240s

# The race detector never runs the tests of these packages. They start no goroutines, so it would find nothing in them
# and take ten times as long.
SEQUENTIAL := demo/pgwal internal/shard/archiver internal/ops/cost internal/protocol internal/shard internal/network/wire
# These packages have stages of their own.
ELSEWHERE := internal/lint internal/sim internal/sim/explore
# These long tests of the storage engine start no goroutines either. Only check-sequential runs them.
SEQUENTIAL_TESTS := AgeRetentionAndClockJumps BackupBehindATear BackupHoldsTheView BudgetCountsFilesOfOtherSizes \
	CarryIsIndependentOfMessages CrashAtEveryOperation CrashAtEveryStepOfClose \
	CrashAtEveryWriteOfABackup CrashWhileMakingReady FullDiskOfSmallSegmentsFreesItself \
	KVsReadOneMoment LargeRootCompletes ReadOnlyChangesNothing RestartFlatInStreams \
	SegmentsGrowWithTheStore SlotsModel ZerosInPayloads RetainAgeKeepsADay LostBatchDoesNotLookLikePadding \
	MovedFramesWithLargeBlocks ReaderOutlastsDrops ReaderOutlastsNewFiles
LONG_TESTS := ^Test($(shell tr ' ' '|' <<<'$(SEQUENTIAL_TESTS)'))$$
# By default, the detector sleeps for a second at each exit and remaps its shadow memory for every large allocation.
check-race check-race-all check-command check-portable: export GORACE := atexit_sleep_ms=0 \
	clear_shadow_mmap_threshold=67108864
RACE := CGO_ENABLED=1 go test -race -vet=off -p 3 -parallel 4 -timeout 1800s

# The short form has the packages in which the threads of clients and nodes meet. Of the storage engine, it has the
# tests in the files that start goroutines.
THREADED := ./test/client ./test/faults ./internal/node ./test/heal ./test/timed ./own ./internal/client/... \
	./internal/network/ring ./internal/network/transport
THREADED_LST = $(shell grep -lE '^\s*go |\.Go\b' lst/*_test.go | xargs grep -ohE '^func Test\w+' | cut -c 6- | paste -sd '|' -)
THREADED_MIRROR := SwitchesUnderLoadLoseNothing|APromotionAndTheWayBack|AStandbyTakesOver
.PHONY: check-race check-race-all
check-race: ## Test the client, the node, the mirror and the storage engine under the race detector
	@$(RACE) $(THREADED)
	@$(RACE) -run '^Test($(THREADED_MIRROR))$$' ./integrations/mirror
	@$(RACE) -skip '$(LONG_TESTS)' -run '^($(THREADED_LST))$$' ./lst
check-race-all: ## Test the whole main module under the race detector; about an hour
	@$(RACE) -skip '$(LONG_TESTS)' ./lst $$(go list ./... | grep -v $(patsubst %,-e '/%$$',$(SEQUENTIAL) $(ELSEWHERE)))
	@$(RACE) -run '^TestSeeds$$' ./internal/sim

.PHONY: check-command
check-command: ## Test the command under the race detector
	@cd cmd/btrlog && $(RACE) -tags $(TAGS_ONLY_S3) ./...

.PHONY: check-sequential
check-sequential: ## Run the long tests of the storage engine
	@$(TEST) . ./lst -vet=off -timeout 60m -run '$(LONG_TESTS)'

# Outside Linux the client uses a portable socket (internal/network/ring). The build tag selects it on Linux too. This target
# runs some of the client's tests; "go test -tags btrlog_portable ./test/..." runs them all.
PORTABLE := AppendSyncRead|TakeoverFences|SyncReceives|LargeRecords|PathThat|LogsShare|CloseEnds|ClientCloseWakes
.PHONY: check-portable
check-portable:
	@CGO_ENABLED=1 go test -race -vet=off -tags btrlog_portable -timeout 240s ./internal/network/ring
	@go test -vet=off -tags btrlog_portable -timeout 240s -run '^Test($(PORTABLE))' ./test/client ./test/faults

# This target repeats some of the client's tests with authentication; "go test ./test/client -secure" repeats a package.
.PHONY: check-secure
check-secure:
	@go test -vet=off -parallel 4 -timeout 600s -run '^Test($(PORTABLE)|SteadyStateAllocates|Replace|CloseLeaves)' \
		./test/client ./test/faults -secure

# The simulator has a program of its own, because its stage runs beside others that build bin/btrlog.
.PHONY: build-sim
build-sim:
	@mkdir -p bin
	@go build -C cmd/btrlog -tags $(TAGS_SMALL) -o ../../bin/btrlog-sim .

# Code that breaks a rule on purpose exists only under the build tag btrlog_mutants. Never deploy this program.
.PHONY: build-mutants
build-mutants: ## bin/btrlog-mutants, a test build that can break rules: for btrlog sim mutants
	@mkdir -p bin
	go build -C cmd/btrlog -tags btrlog_mutants,$(TAGS_SMALL) -o ../../bin/btrlog-mutants .

# Seeds and explorations run on the production build. The tests of internal/sim/explore cover the default world of
# "sim explore", so the command gets a tiny one here. A test that needs the tag belongs in a file mutants_test.go and
# has "Mutant" in its name. Only those tests run with the tag.
.PHONY: check-sim
check-sim: build-sim build-mutants ## Run the simulator, the explorer and the mutants; SEEDS=10000 FROM=1 runs more
	@$(TEST) . ./internal/sim ./internal/sim/explore -vet=off -p 2 -timeout 60m
	@bin/btrlog-sim sim run --seeds $(SEEDS) --from $(FROM)
	@bin/btrlog-sim sim explore --nodes 2
	@mkdir -p .cache && bin/btrlog-mutants sim mutants | tee .cache/mutants.txt
	@BTRLOG_MUTANTS_REPORT="$(CURDIR)/.cache/mutants.txt" \
		$(TEST) . $(dir $(wildcard ./internal/*/mutants_test.go ./internal/*/*/mutants_test.go)) \
		-vet=off -p 2 -timeout 60m -tags btrlog_mutants -run Mutant

# TLC is in no package registry, so neither tier runs the formal models. test/spec/README.md says how to set TLC.
.PHONY: check-models check-roles
check-models: check-roles ## Check all TLA+ models and their mutants; needs TLC
	@test/spec/check.sh quick
	@test/spec/check.sh mutants
check-roles: ## Check the TLA+ models of the mirror and its commands, with a mutant for each modelled rule; needs TLC
	@test/spec/check.sh roles/quick
	@test/spec/check.sh roles/mutants $$(seq -f MR%g 15) MR20 MR20overrule Classify
	@test/spec/check.sh proof/quick
	@test/spec/check.sh proof/mutants

.PHONY: demo
demo: ## Start three nodes, kill a writer, take over its log and verify every byte; SECURE=1 adds credentials
	@mkdir -p bin
	@echo 'compiling without the backends for clouds, which the demo does not use; with empty caches it takes a minute'
	@go build -C cmd/btrlog -tags $(TAGS_SMALL) -o ../../bin/btrlog-small .
	@go build -o bin/demo ./demo
	bin/demo -bin bin/btrlog-small $(if $(filter-out 0,$(SECURE)),-secure)

.PHONY: demo-region
demo-region: ## Mirror a log into a second cluster, switch to it, lose it, promote the copy and rejoin
	@mkdir -p bin
	@echo 'compiling without the backends for clouds, which the demo does not use; with empty caches it takes a minute'
	@go build -C cmd/btrlog -tags $(TAGS_SMALL) -o ../../bin/btrlog-small .
	@go build -o bin/demo-region ./demo/region
	@bin/demo-region -bin bin/btrlog-small

.PHONY: test-gate
test-gate: ## Disturb each call that destroys data, and kill each such command, at every request; needs PostgreSQL
	go test -vet=off -count=1 ./test/gate
	go test -C cmd/btrlog -vet=off -tags $(TAGS_ONLY_S3) -count=1 -parallel 4 -timeout 30m -v -run '^TestAKilled' . \
		-every-moment | grep -e kills -e '^--- ' -e '^ok' -e FAIL
	go test -C integrations/postgres -vet=off -count=1 -timeout 30m -v -run '^TestAKilledPrune' . \
		-first-kill 1 -kill-every 1 | grep -e kills -e '^--- ' -e '^ok' -e FAIL

.PHONY: test-hot-backups
test-hot-backups: ## Copy the files of a running lst 1,000 times, and check each copy; a few minutes
	go test -vet=off -count=1 -timeout 30m -v ./lst -run '^TestHotBackupsBesideAWriter$$' -lst.backups 1000

# These are the long forms of the seeded tests in CI. Each takes 20 to 50 minutes of one core.
.PHONY: test-long long-model long-sim long-fuzz
test-long: long-model long-sim long-fuzz ## 5,000 seeds of the models and the simulator, and fuzzing of stored formats; 90 minutes
long-model:
	go test -count=1 -timeout 0 ./lst -run '^TestModel(OfRetention)?$$' -lst.seeds 5000
long-sim: build-sim
	bin/btrlog-sim sim run --seeds 5000 --from $(FROM)
long-fuzz:
	@$(MAKE) fuzz FUZZTIME=5m FUZZ='^./(internal/archive|lst|integrations/[a-z]*)/'

# FUZZ is a regular expression that selects the files of the fuzz targets.
FUZZ ?= .
.PHONY: fuzz
fuzz: ## Run each fuzz target for FUZZTIME, by default ten minutes
	@.ci/checks fuzz $(FUZZTIME) '$(FUZZ)'

# docs/WORLD.md explains the world and the flags for WORLD. Its tests are also part of "make check-scenarios".
WORLD ?=
SCRIPT ?=
IN_WORLD := go test -C cmd/btrlog -vet=off -count=1 -timeout 0 -tags btrlog_portable,btrlog_synctest,btrlog_mutants \
	./internal/world
.PHONY: world test-sweeps test-world-regions
world: ## Run generated scripts against the whole product; WORLD='-from 5000 -for 10m', or SCRIPT=file
	@$(IN_WORLD) $(if $(SCRIPT),-v -run '^TestScripts$$' -script '$(abspath $(SCRIPT))',$(if $(WORLD),-run '^TestSeeds$$')) \
		$(WORLD)
test-sweeps: ## Kill and disturb each command of the world at each of its requests
	@$(IN_WORLD) -run '^TestSweeps$$' -sweeps 0 $(WORLD)

# docs/TESTING.md explains the mutants and the flags for MUTATE. They belong to no tier.
MUTATE ?=
.PHONY: mutate
mutate: ## Measure the tests by small changes to the code that guards data; MUTATE='-seed 7 -count 40'
	@go run ./internal/mutate $(MUTATE)

# Each of these runs for five minutes. WORLD='-from 5000' gives other seeds.
REGION_FEATURES := switches,mirror-claims lost-regions,mirror-claims switches,lost-regions lost-regions,mounts \
	switches,mounts switches,kafka lost-regions,kafka memory,blackouts,switches memory,blackouts,lost-regions \
	restores,lost-regions rebuilds,mirror-claims mirror-claims
test-world-regions: ## Run an hour of scripts with several regions, and the sweeps of switch, promote and rejoin
	@failed=; \
	$(IN_WORLD) -run '^TestSweeps$$' -sweeps 0 -with switches,lost-regions || failed=' sweeps'; \
	for with in $(REGION_FEATURES); do \
		$(IN_WORLD) -v -run '^TestSeeds$$' -with $$with -for 5m $(WORLD) || failed+=" $$with"; \
	done; \
	[ -z "$$failed" ] || { echo "these failed:$$failed" >&2; exit 1; }

.PHONY: test-world-transactions
TRANSACTION_FEATURES := consumers,outages,cuts blackouts,faulty-store restores lost-regions switches restores,lost-regions
test-world-transactions: ## Run an hour of scripts with Kafka's transactions, also with restores and two regions
	@failed=; \
	for with in $(TRANSACTION_FEATURES); do \
		$(IN_WORLD) -v -run '^TestSeeds$$' -with transactions,$$with -for 10m $(WORLD) || failed+=" $$with"; \
	done; \
	[ -z "$$failed" ] || { echo "these failed:$$failed" >&2; exit 1; }

# internal/ci/soak.go has the jobs.
.PHONY: soak
soak: ## Run fresh seeds and the fuzzers at idle priority until stopped; keeps what fails in .cache/soak
	@.ci/idle $(MAKE) build-sim
	@.ci/idle .ci/checks soak

# bench/run has the list of benchmarks. ARGS='-quick -only curve' passes flags to one.
WHAT ?=
ARGS ?=
.PHONY: bench
bench: ## List the benchmarks; WHAT=name runs one, and ARGS='...' passes flags
	@bench/run $(WHAT) $(ARGS)

# "make bench-NAME" is "make bench WHAT=NAME". It also takes its flags from a variable of its own, such as CROWD.
bench-%:
	@bench/run $* $(ARGS) $($(or $(flags-of-$*),$(shell tr a-z A-Z <<<$*)))
flags-of-release := AGAINST
flags-of-peer-targets := PEERS
flags-of-pg := BENCH_PG
flags-of-mount := BENCH_MOUNT

.PHONY: test-dashboard screenshots
test-dashboard: ## Test the dashboard in Chromium, with an accessibility checker; needs Node.js
	@.ci/browser/run --test-reporter=spec test.js
screenshots: ## Photograph the dashboard of nine nodes under load; writes docs/figures
	@.ci/browser/run screenshots.js

.PHONY: profile
profile: ## Renew cmd/btrlog/default.pgo, the CPU profile that guides the compiler; needs root; 2 minutes
	go run -C bench . profile

# VULNDB is auto, live (vuln.go.dev), pinned (a Go module with the same reports) or a URL. auto takes the live database
# if it answers. MODULES='objstore/s3' limits the scan.
VULNDB ?= auto
MODULES ?=
.PHONY: check-vulnerabilities
check-vulnerabilities: ## Scan the shipped modules with govulncheck; VULNDB=pinned needs only a module proxy
	@GOGC=400 GOMEMLIMIT=4GiB go run ./internal/lint/vulnerabilities -db '$(VULNDB)' -tags $(TAGS_FULL) $(MODULES)

.PHONY: check-workflows
check-workflows: ## Check the hosted workflows with actionlint
	@GOWORK=off GOBIN='$(CURDIR)/.cache' .ci/again go install github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
	@.cache/actionlint .github/workflows/*.yml

# These modules have further tests in the long tier, with their servers.
.PHONY: check-units
check-units: ## Run those tests of the backends, the integrations and the bindings that need no outside program
	@for backend in s3 gcs azure; do \
		$(TEST) objstore/$$backend . -vet=off -tags $(TAGS_FULL) -timeout 300s || exit; \
	done
	@$(TEST) integrations/kafka . ./internal/... -vet=off
	@$(TEST) integrations/postgres ./internal/login -vet=off
	@$(TEST) integrations/streams ./files -vet=off
	@$(TEST) bindings ./internal/guest -vet=off

# The Prometheus adapter is a separate module.
.PHONY: check-prometheus
check-prometheus: ## Test the Prometheus adapter
	@go vet -C integrations/prometheus ./...
	@$(TEST) integrations/prometheus ./...

# The store for hashicorp/raft is a separate module. It is tested with an older and the newest release of raft.
# The migration from raft-boltdb is a further module.
.PHONY: check-raft
check-raft: ## Test the store for hashicorp/raft
	@go vet -C integrations/raft ./...
	@$(TEST) integrations/raft ./... -timeout 240s
	@cd integrations/raft && go test -run '^$$' -bench . -benchtime 20x -timeout 120s .
	@go vet -C integrations/raft -modfile newest.mod -tags newest .
	@$(TEST) integrations/raft . -modfile newest.mod -tags newest -timeout 120s \
		-run 'TestCluster|TestConflictingEnd|TestRestoreCommittedLogs'
	@go vet -C integrations/raft/migrate ./...
	@$(TEST) integrations/raft/migrate ./... -timeout 120s

# The WAL for Pebble is a separate module. PEBBLE='-seeds 100' passes flags.
PEBBLE ?=
.PHONY: check-pebble test-pebble-upstream
check-pebble: ## Test the WAL for Pebble
	@go vet -C integrations/pebble ./...
	@$(TEST) integrations/pebble . -vet=off -timeout 0 $(PEBBLE)
test-pebble-upstream: build ## Run the crash tests of Pebble itself with the WAL in a log; a few minutes
	@integrations/pebble/testdata/upstream/run

# The drill needs root, FUSE, and the servers that ".ci/databases install" installs. DRILL='-only etcd -seed 7' passes
# flags. AS_ROOT=sudo builds without root.
DRILL ?=
AS_ROOT ?=
.PHONY: drill-databases
drill-databases: build ## Destroy the hosts of nine databases 20 times each; needs root
	@go build -o .cache/drill-databases ./test/databases
	$(AS_ROOT) .cache/drill-databases -btrlog bin/btrlog $(DRILL)

# The drill needs root, FUSE, PostgreSQL and SQLite, which ".ci/checks prepare region" installs. REGION='-seed 7' passes
# flags.
REGION ?=
.PHONY: test-region
test-region: ## Switch and lose regions under the load of all programs, with kills; needs root; 8 minutes
	@test/drills/region/run $(REGION)

# The PostgreSQL integration is a separate module. The test of pgtest runs first, so that a missing server causes one
# message. Go's test cache cannot see changes to the server or the command.
.PHONY: test-pg
test-pg: ## Test btrlog pg on real PostgreSQL servers; PG_BIN=DIR selects the version
	@cd integrations/postgres && go test -vet=off -count=1 ./internal/pgtest && go vet ./... && \
		go test -vet=off -count=1 -p 1 -parallel 4 -timeout 1500s $$(go list ./... | grep -v /pgtest)
	@$(MAKE) demo-pg DEMO_PG='-rounds 2'
	@$(MAKE) demo-pg-failover FAILOVER='-rounds 6'
	@echo 'the control run must lose commits:'
	@{ BTRLOG_BIN=bin/btrlog-pg bin/demo-pg -control || true; } | grep '^demo-pg: failed .* lost=[1-9]'

# PG_DIR=/var/tmp/btrlog-pg installs the servers there instead of in .cache.
PG_VERSIONS ?= 17 18
.PHONY: test-pg-versions
test-pg-versions: ## Run test-pg on PostgreSQL 17 and 18, which micromamba installs from conda-forge
	@.ci/postgres-versions $(PG_VERSIONS)

# CHAINS= runs the short form, as the stage postgres-chains does.
CHAINS ?= -v -chain-seed 1 -chain-seeds 12 -chain-backups 10
.PHONY: test-pg-chains pg-chains
test-pg-chains: ## Compare restores of incremental backups with their originals on PostgreSQL 17 and 18; 10 minutes
	@PG_DIR=$${PG_DIR:-/var/tmp/btrlog-pg} TARGET=pg-chains .ci/postgres-versions $(PG_VERSIONS)
pg-chains:
	@go test -C integrations/postgres -vet=off -count=1 -parallel 3 -timeout 1500s -run 'Chain|Incremental' . $(CHAINS)

# DEMO_PG='-rounds 100 -seed 7' passes flags.
DEMO_PG ?=
.PHONY: demo-pg
demo-pg: ## Destroy a PostgreSQL server under load, restore it and find every commit
	@mkdir -p bin
	@echo 'compiling; with empty caches it takes a minute'
	@go build -C cmd/btrlog -tags $(TAGS_NO_CLOUDS) -o ../../bin/btrlog-pg .
	@go build -C integrations/postgres -o ../../bin/demo-pg ./cmd/demo
	@BTRLOG_BIN=bin/btrlog-pg bin/demo-pg $(DEMO_PG)

# FAILOVER='-rounds 50 -seed 7' passes flags. Without -rounds, .ci/patroni installs Patroni and etcd if need be.
FAILOVER ?=
.PHONY: demo-pg-failover
demo-pg-failover: ## Kill the primary of a Patroni cluster while its replica lags, and find every commit
	@mkdir -p bin
	@go build -C cmd/btrlog -tags $(TAGS_NO_CLOUDS) -o ../../bin/btrlog-pg .
	@go build -C integrations/postgres -o ../../bin/demo-pg-failover ./cmd/failover
	@tools=$$($(if $(filter -rounds%,$(FAILOVER)),true,.ci/patroni)) && \
		BTRLOG_BIN=bin/btrlog-pg bin/demo-pg-failover $$tools $(FAILOVER)

# The file system is a separate module. The tests of its records need neither root nor FUSE.
.PHONY: check-mount
check-mount:
	@go vet -C integrations/mount ./...
	@$(TEST) integrations/mount . -vet=off -run 'Golden|Replay|NewerFormats|RewrittenPage'
	@$(TEST) integrations/mount ./internal/timed -vet=off

# MOUNT='-run TestRandomOperations -operations 1000000 -seed 7' passes flags. Most of the tests wait more than they
# compute, so several run at a time.
MOUNT ?=
.PHONY: test-mount
test-mount: ## Test btrlog mount; needs root and FUSE, and .ci/mount installs the rest
	@cd integrations/mount && go vet ./... && go test -vet=off -count=1 -parallel 6 -timeout 0 . $(MOUNT)

# VOLUMES='-v -rounds 200 -volumes 50' is the full form. The daemons outlive their plugin, so a namespace ends them.
VOLUMES ?=
.PHONY: test-volumes
test-volumes: ## Test the storage class for Kubernetes over its sockets; needs root and FUSE
	@go vet -C integrations/csi ./...
	@$(TEST) integrations/csi . -vet=off -count=1 -timeout 30m \
		-exec 'unshare --mount-proc --pid --fork --kill-child' $(VOLUMES)

# The short forms of these tests run with the other tests of their modules. The cases wait more than they compute.
REFUSALS ?= -refuse-for 30s
.PHONY: test-refusals
test-refusals: ## Run each program that writes objects against each refusal; needs root, FUSE and PostgreSQL; 15 minutes
	@go test -count=1 -parallel 5 -v ./test/store $(REFUSALS)
	@for dir in kafka/test mount postgres; do \
		go test -C integrations/$$dir -count=1 -parallel 5 -v -run TestRefusalsOf . $(REFUSALS) || exit; \
	done

# The stages of these programs run the same tests, or a sample. This target prints each program with each disaster.
MATRIX := -count=1 -parallel 6 -v -run 'EveryDisaster$$'
.PHONY: test-owners
test-owners: export BTRLOG_TEST_RUNBOOKS := $(CURDIR)/bin/btrlog
test-owners: build ## Run the programs that own a log against each disaster, and restore 1,000 logs; 8 minutes
	@mkdir -p .cache && { \
		for dir in examples/kv integrations/kafka/test integrations/mount integrations/pebble integrations/streams/test; do \
			go test -C $$dir $(MATRIX) . || failed=1; \
		done; \
		go test -C integrations/postgres $(MATRIX) . -disasters 0 || failed=1; \
		.ci/bindings go test -C bindings $(MATRIX) ./test -disasters 0 || failed=1; \
	} >.cache/owners.log 2>&1; \
	grep -e '--- ' .cache/owners.log; \
	[ -z "$${failed:-}" ] || { echo "some checks failed; see .cache/owners.log" >&2; exit 1; }
	@.ci/bindings go test -C bindings -count=1 -v -tags releases -run WhatReleasesWrote ./test
	@go test -count=1 -v ./test/e2e -run RestoreOfManyLogs -restore-logs 1000

# STREAMS='-seeds 200 -duration 5m -kills 100' is the full form. DETECT_RACES=1 adds the race detector.
STREAMS ?=
.PHONY: test-streams
test-streams: ## Test groups, exports, filters and proofs; installs DuckDB and Rust for WebAssembly
	@.ci/streams $(STREAMS)

# KAFKA='-v -duration 10m -scale 10' is the full form. DETECT_RACES=1 repeats some tests under the race detector.
KAFKA ?=
.PHONY: test-kafka
test-kafka: ## Test the Kafka gateway; needs root, and installs Kafka and its clients
	@.ci/kafka test $(KAFKA)

.PHONY: test-exactly-once
test-exactly-once: ## Kill gateways under Kafka Streams, Flink, Connect and 30 consumers; needs root; 10 minutes
	@.ci/kafka frameworks $(KAFKA)

.PHONY: test-terraform
test-terraform: ## Test the gateway with OpenTofu; needs root, and tofu or micromamba
	@.ci/kafka terraform $(KAFKA)

# BINDINGS='-v -run SQLite -rounds 20' passes flags. See bindings/README.md.
BINDINGS ?=
.PHONY: test-bindings test-sqlite
test-bindings: ## Test libbtrlog, its five languages and three engines; installs what it needs
	@.ci/bindings go test -C bindings -vet=off -count=1 -parallel 3 -timeout 30m ./test $(BINDINGS)
test-sqlite: ## SQLite at full length: 240 kills, 100 past states, replicas of a bank, 1,000 open databases; minutes
	@.ci/bindings go test -C bindings -vet=off -count=1 -parallel 3 -timeout 60m -v ./test \
		-run 'MatchesALedger|AThousand|EachPastState|ShowABank|WhileItsWriterTrims|OutlastMishaps' \
		-mishaps 20 -sql-rounds 20 -sql-points 50 -bank-hosts 12 -databases 1000 $(BINDINGS)

.PHONY: test-doctor
test-doctor: ## Test btrlog doctor on bad disks and networks; needs root, ip and nft
	@[ "$$(id -u)" = 0 ] || { echo "make test-doctor needs root: it mounts file systems and makes namespaces"; exit 1; }
	@cd cmd/btrlog && unshare -m go test -count=1 -tags btrlog_root,$(TAGS_NO_CLOUDS) -run '^TestRoot' .

# HOSTS=-v shows how long each program takes to recover.
HOSTS ?=
.PHONY: test-hosts
test-hosts: ## Silence each kind of connection, and kill a node while it stops; needs root, nft and PostgreSQL
	@.ci/hosts $(HOSTS)

# BAD_DISKS='-v -full' is the full form, which takes five minutes on an idle machine.
BAD_DISKS ?=
.PHONY: test-disks
test-disks: ## Test the storage engine and nodes on disks that fail, hang, fill up or vanish; needs root
	@[ "$$(id -u)" = 0 ] || { echo "make test-disks needs root: it mounts file systems"; exit 1; }
	@unshare -m go test -count=1 -tags disks -run '^TestDisk(Fails|With)' ./lst
	@unshare -m go test -count=1 -tags disks -parallel 6 -timeout 1200s ./test/disks $(BAD_DISKS)

.PHONY: check-bench
check-bench: ## Vet and test the benchmark program
	@go vet -C bench ./...
	@$(TEST) bench ./... -vet=off -timeout 240s
	@go vet -C bench/peerlogs ./...
	@$(TEST) bench/peerlogs ./... -vet=off -timeout 120s

# The torture test is a separate module, which keeps its checker out of users' module graphs. It needs root, Linux,
# nft and ip. Pass flags with ARGS='--seed 7 --json'.
.PHONY: torture
torture: ## Run real processes under seeded faults for DURATION; needs root; SECURE=1 adds credentials
	@[ "$$(uname -s)" = Linux ] || { echo "make torture needs Linux: network namespaces, TAP devices, nft"; exit 1; }
	@[ "$$(id -u)" = 0 ] || { echo "make torture needs root: it makes network namespaces and mounts tmpfs"; exit 1; }
	@for tool in ip nft; do command -v $$tool >/dev/null || { echo "make torture needs $$tool: install iproute2 and nftables"; exit 1; }; done
	@$(MAKE) build
	@mkdir -p .cache && cd test/drills/torture && go build -o ../../../.cache/torture-program .
	.cache/torture-program --duration $(DURATION) $(if $(filter-out 0,$(SECURE)),--secure) $(ARGS)

.PHONY: check-torture
check-torture:
	@go vet -C test/drills/torture ./...
	@$(TEST) test/drills/torture ./... -count=1
	@go vet -C test/drills/region ./...

# Needs a checkout with the commits that .ci/releases names.
.PHONY: test-upgrade
test-upgrade: build ## Build the previous release, upgrade from it under load, and roll back
	@BTRLOG_BIN="$(CURDIR)/bin/btrlog" $(TEST) . ./test/upgrade -tags upgrade -count=1 -timeout 800s -v

# The comparison is a separate module. COMPAT='-v -run Stored/9683b9b' passes flags.
COMPAT ?=
.PHONY: test-compat check-new-code
test-compat: ## Compare API and commands with the last release, and open the data of all; needs PostgreSQL
	@$(TEST) test/compat . -count=1 -parallel 4 -timeout 1500s $(COMPAT)
check-new-code: ## Run golangci-lint on the files that release 0.2.0 did not have
	@.ci/lint-new

VERSION ?=
.PHONY: tag
tag: ## Tag every module of a release; VERSION=v0.4.0
	@.ci/tag '$(VERSION)'

.PHONY: pin test-install
pin: ## Commit the module versions that go install builds; the last step before a push
	@.ci/pin
test-install: ## go install and go get from a git URL, with an empty module cache; PLAIN=1 has Go's default flags
	@.ci/install

# The test mounts a small file system for each node, in a namespace that ends with it. Its scenarios mostly wait, so all
# of them run at once. ALERTS='-v -run Faults/scenario/clock' passes flags.
ALERTS ?=
.PHONY: test-alerts
test-alerts: ## Raise every alert by a real fault; .ci/alerts gets Prometheus and strace first
	@type prometheus promtool strace prlimit unshare >/dev/null || { echo "make test-alerts: .ci/alerts installs what is missing"; exit 1; }
	@go test -tags alerts -count=1 -parallel 32 -timeout 1100s -exec 'unshare --map-root-user --mount' ./test/alerts $(ALERTS)

# The release tools are a separate module. RELEASE='-arch amd64 -tags nogcs' passes flags; see docs/CONTRIBUTING.md.
RELEASE ?=
RELEASE_TEST ?=
.PHONY: release check-release test-packages test-helm test-pods
release: ## Build packages, image, Helm chart, bills of materials and checksums in dist
	@go build -C deploy/release -o ../../.cache/release .
	@.cache/release $(RELEASE)
check-release: ## Build a release twice, and compare
	@go vet -C deploy/release .
	@$(TEST) deploy/release . -vet=off -count=1 -timeout 30m -skip '^Test(Packages|Chart|Pods|Volumes)' $(RELEASE_TEST)
test-packages: ## Install, upgrade and remove the packages in booted Debian systems; needs root
	@.ci/packages
test-helm: ## Install and upgrade the Helm chart on a real Kubernetes control plane
	@.ci/helm
test-pods: ## Run the Helm chart's pods and PostgreSQL on a volume under real kubelets; needs root
	@.ci/pods $(PODS)

.PHONY: test-windows
test-windows: ## Test the Windows build of the storage engine under Wine; a few minutes
	@.ci/windows

# The S3 backend is a separate module. Its test servers are installed under .cache.
.PHONY: test-s3
test-s3: ## Test the S3 backend against third-party servers
	@.ci/s3

# The backends for Google Cloud Storage and Azure Blob are separate modules too. The Azure test needs Node.js.
.PHONY: test-cloud test-gcs test-azure
test-cloud: test-gcs test-azure ## Test the backends for Google Cloud Storage (test-gcs) and Azure Blob (test-azure)
test-gcs:
	@.ci/cloud gcs
test-azure:
	@.ci/cloud azure

# A separate module, not part of make test. It needs qemu and downloads a kernel into .cache.
.PHONY: powercut
powercut: ## Cut the power of nodes in a virtual machine and verify the acknowledged records
	@.ci/powercut $(POWERCUT)

.PHONY: check-powercut
check-powercut:
	@go vet -C test/drills/powercut ./...
	@$(TEST) test/drills/powercut ./... -timeout 120s

.PHONY: clean
clean: ## Remove bin, dist and .cache
	@chmod -R u+w .cache 2>/dev/null || true
	rm -rf bin dist .cache btrlog-dev

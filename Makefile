# Building needs Go, git and make, and downloads only the modules listed in go.sum. "make test" also needs a C compiler,
# for the race detector. This file has the commands that people type. All other checks are stages, which
# ".ci/checks list" shows and ".ci/checks run NAME" runs.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory --no-builtin-rules

# .ci/checks gives the stages the same environment as these lines give the targets.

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
ifeq ($(filter build bench,$(MAKECMDGOALS)),)
export GOFLAGS := $(shell GOFLAGS='$(GOFLAGS)' .ci/goflags)
endif

# PG_BIN is the directory that contains PostgreSQL's initdb.
PG_BIN ?= $(BTRLOG_PG_BIN)
export BTRLOG_PG_BIN := $(abspath $(PG_BIN))

include internal/testkit/build/tags.env

# A target's flags may ask for much more than its stage does, so the stage gets more time.
STAGE := LIMITS=$${LIMITS:-100} .ci/checks run

# No target is a file. "make help" prints the lines that begin with "##", and the text behind "##" for each target.
.PHONY: $(shell sed -nE 's/^([a-z-]+):.*/\1/p' Makefile)
help:
	@sed -nE -e 's/^## (.*)/\1/p' -e 's/^([a-z-]+):.*## (.*)/  \1|\2/p' Makefile | tr '|' '\t' | expand -t 20
	@echo '".ci/checks list" shows the other checks.'

## Build and try

build: ## Build bin/btrlog, one static binary
	@mkdir -p bin
	@echo 'compiling; with empty caches it takes minutes'
	go build -C cmd/btrlog -tags $(TAGS_FULL) -o ../../bin/btrlog .

# $(call command,NAME,TAGS) builds bin/NAME without the parts that a demo does not use.
define command
@mkdir -p bin
@echo 'compiling without the backends for clouds, which the demo does not use; with empty caches it takes a minute'
@go build -C cmd/btrlog -tags $(2) -o ../../bin/$(1) .
endef

SECURE ?=
demo: ## Start three nodes, kill a writer, take over its log and verify every byte; SECURE=1 adds credentials
	$(call command,btrlog-small,$(TAGS_SMALL))
	@go build -o bin/demo ./demo
	bin/demo -bin bin/btrlog-small $(if $(filter-out 0,$(SECURE)),-secure)

demo-region: ## Mirror a log into a second cluster, switch to it, lose it, promote the copy and rejoin
	$(call command,btrlog-small,$(TAGS_SMALL))
	@go build -o bin/demo-region ./demo/region
	@bin/demo-region -bin bin/btrlog-small

# DEMO_PG='-rounds 100 -seed 7' passes flags.
DEMO_PG ?=
demo-pg: ## Destroy a PostgreSQL server under load, restore it and find every commit
	$(call command,btrlog-pg,$(TAGS_NO_CLOUDS))
	@go build -C integrations/postgres -o ../../bin/demo-pg ./cmd/demo
	@BTRLOG_BIN=bin/btrlog-pg bin/demo-pg $(DEMO_PG)

# FAILOVER='-rounds 50 -seed 7' passes flags. Without -rounds, integrations/postgres/ci/patroni installs Patroni and etcd if need be.
FAILOVER ?=
demo-pg-failover: ## Kill the primary of a Patroni cluster while its replica lags, and find every commit
	$(call command,btrlog-pg,$(TAGS_NO_CLOUDS))
	@go build -C integrations/postgres -o ../../bin/demo-pg-failover ./cmd/failover
	@tools=$$($(if $(filter -rounds%,$(FAILOVER)),true,integrations/postgres/ci/patroni)) && \
		BTRLOG_BIN=bin/btrlog-pg bin/demo-pg-failover $$tools $(FAILOVER)

# lab/bench/run has the list of benchmarks. ARGS='-quick -only curve' passes flags to one.
WHAT ?=
ARGS ?=
bench: ## List the benchmarks; WHAT=name runs one, and ARGS='...' passes flags
	@lab/bench/run $(WHAT) $(ARGS)

clean: ## Remove bin, dist and .cache
	@chmod -R u+w .cache 2>/dev/null || true
	rm -rf bin dist .cache btrlog-dev

## Check a change

test: ## Test the log and the storage engine, and drive the command from end to end; a few minutes
	@.ci/checks quick

BASE ?=
check: ## Run the stages whose inputs have changed since they passed; BASE=COMMIT takes only those changed since then
	@.ci/checks changed $(BASE)

check-all: ## Run both tiers of CI without second runs, and go on where the last run ended; up to two hours
	@SECOND_RUN=0 .ci/checks complete quick short long

check-lint: ## Check the project's own rules: imports, widths, names in the docs; seconds
	@$(STAGE) lint

check-sim: ## Run the simulator, the explorer and the mutants
	@$(STAGE) sim

# STRESS='-run TestTakeover ./test/client' selects other tests. With BASE, it only passes flags.
STRESS ?=
ROUNDS ?= 3
stress: ## Repeat the cluster tests beside busy loops, to find flaky ones; BASE=COMMIT takes the new and changed tests
ifneq ($(BASE),)
	@.ci/stress $(ROUNDS) test-changed $(BASE) $(STRESS)
else ifneq ($(STRESS),)
	@.ci/stress $(ROUNDS) test cmd/btrlog $(patsubst ./%,github.com/btrlog/btrlog/%,$(STRESS))
else
	@$(STAGE) stress
endif

## Search for faults

# docs/TESTING.md explains the world and the flags for WORLD.
WORLD ?=
SCRIPT ?=
world: ## Run generated scripts against the whole product; WORLD='-from 5000 -for 10m', or SCRIPT=file
	@.ci/world $(if $(SCRIPT),-v -run '^TestScripts$$' -script '$(abspath $(SCRIPT))',$(if $(WORLD),-run '^TestSeeds$$')) \
		$(WORLD)

test-sweeps: ## Kill and disturb each command of the world at each of its requests
	@.ci/world -run '^TestSweeps$$' -sweeps 0 $(WORLD)

long-sim: ## Run 5,000 seeds of the simulator; FROM=5001 takes the next ones; up to an hour
	@$(STAGE) long-sim

# Code that breaks a rule on purpose exists only under the build tag btrlog_mutants. Never deploy this program.
build-mutants: ## Build bin/btrlog-mutants, a test build that can break rules, for "btrlog sim mutants"
	@mkdir -p bin
	go build -C cmd/btrlog -tags btrlog_mutants,$(TAGS_SMALL) -o ../../bin/btrlog-mutants .

FUZZTIME ?= 10m
FUZZ ?= .
fuzz: ## Run each fuzz target for FUZZTIME, by default ten minutes; FUZZ=REGEXP selects their files
	@.ci/checks fuzz $(FUZZTIME) '$(FUZZ)'

soak: ## Run fresh seeds and the fuzzers at idle priority until stopped; keeps what fails in .cache/soak
	@.ci/idle .ci/checks soak

MUTATE ?=
mutate: ## Measure the tests by small changes to the code that guards data; MUTATE='-seed 7 -count 40'
	@go run ./lab/mutate $(MUTATE)

# ARGS='--seed 7 --json' passes flags.
DURATION ?= 10m
torture: ## Run real processes under seeded faults for DURATION; needs root; SECURE=1 adds credentials
	@[ "$$(uname -s)" = Linux ] || { echo "make torture needs Linux: network namespaces, TAP devices, nft"; exit 1; }
	@[ "$$(id -u)" = 0 ] || { echo "make torture needs root: it makes network namespaces and mounts tmpfs"; exit 1; }
	@type ip nft >/dev/null || { echo "make torture needs ip and nft: install iproute2 and nftables"; exit 1; }
	@$(MAKE) build
	@go build -C lab/drills -o ../../.cache/torture-program ./torture
	.cache/torture-program --duration $(DURATION) $(if $(filter-out 0,$(SECURE)),--secure) $(ARGS)

# POWERCUT='-seed 7 -fs xfs' passes flags.
POWERCUT ?=
powercut: ## Cut the power of nodes in a virtual machine and verify the acknowledged records; needs qemu
	@.ci/powercut $(POWERCUT)

# The drill needs FUSE, PostgreSQL and SQLite, which ".ci/checks prepare region" installs. REGION='-seed 7' passes flags.
REGION ?=
test-region: ## Switch and lose regions under the load of all programs, with kills; needs root; 8 minutes
	@lab/drills/region/run $(REGION)

# The drill needs FUSE, and the servers that "integrations/mount/ci/databases install" installs. DRILL='-only etcd -seed 7' passes flags.
# AS_ROOT=sudo builds without root.
DRILL ?=
AS_ROOT ?=
drill-databases: build ## Destroy the hosts of nine databases 20 times each; needs root
	@go build -o .cache/drill-databases ./integrations/mount/cmd/drill
	$(AS_ROOT) .cache/drill-databases -btrlog bin/btrlog $(DRILL)

## Test with other programs

test-upgrade: ## Build the previous release, upgrade from it under load, and roll back
	@$(STAGE) upgrade

# COMPAT='-v -run Stored' passes flags.
test-compat: ## Compare API and commands with the last release, and open its data; needs PostgreSQL
	@$(STAGE) compat

# The test of pgtest runs first, so that a missing server causes one message.
test-pg: ## Test btrlog pg on real PostgreSQL servers; PG_BIN=DIR selects the version
	@cd integrations/postgres && go test -vet=off -count=1 ./internal/pgtest && \
		go test -vet=off -count=1 -p 1 -parallel 4 -timeout 1500s $$(go list ./... | grep -v /pgtest)
	@$(MAKE) demo-pg DEMO_PG='-rounds 2'
	@$(MAKE) demo-pg-failover FAILOVER='-rounds 6'
	@echo 'the control run must lose commits:'
	@{ BTRLOG_BIN=bin/btrlog-pg bin/demo-pg -control || true; } | grep '^demo-pg: failed .* lost=[1-9]'

# MOUNT='-run TestRandomOperations -operations 1000000 -seed 7' passes flags.
MOUNT ?=
test-mount: ## Test btrlog mount; needs root and FUSE, and installs the rest
	@integrations/mount/ci/test $(MOUNT)

# VOLUMES='-v -rounds 200 -volumes 50 -sharers 20' is the full form.
test-volumes: ## Test the storage class for Kubernetes over its sockets; needs root and FUSE
	@$(STAGE) volumes

# KAFKA='-v -duration 10m -scale 10' is the full form. DETECT_RACES=1 repeats some tests under the race detector.
KAFKA ?=
test-kafka: ## Test the Kafka gateway; needs root, and installs Kafka and its clients
	@integrations/kafka/ci/test test $(KAFKA)

# BINDINGS='-v -run SQLite -rounds 20' passes flags. See bindings/README.md.
BINDINGS ?=
test-bindings: ## Test libbtrlog, its five languages and three engines; installs what it needs
	@.ci/bindings go test -C bindings -vet=off -count=1 -parallel 3 -timeout 30m ./test $(BINDINGS)

test-dashboard: ## Test the dashboard in Chromium, with an accessibility checker; needs Node.js
	@$(STAGE) browser

test-helm: ## Install and upgrade the Helm chart on a real Kubernetes control plane
	@$(STAGE) helm

# PODS=TestVolumes runs only PostgreSQL on a volume.
PODS ?=
test-pods: ## Run the Helm chart's pods and PostgreSQL on a volume under real kubelets; needs root
	@.ci/pods $(PODS)

## Release

pin: ## Commit the module versions that go install builds; the last step before a push
	@.ci/pin

profile: ## Renew cmd/btrlog/default.pgo, the CPU profile that guides the compiler; needs root; 2 minutes
	go run -C lab/bench . profile

release-check: ## Run both tiers, and then the long forms, real faults, formal models and fuzzers; many hours
	@SECOND_RUN=0 .ci/checks complete quick short long nightly final

# RELEASE='-arch amd64 -tags nogcs' passes flags; see docs/CONTRIBUTING.md.
RELEASE ?=
release: ## Build packages, image, Helm chart, bills of materials and checksums in dist
	@go build -C deploy/release -o ../../.cache/release .
	@.cache/release $(RELEASE)

VERSION ?=
tag: ## Tag every module of a release; VERSION=v0.4.0
	@.ci/tag '$(VERSION)'

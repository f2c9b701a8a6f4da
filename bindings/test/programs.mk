# The programs of the tests and the benchmark. "make test-bindings" in the root installs what they need.

BIN := $(OUT)/programs
HEADERS := c/include/btrlog.h cpp/include/btrlog.hpp test/programs/check.h
SHARED = -Werror -pthread -L$(TREE)/lib -lbtrlog -Wl,-rpath,$(TREE)/lib
SANITIZE := -g -fsanitize=address,undefined -fno-sanitize-recover=all
CARGO = CARGO_INCREMENTAL=0 BTRLOG_LIB_DIR=$(TREE)/lib CARGO_TARGET_DIR=$(OUT)/cargo cargo
COMPILE_CXX = $(CXX) -std=c++17 -Wall -Wextra -Wpedantic -Ic/include -Icpp/include
VPATH := test/programs bench

.PHONY: programs rust-programs rocksdb-plugin installed musl-guest sqlite-versions lint
programs: rust-programs installed rocksdb-plugin musl-guest sqlite-versions $(BIN)/sql_driver $(BIN)/clock.so \
	$(addprefix $(BIN)/,driver-c driver-cpp guest unload contracts sqlite_host btrlog_sqlite.so rocksdb_host ycsb) \
	$(BIN)/short_of_memory

$(BIN): library
	@mkdir -p $@
$(BIN)/driver-c: driver.c $(HEADERS) | $(BIN)
	@$(COMPILE) $< $(SHARED) -o $@
$(BIN)/guest: guest.c $(HEADERS) | $(BIN)
	@$(COMPILE) $< $(SHARED) -o $@
$(BIN)/unload: unload.c $(HEADERS) | $(BIN)
	@$(COMPILE) $< -o $@
$(WORK)/checked.o: SHIM_FLAGS := $(SANITIZE) -Werror
$(BIN)/contracts: contracts.c $(WORK)/checked.o $(HEADERS) | $(BIN)
	@$(COMPILE) $(SANITIZE) $< $(WORK)/checked.o -pthread -o $@
$(BIN)/driver-cpp: driver.cc $(HEADERS) | $(BIN)
	@$(COMPILE_CXX) $(SANITIZE) $< $(SHARED) -o $@
$(BIN)/short_of_memory: short_of_memory.cc $(HEADERS) | $(BIN)
	@$(COMPILE_CXX) $< $(SHARED) -o $@
$(BIN)/ycsb: ycsb.cc $(HEADERS) | $(BIN)
	@$(COMPILE_CXX) -O2 $< $(SHARED) -o $@
$(BIN)/sqlite_host $(BIN)/sql_driver: $(BIN)/%: %.c | $(BIN)
	@$(COMPILE) $(SANITIZE) $< -pthread -lsqlite3 -o $@
$(BIN)/clock.so: clock.c | $(BIN)
	@$(COMPILE) -shared $< -o $@
$(BIN)/btrlog_sqlite.so: $(wildcard sqlite/*.[ch]) | $(BIN)
	@$(COMPILE) $(SANITIZE) -fvisibility=hidden -shared sqlite/*.c $(SHARED) -o $@

# The first has SQLite 3.32. The second is not pinned, because SQLite may change how it writes with any release.
# The third opens each database in exclusive mode.
sqlite-versions:
	@test/build-sqlite v1.14.0 $(OUT)/sqlite-oldest
	@test/build-sqlite latest $(OUT)/sqlite-newest
	@test/build-sqlite v1.14.0 $(OUT)/sqlite-exclusive -DSQLITE_DEFAULT_LOCKING_MODE=1

musl-guest: | $(BIN)
	@$(MAKE) static CC=musl-gcc OUT=$(OUT)/musl
	@musl-gcc -D_GNU_SOURCE -Ic/include -static test/programs/guest.c $(OUT)/musl/$(ARCH)/tree/lib/libbtrlog.a \
		-o $(BIN)/guest-musl

# SlateDB takes minutes to optimize, so it is not.
rust-programs: | $(BIN)
	@cd rust && $(CARGO) build --quiet --locked --lib --examples
	@cd rust && $(CARGO) build --quiet --locked --release -p btrlog --example driver
	@cp -f $(OUT)/cargo/release/examples/driver $(BIN)/driver-rust && cp -f $(OUT)/cargo/debug/examples/host $(BIN)/slatedb_host
	@cp -f $(OUT)/cargo/debug/examples/guest $(BIN)/guest-rust

rocksdb-plugin: library
	@cmake --log-level=WARNING -S rocksdb -B $(OUT)/rocksdb -DCMAKE_PREFIX_PATH=$(TREE) >/dev/null
	@$(MAKE) -s -C $(OUT)/rocksdb >/dev/null
$(BIN)/rocksdb_host: rocksdb_host.cc | rocksdb-plugin $(BIN)
	@$(COMPILE_CXX) -fsanitize=address $< -L$(OUT)/rocksdb -Wl,-rpath,$(OUT)/rocksdb -lbtrlog_rocksdb -lrocksdb -o $@

# The drivers of Python and Java use the packages.
installed: sqlite | $(BIN)
	@OUT=$(OUT) VERSION=$(VERSION) ARCHES=$(ARCH) QUICK=1 ./package c rust python java >/dev/null
	@rm -rf $(BIN)/btrlog && python3 -m zipfile -e $(OUT)/packages/*.whl $(BIN) && cp test/programs/*.py $(BIN)
	@cp $(OUT)/packages/*.jar $(BIN)/btrlog.jar
	@home=$$(java/find-jdk 25) && ln -sfn "$$home" $(BIN)/jdk
	@for old in 17 21; do home=$$(java/find-jdk $$old $$old); ln -sfn "$$home" $(BIN)/jdk$$old; done
	@$(BIN)/jdk/bin/javac -J-XX:TieredStopAtLevel=1 --release 17 -Xlint:all -Werror -cp $(BIN)/btrlog.jar -d $(BIN) \
		test/programs/*.java

# ".ci/checks run linters" in the root installs the tools in LINTERS, and ".ci/checks run new-code" lints the Go code.
LINTERS ?= $(shell ../.ci/shared linters)
# tidy FILES,STEPS limits the analyzer's steps in each function. Test programs get few: their checks branch endlessly.
tidy = clang-tidy --quiet $(1) 2>/dev/null -- -D_GNU_SOURCE -Ic/include -Icpp/include \
	-Xclang -analyzer-config -Xclang max-nodes=$(2)
lint: lint-plugin lint-cpp lint-c lint-rust lint-python lint-java
lint-c: library
	@$(call tidy,c/*.c sqlite/*.c,50000) -std=c11 -isystem $(WORK) '-DBTRLOG_VERSION=""'
	@$(call tidy,test/programs/*.c,5000) -std=c11
lint-plugin:
	@$(call tidy,rocksdb/*.cc,20000) -std=c++20
lint-cpp:
	@$(call tidy,test/programs/*.cc bench/*.cc,5000) -std=c++17
# All checkouts share what clippy knows of SlateDB's dependencies. Cargo judges our own crates by the times of their
# files, and so could take another checkout's for these.
lint-rust: export CARGO_TARGET_DIR = $(LINTERS)/cargo
lint-rust: library
	@cd rust && cargo fmt --check
	@cd rust && cargo clean --quiet --locked -p btrlog-sys -p btrlog -p btrlog-slatedb
	@cd rust && BTRLOG_LIB_DIR=$(TREE)/lib cargo clippy --quiet --locked --lib --examples -- -D warnings
lint-python:
	@ruff check --quiet --no-cache . && ruff format --quiet --no-cache --check python/*/ test
	@mypy --strict --no-error-summary --cache-dir $(OUT)/mypy python/btrlog python/build_backend
lint-java: JDK = $(shell java/find-jdk 25)
lint-java:
	@'$(JDK)/bin/javac' -J-XX:TieredStopAtLevel=1 --release 17 -Xlint:all -Werror -d $(OUT)/linted-classes \
		java/src/io/btrlog/*.java test/programs/*.java
	@'$(JDK)/bin/java' -XX:TieredStopAtLevel=1 -Dorg.checkstyle.google.severity=error -cp '$(LINTERS)/checkstyle/*' \
		com.puppycrawl.tools.checkstyle.Main -c /google_checks.xml java/src test/programs/*.java

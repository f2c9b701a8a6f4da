# Builds libbtrlog and its packages; README.md lists the targets. The library needs Go, a C compiler and binutils.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
.DELETE_ON_ERROR:
MAKEFLAGS += --no-print-directory --no-builtin-rules

OUT ?= $(abspath ../.cache/bindings)
PREFIX ?= /usr/local
ARCH ?= $(shell uname -m)
ARCHES ?= $(ARCH)
CFLAGS ?= -O2
VERSION := $(shell sed -n 's/^const Version = "\(.*\)"/\1/p' ../internal/base/release/release.go)
ifneq ($(ARCH),$(shell uname -m))
CROSS := $(ARCH)-linux-gnu-
CC := $(CROSS)gcc
endif

# WORK holds the objects, and TREE what "make install" copies.
WORK := $(OUT)/$(ARCH)/objects
TREE := $(OUT)/$(ARCH)/tree
COMPILE = $(CC) -std=c11 -D_GNU_SOURCE -Wall -Wextra -fPIC -Ic/include $(CFLAGS)
GO := CGO_ENABLED=1 CC='$(CC)' GOARCH=$(if $(filter aarch64,$(ARCH)),arm64,amd64) go
TAGS := -tags 'netgo,osusergo$(if $(CLOUDS),$(shell echo ,clouds,disable_grpc_modules))'

.PHONY: library static sqlite install packages always
library: static $(TREE)/lib/libbtrlog.so.1 $(WORK)/libbtrlog-jni.so
static: $(TREE)/lib/libbtrlog.a $(TREE)/share/doc/libbtrlog/third-party-notices
	@install -pDm 644 -t $(TREE)/include c/include/btrlog.h cpp/include/btrlog.hpp
	@install -pDm 644 -t $(TREE)/lib/pkgconfig c/btrlog.pc
	@install -pDm 644 -t $(TREE)/lib/cmake/btrlog c/*.cmake
	@sed -i 's/@VERSION@/$(VERSION)/' $(TREE)/lib/pkgconfig/btrlog.pc $(TREE)/lib/cmake/btrlog/*-version.cmake

install: library
	cd $(TREE) && find . -type f -exec install -Dm 644 {} '$(abspath $(DESTDIR)$(PREFIX))'/{} ';'
	ln -sf libbtrlog.so.1 '$(DESTDIR)$(PREFIX)/lib/libbtrlog.so'

# Go knows what has changed. The copy keeps its time if nothing has.
$(WORK)/go.a: always
	@[ -f $@ ] || echo 'compiling libbtrlog; with empty caches it takes a minute'
	@$(GO) build -buildmode=c-archive -trimpath -buildvcs=false -ldflags=-w $(TAGS) -o $(WORK)/exports.a ./internal/exports
	@cmp -s $(WORK)/exports.a $@ || cp $(WORK)/exports.a $@

# c/gate.c starts the runtime, through the only entry of .init_array, and edits its table of signals.
# c/stack.c answers its question about a thread's stack.
$(WORK)/go.o: $(WORK)/go.a Makefile
	@$(CROSS)ld -r -d -S --whole-archive $< -o $@
	@[ "$$($(CROSS)size -A $@ | awk '/^\.((pre)?init_array|ctors)/ { print $$1, $$2 }')" = '.init_array 8' ] || \
		{ echo 'this version of Go starts its runtime in another way; c/gate.c must be adapted'; exit 1; }
	@[ "$$($(CROSS)nm -P $@ | awk '$$1 == "runtime.sigtable" { print $$2, $$4 }')" = 'd 618' ] || \
		{ echo 'this version of Go has another table of signals; c/gate.c must be adapted'; exit 1; }
	@$(CROSS)objcopy --rename-section .init_array=.data.rel.ro.go_entry --redefine-sym runtime.sigtable=go_signals $@
	@$(CROSS)objcopy --add-symbol go_entry=.data.rel.ro.go_entry:0,global,object --globalize-symbol go_signals $@
	@$(CROSS)objcopy --redefine-sym pthread_getattr_np=stack_attributes $@

# One object, in which only the header's functions are global. SHIM_FLAGS is for sanitizers.
$(WORK)/btrlog.o $(WORK)/checked.o: $(WORK)/go.o $(wildcard c/*.[ch] c/include/*.h)
	@for part in api gate stack; do \
		$(COMPILE) $(SHIM_FLAGS) -I$(WORK) '-DBTRLOG_VERSION="$(VERSION)"' -c c/$$part.c -o $@.$$part; done
	@$(CROSS)ld -r $@.api $@.gate $@.stack $< -o $@
	@$(CROSS)objcopy --wildcard --keep-global-symbol 'btrlog_*' $@

$(TREE)/lib/libbtrlog.a: $(WORK)/btrlog.o
	@mkdir -p $(@D) && rm -f $@ && $(CROSS)ar rcsD $@ $<

$(WORK)/jni.o: c/jni.c c/include/btrlog.h
	@mkdir -p $(@D) && $(COMPILE) -c $< -o $@

# Go's threads never end, so their code must never be unloaded. c/jni.c relies on that too.
LINK = $(CC) -shared -s -pthread -Wl,-z,nodelete,-z,defs,--version-script,c/btrlog.map $(LDFLAGS)
$(TREE)/lib/libbtrlog.so.1: $(WORK)/btrlog.o $(WORK)/jni.o c/btrlog.map
	@mkdir -p $(@D)
	@$(LINK) -Wl,-soname,$(@F) $(filter %.o,$^) -o $@
	@ln -sf $(@F) $(@D)/libbtrlog.so

# The jar loads this if it knows the library only by its name; see Loader.java.
$(WORK)/libbtrlog-jni.so: $(WORK)/jni.o $(TREE)/lib/libbtrlog.so.1
	@$(LINK) $< -L$(TREE)/lib -lbtrlog -o $@

$(TREE)/share/doc/libbtrlog/third-party-notices: $(WORK)/go.a
	@install -Dm 644 -t $(@D) ../LICENSE
	@{ echo "libbtrlog contains Go's standard library (https://go.dev/LICENSE) and the modules below."; \
		$(GO) list $(TAGS) -deps -f '{{with .Module}}{{.Path}} {{.Dir}}{{end}}' ./internal/exports | LC_ALL=C sort -u | \
		grep -v ^github.com/btrlog/ | while read -r module dir; do printf '\n== %s\n\n' $$module; \
			find "$$dir" -maxdepth 1 -type f -iregex '.*/\(licen[cs]e\|notice\)[^/]*' -print0 | sort -z | xargs -0 cat; done; } >$@

# A cross compiler finds SQLite's headers, which are the same everywhere, behind its own.
sqlite: library $(TREE)/lib/btrlog_sqlite.so
$(TREE)/lib/btrlog_sqlite.so: $(wildcard sqlite/*.[ch]) $(TREE)/lib/libbtrlog.so.1
	@$(COMPILE) -idirafter /usr/include -fvisibility=hidden -shared sqlite/*.c -L$(@D) -lbtrlog '-Wl,-rpath,$$ORIGIN' -o $@

# ONLY='python java' selects some of c, rust, python and java.
ONLY ?= c rust python java
packages:
	@for arch in $(ARCHES); do $(MAKE) ARCH=$$arch $(if $(filter c python,$(ONLY)),sqlite,library); done
	@OUT=$(OUT) VERSION=$(VERSION) ARCHES='$(ARCHES)' ./package $(ONLY)

-include test/programs.mk

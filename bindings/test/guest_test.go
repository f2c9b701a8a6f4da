package test

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// The programs make their own checks. The library must print nothing meanwhile.
func TestProgramsInC(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"contracts", "guest", "guest-musl"} {
		t.Run(program, func(t *testing.T) {
			n := startNodes(t, nil)
			for name := range strings.SplitSeq(run(t, rig.Command(program)), "\n") {
				t.Run(name, func(t *testing.T) { equal(t, run(t, rig.Command(program, name, n.list)), "") })
			}
		})
	}
}

func TestUnloading(t *testing.T) {
	equal(t, run(t, rig.Command("unload", rig.Library("libbtrlog.so"), startNodes(t, nil).list)), "")
}

func source(t *testing.T, path string) string {
	text, err := os.ReadFile(rig.Source(path))
	cluster.Must(t, err)
	return string(text)
}

// matches returns the first groups of a pattern, sorted and without repeats.
func matches(pattern, text string) string {
	var all []string
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

func TestOnlyTheHeadersSymbolsAreVisible(t *testing.T) {
	want := matches(`(btrlog_\w+)\(`, source(t, "c/include/btrlog.h"))
	symbols := func(file, flag string) string {
		return matches(` [B-Z] ([^@\s]+)`, run(t, exec.Command("nm", flag, "--defined-only", rig.Library(file))))
	}
	equal(t, symbols("libbtrlog.a", "-g"), want)
	equal(t, symbols("libbtrlog.so", "-D"), "JNI_OnLoad "+want)
	equal(t, matches(`fn (\w+)`, source(t, "rust/btrlog-sys/src/lib.rs")), want)
}

func TestEveryLanguageHasEveryOption(t *testing.T) {
	want := matches(`"(\w+)": +(?:&|key)`, source(t, "internal/guest/options.go"))
	java := ""
	for _, class := range []string{"Config", "Hold", "LogOptions", "WriterOptions"} {
		java += source(t, "java/src/io/btrlog/"+class+".java")
	}
	equal(t, matches(`set\("(\w+)"`, java), want)
	equal(t, matches(`(?m)^ {8}(\w+): `, source(t, "rust/btrlog/src/options.rs")), want)
	python := matches(`(?m)^ {4}(\w+): `, source(t, "python/btrlog/_options.py"))
	equal(t, strings.Replace(python, "clusters ", "", 1), want) // the others have a method for those
	equal(t, matches(`\b(`+strings.ReplaceAll(want, " ", "|")+`)\b`, source(t, "c/include/btrlog.h")), want)
}

package compat

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// declarations returns each constant, type and function of a C header as one line.
func declarations(header string) (all []string) {
	header = regexp.MustCompile(`(?s)/\*.*?\*/`).ReplaceAllString(header, "")
	const each = `(?m)^#define \w+ .+|BTRLOG_\w+ = \d+|^typedef struct[^}]+}|^[a-z][\w *]+btrlog_\w+(\([^)]*\))?;`
	for _, d := range regexp.MustCompile(each).FindAllString(header, -1) {
		all = append(all, strings.Join(strings.Fields(d), " "))
	}
	return all
}

// The list has what programs were compiled against. Add lines to it, and never change one.
func TestCInterface(t *testing.T) {
	header, err := os.ReadFile("../../bindings/c/include/btrlog.h")
	check(t, err)
	listed, err := os.ReadFile("testdata/libbtrlog-abi-1.txt")
	check(t, err)
	is := declarations(string(header))
	was := strings.Split(strings.TrimSpace(string(listed)), "\n")
	for _, d := range was {
		if !slices.Contains(is, d) {
			t.Errorf("removed or changed: %s", d)
		}
	}
	for _, d := range is {
		if !slices.Contains(was, d) {
			t.Errorf("add to the list: %s", d)
		}
	}
}

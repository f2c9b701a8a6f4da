package main_test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestMarks(t *testing.T) {
	t.Parallel()
	name := newLog(t)
	log := func(verb string, args ...string) []string {
		return onShared(t, append([]string{verb, name}, args...)...)
	}
	shows := func(out string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(out, part) {
				t.Errorf("want %q in:\n%s", part, out)
			}
		}
	}
	good(t, "1\n2\n", log("append")...)
	bad(t, run(t, "", log("mark", "--kind", "mount")...), 2, "a wrong kind would lock", "--yes")
	bad(t, run(t, "", log("mark", "--kind", "My Mount", "--yes")...), 2, "lower-case")
	bad(t, run(t, "", log("mark", "--yes")...), 2, "--kind or --remove")
	good(t, "", log("mark", "--kind", "mount", "--label", "the shop", "--yes")...)
	good(t, "", log("hold", "indexer", "--from", "2")...)

	shows(good(t, "", log("info")...), "mount (the shop)")
	shows(good(t, "", log("info", "--json")...), `"mark":{"kind":"mount","label":"the shop"}`)
	shows(good(t, "", onShared(t, "list", "--prefix", name)...), "KIND", "mount", "indexer", "the shop")
	bad(t, run(t, "3\n", log("append")...), 2, "of kind mount (the shop)", "nobody was fenced")
	bad(t, run(t, "", log("trim", "--before", "2")...), 2, "of kind mount", "--as")
	bad(t, run(t, "", log("set", "--retain", "1GiB")...), 2, "of kind mount", "--as")
	wait.For(t, "a prompt that the cluster has answered in time", func() bool {
		res := run(t, "", log("delete")...)
		bad(t, res, 2, "--yes")
		return strings.Contains(res.err, "all files of the mount")
	})

	good(t, "", log("fence")...)
	good(t, "", log("trim", "--before", "2", "--as", "mount")...)
	good(t, "3\n", log("append", "--as", "mount")...)
	good(t, "", log("mark", "--remove")...)
	good(t, "4\n", log("append")...)
	good(t, "", log("release", "indexer")...)
}

func TestDoctorSuggestsMarks(t *testing.T) {
	t.Parallel()
	name := newLog(t)
	good(t, "1\n", onShared(t, "append", name)...)
	nodes := onShared(t)[1:] // without "log"
	wait.For(t, "a search that the cluster has answered in time", func() bool {
		return strings.Contains(run(t, "", append([]string{"doctor"}, nodes...)...).out, "btrlog log mark")
	})
}

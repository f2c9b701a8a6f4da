package main_test

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestDiscard(t *testing.T) {
	t.Parallel()
	name := newLog(t)
	good(t, "own\nstray\n", onShared(t, "append", name)...)
	bad(t, run(t, "", onShared(t, "discard", name)...), 2, "--from is missing")
	bad(t, run(t, "", onShared(t, "discard", name, "--from", "3", "--yes")...), 2, "nothing to discard")
	bad(t, run(t, "", onShared(t, "discard", name, "--from", "2")...), 2, "nothing was discarded", `"stray"`, "--yes")
	if got := good(t, "", onShared(t, "cat", name, "--lines")...); got != "own\nstray\n" {
		t.Fatalf("a discard without --yes has left %q", got)
	}
	good(t, "", onShared(t, "discard", name, "--from", "2", "--yes")...)
	if res := run(t, "", onShared(t, "cat", name, "--lines")...); strings.Contains(res.out, "stray") {
		t.Fatalf("the record is still there: %q", res.out)
	}
}

func TestCopyToANewKeyRing(t *testing.T) {
	t.Parallel()
	source := newLog(t)
	name := source + "-copy"
	keys := filepath.Join(t.TempDir(), "keys")
	good(t, "", "key", "new", keys)
	good(t, "1\n2\n3\n", onShared(t, "append", source)...)
	good(t, "", onShared(t, "trim", source, "--before", "2")...)

	bad(t, run(t, "", onShared(t, "copy", source)...), 2, "two names")
	bad(t, run(t, "", onShared(t, "copy", source, name, "--to-store", "mem://a", "--to-nodes", "127.0.0.1:1")...),
		2, "only one of them")
	for _, store := range []string{"~/store", `"file:///store"`, "s3:/bucket", "file://store"} {
		bad(t, run(t, "", onShared(t, "copy", source, name, "--to-store", store)...), 2, "the store")
	}
	good(t, "", onShared(t, "hold", source, "indexer", "--from", "2")...)
	bad(t, run(t, "", onShared(t, "copy", source, name, "--delete-source")...), 1, "nothing was copied", "indexer")
	good(t, "", onShared(t, "release", source, "indexer")...)
	good(t, "", onShared(t, "copy", source, name, "--to-key-file", keys, "--to-credentials=")...)
	t.Cleanup(func() { good(t, "", onShared(t, "delete", "--yes", name)...) })
	if got := good(t, "", onShared(t, "cat", name, "--lines", "--key-file", keys, "--from", "2")...); got != "2\n3\n" {
		t.Fatalf("the copy has %q", got)
	}
	if res := run(t, "", onShared(t, "cat", name)...); res.code == 0 {
		t.Errorf("the copy opens without its keys: %q", res.out)
	}
}

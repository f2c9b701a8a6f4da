package main_test

import (
	"encoding/json"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

func TestKeyCommands(t *testing.T) {
	file := filepath.Join(t.TempDir(), "keys")
	states := func(args ...string) (all string) {
		t.Helper()
		var ring struct{ Keys []struct{ State string } }
		if err := json.Unmarshal([]byte(good(t, "", append(args, "--json", file)...)), &ring); err != nil {
			t.Fatal(err)
		}
		for _, k := range ring.Keys {
			all += k.State + " "
		}
		return all
	}
	for _, step := range [][2]string{
		{"key new", "current "},
		{"key rotate --prepare", "current next "},
		{"key rotate --prepare", "current next "},
		{"key rotate", "old current "},
		{"key rotate", "old current next "},
		{"key rotate", "old old current "},
		{"key show", "old old current "},
	} {
		if got := states(strings.Fields(step[0])...); got != step[1] {
			t.Fatalf("after %s, the keys are %q, want %q", step[0], got, step[1])
		}
	}
	bad(t, run(t, "", "key", "new", file), 1, "is not replaced")
	bad(t, run(t, "", "key", "rotate", file+"-typo"), 1, "keys-typo")
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if shown := good(t, "", "key", "show", file); strings.Contains(shown, string(text[len(text)-20:len(text)-1])) {
		t.Errorf("key show prints a secret: %s", shown)
	}
}

func TestEncryptedLog(t *testing.T) {
	dir, plain := t.TempDir(), newLog(t)
	name, keys, other := plain+"-secret", filepath.Join(dir, "keys"), filepath.Join(dir, "other")
	good(t, "", "key", "new", keys)
	good(t, "", "key", "new", other)
	prints := func(want, stdin string, args ...string) {
		t.Helper()
		if got := good(t, stdin, onShared(t, args...)...); !strings.Contains(got, want) {
			t.Errorf("%v printed %q, want %q", args, got, want)
		}
	}
	prints("encrypted with key ring", "", "create", "--positions", "--key-file", keys, name)
	deleteAfter(t, name)
	good(t, "first marker\n", onShared(t, "append", "--key-file", keys, name)...)
	hasAll(t, good(t, "", "key", "rotate", keys), "not in use yet", "Copy "+keys)
	hasAll(t, good(t, "", "key", "rotate", keys), "is in use")
	good(t, "second marker\n", onShared(t, "append", "--key-file", keys, name)...)
	const both = "first markersecond marker"
	if res := runEnv(t, []string{"BTRLOG_KEY_FILE=" + keys}, "", onShared(t, "cat", name)...); res.out != both {
		t.Errorf("cat: %+v", res)
	}
	for _, command := range []string{"append", "cat", "follow"} {
		bad(t, run(t, "x\n", onShared(t, command, name)...), 1, "has no keys", "--key-file")
		bad(t, run(t, "x\n", onShared(t, command, "--key-file", other, name)...), 1, "this client has key ring")
	}
	bad(t, run(t, "x\n", onShared(t, "append", "--key-file", keys, plain)...), 1, "is not encrypted")
	override := onShared(t, "append", "--key-file=", plain)
	if res := runEnv(t, []string{"BTRLOG_KEY_FILE=" + keys}, "x\n", override...); res.code != 0 {
		t.Errorf("an empty flag does not override the environment: %+v", res)
	}
	bad(t, run(t, "", onShared(t, "cat", "--key-file", keys+"-typo", name)...), 1, "keys-typo")
	prints(`"epoch":2,`, "", "info", "--json", name) // the refused appends have fenced nobody

	// Maintenance needs no key.
	export := filepath.Join(dir, "export")
	prints("holds 2 records", "", "export", "--output", export, name)
	prints("is fenced", "", "fence", name)
	prints("since epoch 4", "", "replace", "--node", "n1=n1", name)
	good(t, "", onShared(t, "recover", name)...)
	good(t, "", onShared(t, "set", "--retain-age", "100h", "--yes", name)...)
	good(t, "", onShared(t, "trim", "--before", "2", name)...)
	good(t, "", "archive", "verify", "--deep", "--nodes", sharedNodes(t), name)
	prints("with key ring", "", "info", name)
	prints("second marker", "", "cat", "--key-file", keys, name)

	if text, err := os.ReadFile(export); err != nil || strings.Contains(string(text), "marker") {
		t.Errorf("the export: %q, %v", text, err)
	}
	prints(both, "", "export", "--read", export, "--key-file", keys)
	prints(`"whole":true`, "", "export", "--read", export, "--json")
	bad(t, run(t, "", "log", "export", "--read", export), 1, "is encrypted", "--key-file")
	bad(t, run(t, "", "log", "export", "--read", export, "--key-file", other), 1, "LSN 1", "is not in this copy")
}

func TestAnEncryptedLogGoesToABucketOnlyWithConsent(t *testing.T) {
	t.Parallel()
	keys := filepath.Join(t.TempDir(), "team.keys")
	good(t, "", "key", "new", keys)
	name := "plain-text-" + strconv.Itoa(os.Getpid())
	good(t, "", onShared(t, "create", "--key-file", keys, name)...)
	deleteAfter(t, name)
	good(t, "card\n", onShared(t, "append", "--key-file", keys, name)...)

	lake := httptest.NewServer(httpstore.Handler(memory.New(memory.Options{}), "", httpstore.HandlerOptions{}))
	defer lake.Close()
	line := []string{"export", "--nodes", sharedNodes(t), "--key-file", keys, "--to", lake.URL, name}
	bad(t, run(t, "", line...), 2, "is encrypted", "--decrypt")
	hasAll(t, good(t, "", append(line, "--decrypt")...), "1 new record")
}

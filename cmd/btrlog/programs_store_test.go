package main_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Each group of commands reaches the store by its URL, without a node in between. The mount, the
// gateway and the pg commands have a test of this name in their own modules.
func TestProgramsOnAStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	store, err := process.StoreBelow(dir, "commands")
	noError(t, err)
	var address string
	for _, id := range []string{"n1", "n2", "n3"} {
		_, address = nodeProcess(t, id, filepath.Join(dir, id), store, "--pack-every", "100ms")
	}
	expect := func(line, want string) string {
		t.Helper()
		res := runIn(t, dir, append(strings.Fields(line), "--store", store, "--timeout", "1m")...)
		if res.code != 0 || !strings.Contains(res.out, want) {
			t.Errorf("btrlog %s: want code 0 and %q, got %+v", line, want, res)
		}
		return res.out
	}
	expect("log create orders", "orders")
	good(t, "tea\ncake\n", "log", "append", "--store", store, "orders")
	wait.For(t, "the records to be archived", func() bool {
		return strings.Contains(expect("archive ls", ""), "LSN 1..2")
	})
	good(t, "", "proof", "key", filepath.Join(dir, "key"))
	for _, step := range [][2]string{
		{"nodes", "n3"},
		{"cluster status", "n3"},
		{"cluster ok-to-stop n1", "n1"},
		{"events", "node-started"},
		{"tenant set shop --logs 5", "shop"},
		{"tenant show", "shop"},
		{"log hold orders audit", "has the hold"},
		{"group create order orders", "member"},
		{"group leave order orders", "the places 1 to 2"},
		{"group cat order", "cake"},
		{"export --to lake orders", "processed 2 new records"},
		{"proof sign --key key orders", "processed 2 new records"},
		{"proof record --checkpoint orders.checkpoint --lsn 1", `"dGVh"`},
		{"proof verify --archive-only --public-key key.pub --checkpoint orders.checkpoint", "is as signed"},
		{"archive verify --deep", "orders"},
		{"archive gc --yes", ""},
		{"debug bundle --out bundle.tar.gz", ""},
	} {
		expect(step[0], step[1])
	}
	// The doctor may find fault with this machine, but must reach the store.
	res := runIn(t, dir, "doctor", "--all", "--store", store)
	if !strings.Contains(res.out, "enforced create-if-absent") {
		t.Errorf("the doctor has not tested the store: %+v", res)
	}

	lake, err := process.StoreBelow(dir, "exported")
	noError(t, err)
	if strings.HasPrefix(lake, "file:") { // to an export, that is a plain directory
		lake = newStoreServer(t).url
	}
	expect("log create payments", "payments")
	exportsTo(t, address, "payments", lake)
}

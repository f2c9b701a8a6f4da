package mount_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/mount/internal/testbed"
	"github.com/btrlog/btrlog/objstore"
)

func TestACopyFreesAForkFromItsParentAndItsKeys(t *testing.T) {
	t.Parallel()
	c := testbed.NewCluster(t, testbed.TempDir(t))
	run := func(args ...string) *testbed.Process { return testbed.Start(t, c.Command(args...)) }
	oldKeys, newKeys := filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "new")
	run("key", "new", oldKeys).Succeed()
	run("key", "new", newKeys).Succeed()
	m := c.Mount("log", testbed.Mountpoint(t), "--checkpoints", "--key-file", oldKeys)
	check(t, put(m.Path("shared"), noise(1, 1<<20)))
	m.Checkpoint()
	run("mount", "fork", "log", "fork", "--key-file", oldKeys).Succeed()
	m.Stop()
	m = c.Mount("fork", testbed.Mountpoint(t), "--key-file", oldKeys)
	check(t, put(m.Path("stored"), noise(2, 100_000)))
	m.Checkpoint()
	check(t, put(m.Path("logged"), noise(3, 100)))
	m.Stop()
	var oldChunks []byte
	chunks, _ := stored(t, c, "-c")
	for _, key := range chunks {
		body, _, err := objstore.ReadAll(t.Context(), c.Store, key, 8<<20)
		check(t, err)
		oldChunks = append(oldChunks, body...)
	}

	run("log", "copy", "--key-file", oldKeys, "--to-key-file", newKeys, "--delete-source", "fork", "copy").Succeed()
	run("log", "delete", "--yes", "log").Succeed()
	chunks, _ = stored(t, c, "-c")
	for _, key := range chunks {
		body, _, err := objstore.ReadAll(t.Context(), c.Store, key, 8<<20)
		if err != nil || bytes.Contains(oldChunks, body[8:40]) {
			t.Errorf("%s is encrypted with an old key, or unreadable: %v", key, err)
		}
	}
	m = c.Mount("copy", testbed.Mountpoint(t), "--key-file", newKeys)
	wantContent(t, m.Path("shared"), noise(1, 1<<20))
	wantContent(t, m.Path("stored"), noise(2, 100_000))
	wantContent(t, m.Path("logged"), noise(3, 100))
	m.Stop()

	verify := []string{"archive", "verify", "--key-file", newKeys, "copy"}
	if out := run(append(verify, "--deep", "--json")...).Succeed(); !strings.Contains(out, `"objects":"sound"`) {
		t.Errorf("verify says %s", out)
	}
	if out := run("archive", "verify", "copy").Succeed(); !strings.Contains(out, "needs its own --key-file") {
		t.Errorf("without the key, verify says %s", out)
	}
	body, _, err := objstore.ReadAll(t.Context(), c.Store, chunks[0], 8<<20)
	check(t, err)
	body[len(body)/2]++
	_, err = c.Store.Put(t.Context(), chunks[0], body, nil, objstore.Always())
	check(t, err)
	wantExit(t, run(append(verify, "--deep")...), 1, "damaged")
	check(t, c.Store.Delete(t.Context(), chunks[0]))
	wantExit(t, run(verify...), 1, "damaged")
}

func TestAnIdleMountFreesItsDeadSpace(t *testing.T) {
	c, m := mounted(t, "--keep-for", "1s", "--checkpoint-every", "1s")
	const files, bytes = 320, 256 << 10
	for i := range files {
		check(t, os.WriteFile(m.Path(fmt.Sprint(i)), noise(uint64(i), bytes), 0o644))
	}
	m.Checkpoint()
	// Seven of each chunk's sixteen files stay, which is more than twice what a checkpoint moves.
	for i := range files {
		if i%16 >= 7 {
			check(t, os.Remove(m.Path(fmt.Sprint(i))))
		}
	}
	await(t, "the space to return", func() bool {
		_, size := stored(t, c, "")
		return size < files*bytes/2
	})
	wantContent(t, m.Path("16"), noise(16, bytes))
}

func TestDeletingAForkRemovesItsPin(t *testing.T) {
	c, m := mounted(t, "--checkpoints")
	check(t, put(m.Path("f"), noise(1, 100)))
	m.Checkpoint()
	m.Stop() // Its collection would drop the pin too, if its credentials may ask for the fork.
	index, _ := stored(t, c, ".json")
	pinned := func() bool {
		text, _, err := objstore.ReadAll(t.Context(), c.Store, index[0], 1<<20)
		check(t, err)
		return bytes.Contains(text, []byte("child"))
	}
	testbed.Start(t, c.Command("mount", "fork", "log", "child")).Succeed()
	before := pinned()
	wantExit(t, testbed.Start(t, c.Command("log", "copy", "--delete-source", "log", "copy")),
		1, "nothing was copied: log log was not deleted: it has forks")
	testbed.Start(t, c.Command("log", "delete", "--yes", "child")).Succeed()
	if after := pinned(); !before || after {
		t.Errorf("the parent has a pin: %v before the deletion, and %v after it", before, after)
	}
}

package test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func modeOf(t *testing.T, path string) fs.FileMode { return must(os.Lstat(path))(t).Mode() }

// The operator has linked the directory and the checkpoint to another disk, and made them private.
func TestCommandsLeaveTheirPlacesAsTheyWere(t *testing.T) {
	n := startNodes(t)
	client := n.client(t)
	disk := filepath.Join(n.Dir, "disk")
	linked := filepath.Join(n.Dir, "linked")
	cluster.Must(t, errors.Join(os.Mkdir(disk, 0o700), os.Symlink(disk, linked)))
	const sign = "proof sign --key audit.key --keep linked log"
	add(t, client, "log", "a")
	run(t, n.command("proof key audit.key"))
	run(t, n.command(sign))

	checkpoint := filepath.Join(disk, "log.checkpoint")
	moved := filepath.Join(disk, "moved")
	cluster.Must(t, errors.Join(os.Rename(checkpoint, moved), os.Chmod(moved, 0o600), os.Symlink(moved, checkpoint)))
	before := string(must(os.ReadFile(moved))(t))
	add(t, client, "log", "b")
	run(t, n.command(sign))
	run(t, n.command("export --to linked --format jsonl log"))

	equal(t, modeOf(t, linked).Type(), fs.ModeSymlink)
	equal(t, modeOf(t, disk), fs.ModeDir|0o700)
	equal(t, len(textsIn(t, disk+"/log")), 2)
	equal(t, modeOf(t, checkpoint).Type(), fs.ModeSymlink)
	equal(t, modeOf(t, moved), 0o600)
	if string(must(os.ReadFile(moved))(t)) == before {
		t.Fatal("the linked checkpoint was not renewed")
	}
}

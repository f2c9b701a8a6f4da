package migrate

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	raftlst "github.com/btrlog/btrlog/integrations/raft"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func lstat(t *testing.T, path string) fs.FileInfo {
	t.Helper()
	info, err := os.Lstat(path)
	must(t, err)
	return info
}

// The target is a link to a new file system, whose directory others may enter.
func TestKeepsTheDirectoryThatItWasGiven(t *testing.T) {
	file, logs := source(t, 1, 10)
	disk := t.TempDir()
	link := filepath.Join(t.TempDir(), "log")
	must(t, os.Symlink(disk, link), os.Chmod(disk, 0o751), os.Mkdir(filepath.Join(disk, "lost+found"), 0o700))
	before := lstat(t, disk)

	_, err := FromBolt(t.Context(), file, link, opt, nil)
	must(t, err)
	if after := lstat(t, disk); !os.SameFile(before, after) || after.Mode() != before.Mode() {
		t.Errorf("the directory was replaced, or has the mode %v instead of %v", after.Mode(), before.Mode())
	}
	if mode := lstat(t, link).Mode(); mode.Type() != fs.ModeSymlink {
		t.Errorf("the link has become %v", mode)
	}
	entries, err := os.ReadDir(disk)
	must(t, err)
	for _, e := range entries {
		if mode := lstat(t, filepath.Join(disk, e.Name())).Mode(); mode&0o077 != 0 {
			t.Errorf("%s has the mode %v, but only its owner can read the source", e.Name(), mode)
		}
	}
	mustCompare(t, disk, logs)
}

func TestANewDirectoryIsPrivate(t *testing.T) {
	file, _ := source(t, 1, 10)
	dir := filepath.Join(t.TempDir(), "data", "log")
	_, err := FromBolt(t.Context(), file, dir, opt, nil)
	must(t, err)
	if mode := lstat(t, dir).Mode(); mode.Perm() != 0o700 {
		t.Errorf("the directory has the mode %v, but only its owner can read the source", mode)
	}
}

func TestRefusesALinkToNowhere(t *testing.T) {
	file, _ := source(t, 1, 10)
	link := filepath.Join(t.TempDir(), "log")
	must(t, os.Symlink(filepath.Join(t.TempDir(), "unmounted", "log"), link))
	if _, err := FromBolt(t.Context(), file, link, opt, nil); err == nil || !strings.Contains(err.Error(), "mount") {
		t.Errorf("got %v", err)
	}
	if mode := lstat(t, link).Mode(); mode.Type() != fs.ModeSymlink {
		t.Errorf("the link has become %v", mode)
	}
}

// A migration into an existing directory ends with none, some or all of its files in their place.
func TestAHalfFilledDirectoryIsNoStore(t *testing.T) {
	file, logs := source(t, 1, 10)
	for moved, more := 0, true; more; moved++ {
		dir := t.TempDir()
		ctx, cancel := context.WithCancel(t.Context())
		if _, err := FromBolt(ctx, file, dir, opt, func(Report) { cancel() }); !errors.Is(err, context.Canceled) {
			t.Fatalf("a cancelled migration: %v", err)
		}
		draft := filepath.Join(dir, "INCOMPLETE")
		files, err := os.ReadDir(draft)
		must(t, err)
		for _, f := range files[:moved] {
			must(t, os.Rename(filepath.Join(draft, f.Name()), filepath.Join(dir, f.Name())))
		}
		more = moved < len(files)

		if s, err := raftlst.Open(dir, opt); err == nil {
			t.Fatal(violation.Errorf("a server can start with %d of %d files", moved, len(files)), s.Close())
		}
		_, err = FromBolt(t.Context(), file, dir, opt, nil)
		must(t, err)
		mustCompare(t, dir, logs)
	}
}

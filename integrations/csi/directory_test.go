package csi

import (
	"io/fs"
	"os"
	"testing"
)

func TestTheGivenDirectoryKeepsItsModeAndPublicationsArePrivate(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o751); err != nil {
		t.Fatal(err)
	}
	cfg := Node{Machine: "m1", Daemons: processes{}, Dir: dir, Cache: Cache{Bytes: 1 << 30}}
	if _, err := newNode(cfg); err != nil {
		t.Fatal(err)
	}
	var p publication
	if err := p.create(dir); err != nil {
		t.Fatal(err)
	}

	for path, want := range map[string]fs.FileMode{dir: 0o751, p.dir: 0o700} {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has the mode %v, want %v", path, got, want)
		}
	}
}

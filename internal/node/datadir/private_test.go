package datadir

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestAStartClosesADirectoryToOtherUsers(t *testing.T) {
	for neighbour, want := range map[string]fs.FileMode{"lost+found": 0o700, "postgresql": 0o755} {
		dir, _, _ := newDirs(t)
		run(t, "a", 1, dir)
		store := filepath.Join(dir, shardPrefix+"0")
		check(t, os.Mkdir(filepath.Join(dir, neighbour), 0o755))
		check(t, os.Chmod(dir, 0o755))
		check(t, os.Chmod(store, 0o755))

		run(t, "a", 1, dir)
		for path, want := range map[string]fs.FileMode{dir: want, store: 0o700} {
			info, err := os.Stat(path)
			check(t, err)
			if got := info.Mode().Perm(); got != want {
				t.Errorf("beside %s, %s has the mode %v, want %v", neighbour, path, got, want)
			}
		}
	}
}

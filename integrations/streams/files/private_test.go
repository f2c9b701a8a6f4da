package files

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestFilesArePrivateUnlessTheirDirectoryIsShared(t *testing.T) {
	for prepared, want := range map[fs.FileMode]fs.FileMode{0o755: 0, 0o755 | fs.ModeSetgid: 0o040} {
		top := t.TempDir()
		lake := directory(filepath.Join(top, "lake", "orders"))
		err := errors.Join(os.Chmod(top, prepared),
			lake.create(t.Context(), "part", []byte("tea"), func() error { return nil }))
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{filepath.Join(top, "lake"), lake.path("part")} {
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			if info.Mode()&0o044 != want {
				t.Errorf("below a directory with %v, %s has the mode %v", prepared, path, info.Mode())
			}
		}
	}
}

package localdir

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

func TestObjectsArePrivateUnlessTheirDirectoryIsShared(t *testing.T) {
	for prepared, want := range map[fs.FileMode]fs.FileMode{0o755: 0, 0o755 | fs.ModeSetgid: 0o040} {
		dir := t.TempDir()
		if err := os.Chmod(dir, prepared); err != nil {
			t.Fatal(err)
		}
		s, err := Open(dir, Options{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		if _, err := s.Put(t.Context(), "logs/orders", []byte("tea"), nil, objstore.Condition{}); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{s.path("logs/orders"), filepath.Dir(s.path("logs/orders"))} {
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			if info.Mode()&0o044 != want {
				t.Errorf("in a store with %v, %s has the mode %v", prepared, path, info.Mode())
			}
		}
	}
}

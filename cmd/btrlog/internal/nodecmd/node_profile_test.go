package nodecmd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestProfileNeverReplacesAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "cpu")
	end, err := profileCPU(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := end(); err != nil {
		t.Fatal(err)
	}
	if _, err := profileCPU(path); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a second profile gives %v", err)
	}
	if data, err := os.ReadFile(path); err != nil || len(data) == 0 {
		t.Errorf("the profile has %d bytes: %v", len(data), err)
	}
}

package files

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/realdata"
)

func TestASyncedFileIsWholeAndReplacesNothing(t *testing.T) {
	for _, size := range []int{0, 1, pieceBytes, 3*pieceBytes + 1} {
		path := filepath.Join(t.TempDir(), "file")
		body := make([]byte, size)
		realdata.Fill(body, realdata.Random, 1)
		if err := writeSynced(path, body); err != nil {
			t.Fatal(err)
		}
		if err := writeSynced(path, nil); !errors.Is(err, fs.ErrExist) {
			t.Errorf("a second write returns %v", err)
		}
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, body) {
			t.Errorf("wrote %d bytes, read %d: %v", size, len(got), err)
		}
	}
}

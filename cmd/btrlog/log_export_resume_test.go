package main

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestResumeCutsOffOnlyWhatTheLogCanReplace(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.fill("orders")
	path := filepath.Join(t.TempDir(), "orders.export")
	resume := "log export --resume --output " + path + " orders"
	read := func() []byte {
		data, err := os.ReadFile(path)
		rig.Must(t, err)
		return data
	}
	wantRefused := func(data []byte, why string) {
		rig.Must(t, os.WriteFile(path, data, 0o600))
		s.wantCode(1, resume, why)
		if now := read(); !bytes.Equal(now, data) {
			t.Errorf("the file had %d bytes, and has %d", len(data), len(now))
		}
	}

	s.do(resume)
	whole := read()
	damaged := bytes.Replace(whole, []byte("record 2"), []byte("recorD 2"), 1)
	rig.Must(t, os.WriteFile(path, damaged, 0o600))
	s.do(resume)
	if !bytes.Equal(read(), whole) {
		t.Error("the log has all records, and the export is not repaired")
	}

	wantRefused(slices.Concat(whole, whole), "follows the end marker")
	s.do("log trim --before 5 orders")
	wantRefused(damaged, "damaged after LSN 1")
}

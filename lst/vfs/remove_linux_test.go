package vfs

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// Whoever can still reach a removed file must find all of its data.
func TestRemoveGraduallySparesOtherUsers(t *testing.T) {
	want := bytes.Repeat([]byte("log "), 2*leastGradual/4)
	open := func(t *testing.T, name string) *os.File {
		f, err := os.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	for user, hold := range map[string]func(t *testing.T, name string) (read func() []byte){
		"descriptor": func(t *testing.T, name string) func() []byte {
			f := open(t, name)
			return func() []byte {
				got := make([]byte, len(want))
				n, _ := f.ReadAt(got, 0)
				return got[:n]
			}
		},
		"hard link": func(t *testing.T, name string) func() []byte {
			if err := os.Link(name, name+".backup"); err != nil {
				t.Fatal(err)
			}
			return func() []byte { got, _ := os.ReadFile(name + ".backup"); return got }
		},
		"mapping": func(t *testing.T, name string) func() []byte {
			f := open(t, name)
			m, err := syscall.Mmap(int(f.Fd()), 0, len(want), syscall.PROT_READ, syscall.MAP_SHARED)
			if err := errors.Join(err, f.Close()); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = syscall.Munmap(m) })
			return func() []byte { return m }
		},
	} {
		t.Run(user, func(t *testing.T) {
			name := filepath.Join(t.TempDir(), "segment")
			if err := os.WriteFile(name, want, 0o600); err != nil {
				t.Fatal(err)
			}
			read := hold(t, name)
			if err := OS.(GradualRemover).RemoveGradually(name, func(time.Duration) {}); err != nil {
				t.Fatal(err)
			}
			if got := read(); !bytes.Equal(got, want) {
				t.Errorf("%d of %d bytes are left", len(got), len(want))
			}
			if _, err := os.Stat(name); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the file is still there: %v", err)
			}
		})
	}
}

func TestRemoveGraduallyPauses(t *testing.T) {
	name := filepath.Join(t.TempDir(), "segment")
	// The file is sparse. It has so many steps that even the fastest file system needs a pause.
	if err := errors.Join(os.WriteFile(name, nil, 0o600), os.Truncate(name, 20_000*freeStep)); err != nil {
		t.Fatal(err)
	}
	remover, pauses := OS.(GradualRemover), 0
	if err := remover.RemoveGradually(name, func(time.Duration) { pauses++ }); err != nil || pauses == 0 {
		t.Errorf("%d pauses, error %v", pauses, err)
	}
	if err := remover.RemoveGradually(name, nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the second removal returned %v", err)
	}
}

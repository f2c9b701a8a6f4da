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
			if err := OS.(GradualRemover).RemoveGradually(name, func(time.Duration) bool { return true }); err != nil {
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
	// These sparse files have so many steps that even the fastest file system needs a pause.
	create := func() *os.File {
		f, err := os.Create(filepath.Join(t.TempDir(), "segment"))
		if err == nil {
			err = f.Truncate(20_000 * freeStep)
		}
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	probe, f, want := create(), create(), 0
	if err := os.Remove(probe.Name()); err != nil {
		t.Fatal(err)
	}
	if orphanBytes(int(probe.Fd())) > 0 { // otherwise this file system frees files at once
		want = 1
	}
	if err := errors.Join(probe.Close(), f.Close()); err != nil {
		t.Fatal(err)
	}
	remover, pauses := OS.(GradualRemover), 0
	err := remover.RemoveGradually(f.Name(), func(time.Duration) bool { pauses++; return false })
	if err != nil || pauses != want {
		t.Errorf("%d pauses, want %d; error %v", pauses, want, err)
	}
	if err := remover.RemoveGradually(f.Name(), nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the second removal returned %v", err)
	}
}

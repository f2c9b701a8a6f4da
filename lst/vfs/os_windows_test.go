package vfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// hold opens a file as a program does that lets others read it, but neither write nor remove it.
func hold(t *testing.T, name string) syscall.Handle {
	t.Helper()
	p, err := syscall.UTF16PtrFromString(name)
	if err != nil {
		t.Fatal(err)
	}
	h, err := syscall.CreateFile(p, syscall.GENERIC_READ, syscall.FILE_SHARE_READ, nil, syscall.OPEN_EXISTING, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// A file that another program keeps for itself is told from one that is broken, and is free when
// that program has closed it.
func TestFileInUse(t *testing.T) {
	name := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(name, []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	h := hold(t, name)
	_, openErr := OS.Open(name, 0)
	removeErr := OS.Remove(name)
	if err := syscall.CloseHandle(h); err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{"open": openErr, "remove": removeErr} {
		var p *fs.PathError
		if !errors.Is(err, ErrInUse) || !errors.As(err, &p) || p.Path != name {
			t.Errorf("%s: %v, want ErrInUse with the path", what, err)
		}
	}
	if err := OS.Remove(name); err != nil {
		t.Errorf("remove after the other program has closed it: %v", err)
	}
}

// A backup program reads all files of the directory, the lock too.
func TestLockFileIsReadable(t *testing.T) {
	name := filepath.Join(t.TempDir(), "LOCK")
	l, err := OS.Lock(name)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := os.WriteFile(name, []byte("text"), 0o644); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(name); err != nil || string(b) != "text" {
		t.Errorf("the lock file reads as %q, %v", b, err)
	}
}

// Callers tell a full disk and scarce handles from other errors by the names of package syscall.
func TestErrorsHaveTheirNames(t *testing.T) {
	for code, want := range map[syscall.Errno]error{
		112:  syscall.ENOSPC,
		39:   syscall.ENOSPC,
		1295: syscall.EDQUOT,
		4:    syscall.EMFILE,
		1455: syscall.ENOMEM,
		32:   ErrInUse,
		2:    fs.ErrNotExist,
		80:   fs.ErrExist,
	} {
		err := classify(&os.PathError{Op: "write", Path: `C:\f`, Err: code})
		if !errors.Is(err, want) || !errors.Is(err, code) || !strings.Contains(err.Error(), `C:\f`) {
			t.Errorf("code %d: %v, want %v, the code and the path", uint32(code), err, want)
		}
	}
	if err := classify(nil); err != nil {
		t.Error(err)
	}
}

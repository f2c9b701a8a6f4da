package vfs

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// mapped returns a file of random bytes, which has been read so often that it is mapped, and a way
// to write to it.
func mapped(t *testing.T, size int) (*osFile, *os.File, []byte) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "f")
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(data) // never fails
	if err := os.WriteFile(name, data, 0o644); err != nil {
		t.Fatal(err)
	}
	w, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	f, err := OS.Open(name, ReadOnly)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	o := f.(*osFile)
	for range mappedAfter {
		if _, err := o.ReadAt(make([]byte, 1), 0); err != nil {
			t.Fatal(err)
		}
	}
	if o.small.m.Load() == nil {
		t.Fatal("the file is not mapped")
	}
	return o, w, data
}

// Many readers beside a writer that appends get the bytes of the file, by whichever way.
func TestMappedReads(t *testing.T) {
	o, w, data := mapped(t, 10*mappedPage+100)
	more := make([]byte, 20*mappedPage)
	_, _ = rand.NewChaCha8([32]byte{2}).Read(more) // never fails
	all := append(bytes.Clone(data), more...)
	var wg sync.WaitGroup
	for seed := range uint64(4) {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(seed, 0))
			for range 20_000 {
				off := r.IntN(len(data))
				p := make([]byte, 1+r.IntN(min(2*mappedPage, len(data)-off)))
				if n, err := o.ReadAt(p, int64(off)); n != len(p) || err != nil || !bytes.Equal(p, all[off:off+n]) {
					t.Errorf("%d of %d bytes at %d are wrong: %v", n, len(p), off, err)
					return
				}
			}
		})
	}
	for at := 0; at < len(more); at += 1000 {
		if _, err := w.WriteAt(more[at:min(at+1000, len(more))], int64(len(data)+at)); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
	p := make([]byte, 100)
	for range 2 { // the second one may come from the mapping
		off := int64(len(all) - 100)
		if _, err := o.ReadAt(p, off); err != nil || !bytes.Equal(p, all[off:]) {
			t.Fatalf("behind the old end: %v", err)
		}
		if n, err := o.ReadAt(p, off+1); n != 99 || !errors.Is(err, io.EOF) {
			t.Fatalf("over the end: %d bytes, %v", n, err)
		}
	}
}

// Only what was read a moment ago comes from the mapping.
func TestMappedReadsKnowWhatIsInMemory(t *testing.T) {
	o, _, data := mapped(t, 4*mappedPage)
	m, p := o.small.m.Load(), make([]byte, 100)
	const off = mappedPage - 50 // over the end of a page
	if m.read(p, off) {
		t.Error("a page that was never read comes from the mapping")
	}
	if _, err := o.ReadAt(p, off); err != nil {
		t.Fatal(err)
	}
	clear(p)
	if !m.read(p, off) || !bytes.Equal(p, data[off:off+100]) {
		t.Error("what was just read does not come from the mapping")
	}
	m.began.Add(-int64(mappedAge) - 1)
	if m.read(p, off) {
		t.Error("what was read long ago comes from the mapping")
	}
}

// The system ends a program that reads a mapped page after the end of the file. Here it is an
// error.
func TestMappedReadOfATruncatedFile(t *testing.T) {
	o, w, _ := mapped(t, 4*mappedPage)
	p := make([]byte, 10)
	for range 2 {
		if _, err := o.ReadAt(p, 3*mappedPage); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Truncate(mappedPage); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if n, err := o.ReadAt(p, 3*mappedPage); n != 0 || !errors.Is(err, io.EOF) {
			t.Errorf("%d bytes, %v", n, err)
		}
	}
	if _, err := o.ReadAt(p, 0); err != nil {
		t.Error(err)
	}
}

// Appends at a place that Ready has prepared are in the file, for every reader, whether they go
// through the mapping or not; and they do until the place is synced, used up or old.
func TestMappedWrites(t *testing.T) {
	const size, unit = 1 << 20, 32 << 10
	name := filepath.Join(t.TempDir(), "f")
	f, err := OS.Create(name, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	reserved := f.Allocate(size) == nil
	o := f.(*osFile)
	want := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{3}).Read(want) // never fails
	through := 0
	for at, ready := 0, 0; at < size; {
		n := min(1+at%300, size-at)
		if at+n > ready && o.ReadyBytes(false) > 0 {
			from := max(at, ready)
			ready = min((at+n+unit-1)&^(unit-1), size)
			from = max(from, ready-unit)
			if err := o.Ready(int64(from), ready-from); err != nil {
				t.Fatal(err)
			}
		}
		if o.window.to.Load() != 0 {
			through++
		}
		if _, err := o.WriteAt(want[at:at+n], int64(at)); err != nil {
			t.Fatal(err)
		}
		switch at % 1000 {
		case 0:
			if err := o.Sync(); err != nil {
				t.Fatal(err)
			}
		case 1:
			o.window.since.Add(-int64(windowAge) - 1)
		}
		at += n
	}
	if can := reserved && o.ReadyBytes(false) > 0; can != (through > 0) {
		t.Errorf("%d writes went through the mapping; possible here: %v", through, can)
	}
	if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the file holds other bytes; %v", err)
	}
}

// A store to a page that is no more part of the file is an ordinary write.
func TestMappedWriteToATruncatedFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "f")
	f, err := OS.Create(name, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	o := f.(*osFile)
	_ = o.Allocate(1 << 20) // where that is not possible, all writes are ordinary ones
	if err := o.Ready(0, 4*mappedPage); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(name, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := o.WriteAt([]byte("here"), 2*mappedPage); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(name); err != nil || len(got) != 2*mappedPage+4 || string(got[2*mappedPage:]) != "here" {
		t.Errorf("the file has %d bytes; %v", len(got), err)
	}
}

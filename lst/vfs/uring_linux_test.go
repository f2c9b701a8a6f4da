//go:build amd64 || arm64

package vfs

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// eachQueue runs a test with threads, and with io_uring unless the machine forbids it. The function
// woken blocks until the queue has signalled a result.
func eachQueue(t *testing.T, fsys FS, test func(t *testing.T, q Queue, woken func())) {
	for _, name := range []string{"threads", "uring"} {
		t.Run(name, func(t *testing.T) {
			fd, _, errno := syscall.Syscall(syscall.SYS_EVENTFD2, 0, syscall.O_CLOEXEC, 0)
			if errno != 0 {
				t.Fatal(errno)
			}
			event := os.NewFile(fd, "event")
			defer func() { _ = event.Close() }()
			q, err := NewURing(fsys, int(fd))
			if err != nil && !errors.Is(err, os.ErrPermission) && !errors.Is(err, errors.ErrUnsupported) {
				t.Fatal(err)
			}
			if err == nil && name == "threads" {
				_ = q.Close()
			}
			if err != nil || name == "threads" {
				one := []byte{1, 7: 0}
				q = NewThreadQueue(func() { _, _ = event.Write(one) })
			}
			count := make([]byte, 8)
			test(t, q, func() { _, _ = event.Read(count) })
			if err := q.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

func createFile(t *testing.T, fsys FS) (File, string) {
	name := filepath.Join(t.TempDir(), "f")
	f, err := fsys.Create(name, DSync)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f, name
}

func TestQueueWritesAndWakes(t *testing.T) {
	for _, fsys := range []FS{OS, Delayed(100 * time.Microsecond)} {
		eachQueue(t, fsys, func(t *testing.T, q Queue, woken func()) {
			f, name := createFile(t, fsys)
			var want []byte
			for round := range 5 { // the rings wrap around
				for slot := range QueueDepth {
					p := bytes.Repeat([]byte{byte(1 + round*QueueDepth + slot)}, 512)
					q.Start(slot, f, p, int64(len(want)))
					want = append(want, p...)
				}
				for seen := 0; seen != 1<<QueueDepth-1; {
					if r, ok := q.Next(round%2 == 0); !ok {
						woken()
					} else if r.Err != nil || seen&(1<<r.Slot) != 0 {
						t.Fatalf("%+v after the slots %b", r, seen)
					} else {
						seen |= 1 << r.Slot
					}
				}
			}
			if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("the file has %d bytes, want %d: %v", len(got), len(want), err)
			}
			if n := testing.AllocsPerRun(20, func() { q.Start(0, f, want[:512], 0); q.Next(true) }); n > 0 {
				t.Errorf("%v allocations for a write", n)
			}
		})
	}
}

func TestQueueReportsAFailedWrite(t *testing.T) {
	eachQueue(t, OS, func(t *testing.T, q Queue, _ func()) {
		_, name := createFile(t, OS)
		readOnly, err := OS.Open(name, ReadOnly)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = readOnly.Close() }()
		disk := NewMem(MemOptions{}) // a file that io_uring cannot write
		other, _ := disk.Create("/f", 0)
		disk.Inject(Fault{Ops: OpWrite, Err: syscall.EIO})
		for f, want := range map[File]error{readOnly: syscall.EBADF, other: syscall.EIO} {
			q.Start(3, f, []byte("x"), 0)
			if r, _ := q.Next(true); r.Slot != 3 || !errors.Is(r.Err, want) {
				t.Errorf("%+v, want %v", r, want)
			}
		}
	})
}

func TestAwaitWritesWaitsUntilTheFileIsClosed(t *testing.T) {
	f, name := createFile(t, OS)
	if err := (osFS{}).AwaitWrites(name, 0); err != nil || !f.(*osFile).announceWrites() {
		t.Fatalf("a file without writes: %v", err)
	}
	if err := (osFS{}).AwaitWrites(name, 0); !errors.Is(err, ErrLocked) {
		t.Fatalf("a file that may have writes in flight: %v", err)
	}
	if err := errors.Join(f.Close(), osFS{}.AwaitWrites(name, time.Minute)); err != nil {
		t.Fatal(err)
	}
}

package floor

import (
	"fmt"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// Files measures a device's throughput with several concurrent writers. Each writer makes synced
// writes to its own preallocated, zeroed file.
type Files struct{ fds []int }

// OpenFiles creates count files in dir.
func OpenFiles(dir string, count int) (*Files, error) {
	f := &Files{}
	for i := range count {
		fd, err := prepare(filepath.Join(dir, fmt.Sprintf("file%d", i)))
		if err != nil {
			f.Close()
			return nil, err
		}
		f.fds = append(f.fds, fd)
	}
	return f, nil
}

// Write writes records of the given size to all files for the given time. It returns the bytes per
// second per file.
func (f *Files) Write(record int, length time.Duration) (perSecond float64, err error) {
	size := blocks(record)
	wrote, errs := make([]int, len(f.fds)), make([]error, len(f.fds))
	began := time.Now()
	var wg sync.WaitGroup
	for i, fd := range f.fds {
		wg.Go(func() {
			b := aligned(size)
			for off := 0; time.Since(began) < length && errs[i] == nil; off = (off + size) % (fileBytes / size * size) {
				_, errs[i] = syscall.Pwrite(fd, b, int64(off))
				wrote[i] += record
			}
		})
	}
	wg.Wait()
	sum := 0
	for i, n := range wrote {
		if errs[i] != nil {
			return 0, errs[i]
		}
		sum += n
	}
	return float64(sum) / float64(len(f.fds)) / time.Since(began).Seconds(), nil
}

// Close closes the files but does not remove them.
func (f *Files) Close() {
	for _, fd := range f.fds {
		_ = syscall.Close(fd) // nothing is in the page cache
	}
}

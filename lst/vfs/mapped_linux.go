package vfs

import (
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// Small buffered reads and appends use a memory mapping, because a system call takes several times
// as long as the copy. Both paths use the page cache, so they behave the same if the process is
// killed. A mapping has two drawbacks.
//
// First, a page fault blocks the thread without the Go scheduler knowing. No other goroutine can
// use that CPU meanwhile, and garbage collection waits too. Faults occur on pages that are not in
// memory, and on stores to pages that were written back. A page is therefore read through the
// mapping only if pread(2) has read it no longer than mappedAge ago. Such a page is still in memory
// unless memory is very tight. A page is written through the mapping only if Ready has prepared it
// no longer than windowAge ago, and there has been no Sync since.
//
// Second, an I/O error, a full disk or a truncated file raises a signal. The code catches the
// signal and falls back to the system call, which returns the proper error.

const (
	mappedPage = 4096
	// maxMappedBytes is the size up to which reads and writes go through the mapping, in bytes.
	maxMappedBytes = SmallRead
	// mappedAfter is the number of small reads after which a file is mapped.
	mappedAfter = 64
	mappedAge   = 10 * time.Second
	windowAge   = time.Second
)

// mappedFile is the mapping of a read-only file. The zero value never maps the file.
type mappedFile struct {
	may   bool
	reads atomic.Uint32 // small reads before the file is mapped
	m     atomic.Pointer[mapping]
}

// read fills p from the given offset. If it returns false, the caller must use pread(2).
func (f *mappedFile) read(p []byte, off int64) bool {
	m := f.m.Load()
	return m != nil && len(p) <= maxMappedBytes && m.read(p, off)
}

// saw records that pread(2) has returned n bytes at the given offset.
func (f *mappedFile) saw(fd int, off int64, n int) {
	if !f.may || n > maxMappedBytes {
		return
	}
	if m := f.m.Load(); m != nil {
		m.saw(off, off+int64(n))
	} else if f.reads.Add(1) == mappedAfter {
		f.m.Store(newMapping(fd))
	}
}

// close unmaps the file. No read may be in progress.
func (f *mappedFile) close() {
	if m := f.m.Swap(nil); m != nil {
		_ = syscall.Munmap(m.data) // there is nothing to do about an error
	}
}

// mapping is a memory-mapped file.
type mapping struct {
	data  []byte
	end   atomic.Int64    // the file is at least this long
	seen  []atomic.Uint32 // a bit for each page that pread(2) has returned since began
	began atomic.Int64    // nanoseconds since mappedEpoch
}

var mappedEpoch = time.Now()

// newMapping maps a file. It returns nil if that is not possible.
func newMapping(fd int) *mapping {
	data, size := mapFile(fd, syscall.PROT_READ)
	if data == nil {
		return nil
	}
	// Disable read-ahead for evicted pages, because the next read is unlikely to be nearby.
	_ = syscall.Madvise(data, syscall.MADV_RANDOM) // a hint
	m := &mapping{data: data, seen: make([]atomic.Uint32, (len(data)/mappedPage+31)/32)}
	m.end.Store(size)
	m.began.Store(int64(time.Since(mappedEpoch)))
	return m
}

// saw records that pread(2) has returned the bytes in [off, end).
func (m *mapping) saw(off, end int64) {
	if end > int64(len(m.data)) {
		return
	}
	for have := m.end.Load(); have != 0 && have < end && !m.end.CompareAndSwap(have, end); have = m.end.Load() {
	}
	for page := off / mappedPage; page*mappedPage < end; page++ {
		if w, bit := &m.seen[page/32], uint32(1)<<(page%32); w.Load()&bit == 0 {
			w.Or(bit)
		}
	}
}

// read fills p from the given offset. If it returns false, the caller must use pread(2).
func (m *mapping) read(p []byte, off int64) (ok bool) {
	m.forgetOld()
	return m.has(off, len(p)) && m.copy(p, off)
}

// forgetOld forgets the pages that were read too long ago.
func (m *mapping) forgetOld() {
	if now := int64(time.Since(mappedEpoch)); now-m.began.Load() > int64(mappedAge) {
		m.began.Store(now)
		for i := range m.seen {
			m.seen[i].Store(0)
		}
	}
}

// has reports whether n bytes at the given offset may be read through the mapping.
func (m *mapping) has(off int64, n int) bool {
	end := off + int64(n)
	if off < 0 || end > m.end.Load() {
		return false
	}
	for page := off / mappedPage; page*mappedPage < end; page++ {
		if m.seen[page/32].Load()&(1<<(page%32)) == 0 {
			return false
		}
	}
	return true
}

// Gather implements Gatherer.
func (o *osFile) Gather(dst []byte, parts []Part) {
	m := o.small.m.Load()
	if m == nil {
		return
	}
	m.forgetOld()
	for i := range parts {
		p := &parts[i]
		p.Copied = p.Len > 0 && p.Len <= maxMappedBytes && m.has(p.Off, p.Len)
	}
	if _, ok := m.copyParts(dst, parts); !ok {
		m.end.Store(0)
		for i := range parts {
			parts[i].Copied = false
		}
	}
}

// copyParts copies the marked parts. It returns false on a memory fault.
//
// It first loads a few bytes of each part in a tight loop, so that the processor waits for all
// their cache misses at once. The result sum only keeps the compiler from removing those loads.
//
//go:noinline
func (m *mapping) copyParts(dst []byte, parts []Part) (sum byte, ok bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if !ok {
			_ = recover() // it can only be the fault
		}
	}()
	for _, p := range parts {
		if p.Copied {
			sum += m.data[p.Off] + m.data[p.Off+int64(p.Len/2)] + m.data[p.Off+int64(p.Len-1)]
		}
	}
	for _, p := range parts {
		if p.Copied {
			copy(dst[:p.Len], m.data[p.Off:])
		}
		dst = dst[p.Len:]
	}
	return sum, true
}

// copy fills p with the bytes at the given offset. On a fault, it disables the mapping and returns
// false.
func (m *mapping) copy(p []byte, off int64) bool {
	if !copyMapped(p, m.data[off:]) {
		m.end.Store(0)
		return false
	}
	return true
}

// copyMapped copies to or from a mapping. It returns false on a memory fault.
func copyMapped(to, from []byte) (ok bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if !ok {
			_ = recover() // it can only be the fault
		}
	}()
	copy(to, from)
	return true
}

// appendWindow is the part of a file that Ready has prepared for appends.
type appendWindow struct {
	data  []byte // the mapped file, or nil
	tried bool   // mapping was attempted
	from  atomic.Int64
	to    atomic.Int64 // 0: nothing is prepared; the other fields are set before it
	since atomic.Int64 // nanoseconds since mappedEpoch
}

// prepare asks the kernel to make n bytes at off resident and writable. The bytes must exist and
// lie after all previously prepared ranges. Only one goroutine at a time may call prepare, but
// writes to earlier ranges may be in progress.
func (a *appendWindow) prepare(fd int, off int64, n int) {
	if !a.tried {
		a.tried = true
		a.data, _ = mapFile(fd, syscall.PROT_READ|syscall.PROT_WRITE)
	}
	end := off + int64(n)
	first, last := off&^(mappedPage-1), (end+mappedPage-1)&^(mappedPage-1)
	if last > int64(len(a.data)) {
		return
	}
	const populateWrite = 23 // MADV_POPULATE_WRITE, since Linux 5.14
	if syscall.Madvise(a.data[first:last], populateWrite) == nil {
		a.from.Store(off)
		a.since.Store(int64(time.Since(mappedEpoch)))
		a.to.Store(end)
	}
}

// forget is called before the file is written back.
func (a *appendWindow) forget() { a.to.Store(0) }

// write stores p at off. If it returns false, the caller must use pwrite(2).
func (a *appendWindow) write(p []byte, off int64) bool {
	if to := a.to.Load(); to == 0 || off < a.from.Load() || off+int64(len(p)) > to {
		return false
	}
	if int64(time.Since(mappedEpoch))-a.since.Load() > int64(windowAge) || !copyMapped(a.data[off:], p) {
		a.forget()
		return false
	}
	return true
}

func (a *appendWindow) close() {
	if a.data != nil {
		_ = syscall.Munmap(a.data) // there is nothing to do about an error
		a.data = nil
	}
}

// mapFile maps a file, including the reserved space after its end, into which the file may grow. It
// returns nil if that is not possible. The argument size is the length of the file.
func mapFile(fd, protection int) (data []byte, size int64) {
	var st syscall.Stat_t
	if syscall.Fstat(fd, &st) != nil || st.Size == 0 || unsafe.Sizeof(uintptr(0)) < 8 {
		return nil, 0
	}
	most := (max(st.Size, st.Blocks*512) + mappedPage - 1) &^ (mappedPage - 1)
	data, err := syscall.Mmap(fd, 0, int(most), protection, syscall.MAP_SHARED)
	if err != nil {
		return nil, 0
	}
	return data, st.Size
}

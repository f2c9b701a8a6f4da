package vfs

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/internal/base/btrfs"
)

// ext4Magic, xfsMagic and tmpfsMagic are file system types, as statfs reports them.
const ext4Magic, xfsMagic, tmpfsMagic = unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.TMPFS_MAGIC

// sectorBytes is the smallest block that a device has.
const sectorBytes = 512

func openOS(name string, mode int, flag Flag) (File, error) {
	if flag&Direct != 0 {
		mode |= syscall.O_DIRECT
	}
	if flag&DSync != 0 && syncing {
		mode |= syscall.O_DSYNC
	}
	f, err := os.OpenFile(name, mode, 0o600)
	if err != nil {
		if flag&Direct != 0 && errors.Is(err, syscall.EINVAL) {
			// O_CREAT|O_DIRECT on a file system without direct I/O leaves the
			// empty file behind; the caller retries without Direct.
			if mode&os.O_EXCL != 0 {
				_ = os.Remove(name)
			}
			return nil, fmt.Errorf("%w: %s", ErrNoDirect, name)
		}
		return nil, err
	}
	if mode&os.O_CREATE != 0 {
		if err := btrfs.EnableChecksums(f); err != nil {
			return nil, errors.Join(err, f.Close(), os.Remove(name))
		}
	}
	o := &osFile{f: f, fd: int(f.Fd()), block: 1}
	if flag&Direct != 0 {
		o.block = directAlign(f)
	}
	if flag&(ReadOnly|Direct|DSync) == 0 {
		o.ready = readiness(o.fd)
	}
	o.small.may = flag&(ReadOnly|Direct) == ReadOnly
	return o, nil
}

// zeros is the buffer that Ready writes, the size of one large folio. In a benchmark of 2,240-byte
// writes on ext4, 16 KiB was slower, and 64 or 256 KiB was no faster.
var zeros [32 << 10]byte

// ReadyBytes implements Readier.
func (o *osFile) ReadyBytes(synced bool) int {
	if synced {
		return o.ready.synced
	}
	return o.ready.written
}

// Ready implements Readier.
func (o *osFile) Ready(off int64, n int) error {
	o.window.forget()
	_, err := o.WriteAt(zeros[:n], off)
	if err == nil {
		o.window.prepare(o.fd, off, n)
	}
	return err
}

// readiness returns the units in which pre-zeroing speeds up appends to a file.
//
// Synced appends benefit because the file's length changes only once per unit. After each such
// change, a sync must also commit the journal, which takes longer than writing the data. This
// applies to ext4 and xfs, but tmpfs has no journal.
//
// Unsynced appends benefit because they can use a mapping instead of a system call (appendWindow).
// Copy-on-write file systems are excluded.
func readiness(fd int) (r readyUnits) {
	var fs syscall.Statfs_t
	if syscall.Fstatfs(fd, &fs) != nil || fs.Type != ext4Magic && fs.Type != xfsMagic && fs.Type != tmpfsMagic {
		return r
	}
	if fs.Type != tmpfsMagic {
		r.synced = len(zeros)
	}
	if atLeast(5, 14) { // MADV_POPULATE_WRITE
		r.written = len(zeros)
	}
	return r
}

// Warm implements Warmer.
func (o *osFile) Warm(off, n int64) {
	// The kernel limits each request to its read-ahead size, which is almost always at least 128
	// KiB.
	const atOnce = 128 << 10
	for end := off + n; off < end; off += atOnce {
		if unix.Fadvise(o.fd, off, min(atOnce, end-off), unix.FADV_WILLNEED) != nil {
			return
		}
	}
	runtime.KeepAlive(o)
}

// kernel returns the version of the running kernel, or zeros if it cannot be parsed.
var kernel = sync.OnceValue(func() (v [2]int) {
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		_, _ = fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &v[0], &v[1]) // what is missing stays zero
	}
	return v
})

func atLeast(major, minor int) bool {
	v := kernel()
	return v[0] > major || v[0] == major && v[1] >= minor
}

// ReadAt and WriteAt bypass the reference counting of os.File, which costs as much as a small
// cached read. This is safe because File requires that Close follows the last use. KeepAlive stops
// the garbage collector from closing the file during a call.

func (o *osFile) ReadAt(p []byte, off int64) (int, error) {
	if o.small.read(p, off) {
		return len(p), nil
	}
	got := 0
	for {
		n, err := syscall.Pread(o.fd, p[got:], off+int64(got))
		runtime.KeepAlive(o)
		if n > 0 {
			got += n
		}
		switch {
		case err == syscall.EINTR:
		case err != nil:
			return got, &os.PathError{Op: "read", Path: o.f.Name(), Err: err}
		case got == len(p):
			o.small.saw(o.fd, off, got)
			return got, nil
		case n == 0:
			return got, io.EOF
		}
	}
}

func (o *osFile) WriteAt(p []byte, off int64) (int, error) {
	if o.window.write(p, off) {
		return len(p), nil
	}
	// Unlike time.Sleep, this blocks the thread as a slow write does, and is not rounded to 1 ms.
	for left := syscall.NsecToTimespec(int64(o.delay)); o.delay > 0 && syscall.Nanosleep(&left,
		&left) == syscall.EINTR; {
	}
	put, err := o.pwrite(p, off)
	if err != nil {
		return o.writeAgain(p, off, put, err)
	}
	return put, nil
}

// writeAgain repeats a write that has failed, if the cushion can help.
func (o *osFile) writeAgain(p []byte, off int64, put int, err error) (int, error) {
	err = o.cushion.repeat(err, len(p), func() (err error) {
		put, err = o.pwrite(p, off)
		return err
	})
	return put, err
}

func (o *osFile) pwrite(p []byte, off int64) (int, error) {
	put := 0
	for {
		n, err := syscall.Pwrite(o.fd, p[put:], off+int64(put))
		runtime.KeepAlive(o)
		if n > 0 {
			put += n
		}
		switch {
		case err == syscall.EINTR:
		case err != nil:
			return put, &os.PathError{Op: "write", Path: o.f.Name(), Err: err}
		case put == len(p):
			return put, nil
		case n == 0:
			return put, io.ErrUnexpectedEOF
		}
	}
}

// directAlign returns the alignment for direct I/O (statx with STATX_DIOALIGN, Linux 6.1). It
// returns 4096 if the kernel does not report one.
func directAlign(f *os.File) int {
	// tmpfs reports none because it needs none. Padding each commit to 4 KiB would waste memory.
	var fs syscall.Statfs_t
	if syscall.Fstatfs(int(f.Fd()), &fs) == nil && fs.Type == tmpfsMagic {
		return sectorBytes
	}
	const fallback = 4096
	var st unix.Statx_t
	if unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_DIOALIGN, &st) != nil {
		return fallback
	}
	align := int(max(st.Dio_mem_align, st.Dio_offset_align, sectorBytes))
	if st.Mask&unix.STATX_DIOALIGN == 0 || st.Dio_offset_align == 0 || align > 4096 || align&(align-1) != 0 {
		return fallback
	}
	return align
}

func dataSync(f *os.File) error {
	for syncing {
		err := syscall.Fdatasync(int(f.Fd()))
		if err != syscall.EINTR {
			if err != nil {
				return &os.PathError{Op: "fdatasync", Path: f.Name(), Err: err}
			}
			return nil
		}
	}
	return nil
}

func allocate(f *os.File, size int64) error {
	for {
		err := syscall.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size)
		switch err {
		case nil:
			return nil
		case syscall.EINTR:
		case syscall.EOPNOTSUPP, syscall.ENOSYS:
			return ErrNotSupported
		default:
			return &os.PathError{Op: "fallocate", Path: f.Name(), Err: err}
		}
	}
}

func lockFile(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

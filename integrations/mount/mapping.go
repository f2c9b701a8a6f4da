package mount

import (
	"fmt"
	"os"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const noMappings = "this kernel refuses shared mappings on the mount with ENODEV, which stops SQLite in WAL mode, " +
	"LMDB and LevelDB; they need Linux 6.6"

func (c *conn) hasMappings() bool { return c.fs.pageCache.isOn() || allowsMappings(c.init) }

// allowsMappings reports whether the kernel's first request offers shared mappings of files that
// otherwise bypass the page cache.
func allowsMappings(init []byte) bool {
	var in fuse.InitIn
	copy(unsafe.Slice((*byte)(unsafe.Pointer(&in)), unsafe.Sizeof(in)), init)
	return in.Flags64()&fuse.CAP_DIRECT_IO_ALLOW_MMAP != 0
}

// kernelReadAhead returns the limit on the kernel's read-ahead for mappings, or 0 for none. Older
// kernels drop a cached page only before a write call. If they read the page ahead during the call,
// a mapping would keep its old content.
func kernelReadAhead() int {
	var name unix.Utsname
	var major int
	if unix.Uname(&name) == nil {
		_, _ = fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d", &major) // If in doubt, it is old.
	}
	if major >= 7 {
		return 0
	}
	return os.Getpagesize()
}

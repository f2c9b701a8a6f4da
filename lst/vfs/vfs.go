// Package vfs is the file system interface of the lst storage engine. The engine does all disk I/O
// through FS and File, so tests can replace the disk.
//
// OS is the real file system. Mem is an in-memory disk for tests. When Mem simulates a crash, it
// keeps all synced data and a random part of the rest. It can also return errors, fill up, or
// ignore syncs.
package vfs

import (
	"errors"
	"io"
	"time"
)

// Flag controls how a file is opened. The zero value opens it for buffered reading and writing.
type Flag uint8

const (
	// ReadOnly opens without write permission.
	ReadOnly Flag = 1 << iota
	// Direct bypasses the page cache (O_DIRECT). The buffer address, offset and length of each
	// write must be multiples of File.BlockSize. If the file system has no direct I/O, opening
	// fails with ErrNoDirect, and the caller can retry without this flag.
	Direct
	// DSync makes every WriteAt durable before it returns (O_DSYNC).
	DSync
	// Preparing marks a file that is still being given its space. Like a file from Create, it
	// never uses a [Cushion].
	Preparing
)

var (
	// ErrNoDirect means that the file system has no direct I/O.
	ErrNoDirect = errors.New("vfs: direct I/O is not supported by this file system")
	// ErrLocked means that another process or store holds the lock file.
	ErrLocked = errors.New("vfs: lock is held by another writer")
	// ErrInUse means that another program, such as a backup tool, has opened the file exclusively.
	// The file cannot be opened or removed until that program closes it. This error occurs only on
	// Windows.
	ErrInUse = errors.New("vfs: file is in use by another program")
	// ErrNotSupported means that Allocate cannot reserve space on this file system.
	ErrNotSupported = errors.New("vfs: not supported by this file system")
)

// FS is a file system. Its methods are safe for concurrent use, and names are full paths. Use
// errors.Is to test for an absent file (fs.ErrNotExist), a full disk (syscall.ENOSPC), or a file
// that another program has opened exclusively (ErrInUse).
type FS interface {
	// MkdirAll creates dir and any missing parents. They are durable when the call returns.
	MkdirAll(dir string) error
	// Create creates a file and opens it for reading and writing. It fails if the file exists. The
	// directory entry is durable only after SyncDir.
	Create(name string, flag Flag) (File, error)
	// Open opens an existing file.
	Open(name string, flag Flag) (File, error)
	// Remove unlinks a file. Open descriptors stay readable.
	Remove(name string) error
	// List returns the base names of the entries of dir in ascending order.
	List(dir string) ([]string, error)
	// SyncDir makes file creations and removals in dir durable.
	SyncDir(dir string) error
	// Lock acquires an exclusive lock on the named file, and creates the file if necessary. If the
	// lock is already held, Lock returns ErrLocked without waiting. Close the result to release the
	// lock.
	Lock(name string) (io.Closer, error)
}

// GradualRemover is an FS that can spread out the work of freeing a large file. Freeing it at once
// may stall the device, especially if the file system is mounted with the option "discard".
type GradualRemover interface {
	// RemoveGradually is like Remove, but frees the file's space in steps. Between steps, it calls
	// pause with the time that it has worked since the previous call. If pause returns false, the
	// rest is freed at once.
	RemoveGradually(name string, pause func(time.Duration) bool) error
}

// Checksummer is an FS that keeps checksums of the contents of files, but on which a file may lack
// them. That is so for a file with the attribute C on btrfs. No file from Create has it.
type Checksummer interface {
	// MayLackChecksums reports whether the other methods apply to the files in dir.
	MayLackChecksums(dir string) bool
	// LacksChecksums reports whether a file must be written anew to get checksums.
	LacksChecksums(name string) (bool, error)
	// Replace atomically puts another file in the place of the named one. That is durable only
	// after SyncDir.
	Replace(name, with string) error
	// FreeBytes returns the space that is left for such a file.
	FreeBytes(dir string) (int64, error)
}

// File is an open file. ReadAt and WriteAt may be called concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
	// Sync makes everything written to the file durable: fdatasync on Linux,
	// F_FULLFSYNC on macOS, FlushFileBuffers on Windows.
	Sync() error
	// Size returns the file's length in bytes.
	Size() (int64, error)
	// Allocate reserves disk space for the bytes [0, size) without changing the file's length.
	// Writes in that range then cannot run out of space. Allocate returns ErrNotSupported if the
	// file system cannot guarantee this.
	Allocate(size int64) error
	// BlockSize returns the required alignment for writes, in bytes. It is 1 unless the file was
	// opened with Direct.
	BlockSize() int
	// Fd returns the descriptor for raw system calls, or ^uintptr(0) if there is none.
	Fd() uintptr
	// Close releases the descriptor without syncing. No other method may be called during or after
	// Close.
	Close() error
}

// Readier is a File on which small appends are faster if the space is zeroed first. Zeroing helps
// for two reasons. First, the page cache allocates pages more cheaply in bulk. Second, a sync need
// not wait for the file system's journal if the file has not grown.
type Readier interface {
	// ReadyBytes returns how many bytes to zero at a time, a power of two. It returns 0 if calling
	// Ready has no benefit. The argument says whether every append will be followed by a Sync.
	ReadyBytes(synced bool) int
	// Ready writes n zeros at the given offset. The range must not cross a multiple of ReadyBytes.
	// It must contain no data, and nothing else may write to it until Ready returns. As with any
	// write, a crash may keep only some of the zeros.
	Ready(off int64, n int) error
}

// Sectored is a File that knows the physical sectors of its device. They can be larger than
// BlockSize. The device then serves a smaller write by rewriting the whole sector.
type Sectored interface {
	// SectorBytes returns the size of a physical sector, a power of two.
	SectorBytes() int
}

// Rewriter is a File whose cache can hold data that the disk lacks, even after a successful Sync.
// After a failed write-back, Linux keeps the pages but treats them as written.
type Rewriter interface {
	// Rewrite makes the next Sync write the bytes in [from, to) that the disk lacks or cannot read.
	// It changes nothing that a read returns. The file must be open for buffered writing.
	Rewrite(from, to int64) error
}

// SmallRead is the size of the largest read whose pages a [Gatherer] remembers.
const SmallRead = 16 << 10

// Part is a range of bytes in a file.
type Part struct {
	Off    int64
	Len    int
	Copied bool // set by Gather
}

// Gatherer is a File that can copy scattered parts from memory, with no system call.
type Gatherer interface {
	// Gather copies those parts whose pages a small read has recently returned, and marks them.
	// Each part has its place in dst, one after another. The caller reads the others with ReadAt,
	// which also reports any error.
	Gather(dst []byte, parts []Part)
}

// Warmer is a File that can load data into the page cache asynchronously.
type Warmer interface {
	// Warm starts loading n bytes at the given offset. It is only a hint and reports no result.
	Warm(off, n int64)
}

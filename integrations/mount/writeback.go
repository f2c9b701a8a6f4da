package mount

import (
	"cmp"
	"os"
	"syscall"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// The kernel's pages of a file are shared by all processes, and it sends each changed page only
// once. This file keeps such pages from being dropped for the sake of one process, and fails a file
// that has lost one. The table in the package's comment says what the kernel does with each error.

// isWriteBack reports whether a request carries changes that the kernel has already accepted. It
// names whichever process has set it off, if any, but the changes may be anybody's.
func (fs *fileSystem) isWriteBack(h *fuse.InHeader) bool {
	switch h.Opcode {
	case opWrite:
		return (*fuse.WriteIn)(unsafe.Pointer(h)).WriteFlags&fuse.WRITE_CACHE != 0
	case opSetattr:
		const cachedTimes = fuse.FATTR_MTIME | fuse.FATTR_CTIME
		return fs.pageCache == CacheWrites && (*fuse.SetAttrIn)(unsafe.Pointer(h)).Valid&^fuse.FATTR_FH == cachedTimes
	}
	return false
}

// enter waits until a request may be answered.
func (fs *fileSystem) enter(h *fuse.InHeader) syscall.Errno {
	if !needsLease(h) {
		return 0
	}
	if errno := fs.awaitOrphans(h.Pid, h.NodeId); errno != 0 {
		return errno
	}
	return fs.admit(h.Pid)
}

// write answers a write request. All of its errors pass here, so none loses a page unnoticed.
func (c *conn) write(b *buffers, in *fuse.WriteIn, data []byte) {
	fs := c.fs
	errno := fs.enter(&in.InHeader)
	failsFile := in.WriteFlags&fuse.WRITE_CACHE != 0
	if errno == 0 {
		if errno = fs.refuseMixing(in); errno != 0 {
			failsFile = true
		} else {
			errno = fs.writeData(in, data)
		}
	}
	if failsFile {
		errno = fs.noteWriteBack(in.NodeId, errno)
	}

	// If a write through the cache fails, the kernel keeps pages that the log lacks. Before Linux
	// 7.3, it forgets them instead, with all that mappings have stored in them. So the part in the
	// file's present pages must succeed. It needs no further space.
	if errno == syscall.ENOSPC || errno == syscall.EINTR {
		if shared := fs.bytesInSharedPages(in); shared > 0 {
			c.writePart(b, in, data[:shared], errno)
			return
		}
	}
	c.replyWritten(b, in, len(data), errno)
}

// writePart writes the start of a request whose whole has failed.
func (c *conn) writePart(b *buffers, in *fuse.WriteIn, part []byte, errno syscall.Errno) {
	if errno == syscall.ENOSPC {
		errno = c.fs.writeData(in, part)
	}
	if errno != syscall.EINTR {
		c.replyWritten(b, in, len(part), errno)
		return
	}

	finish := c.fs.adoptOrphan(in.NodeId)
	c.replyWritten(b, in, len(part), 0)
	finish(in.Offset, part)
}

func (c *conn) replyWritten(b *buffers, in *fuse.WriteIn, size int, errno syscall.Errno) {
	out := (*fuse.WriteOut)(unsafe.Pointer(&b.out[outHeaderSize]))
	*out = fuse.WriteOut{Size: uint32(size)}
	c.reply(b.out[:outHeaderSize+int(unsafe.Sizeof(*out))], in.Unique, errno)
}

// bytesInSharedPages returns how much of a write the kernel has already put into pages that another
// process may have mapped. Pages beyond the end of a file cannot be mapped.
func (fs *fileSystem) bytesInSharedPages(in *fuse.WriteIn) (shared int) {
	const notThroughCache = fuse.WRITE_CACHE | fuse.WRITE_LOCKOWNER // Only a direct write names an owner.
	if in.WriteFlags&notThroughCache != 0 {
		return 0
	}
	fs.with(in.NodeId, func(f *inode) syscall.Errno {
		page := uint64(os.Getpagesize())
		end := (f.Size + page - 1) / page * page
		shared = int(min(uint64(in.Size), end-min(in.Offset, end)))
		return 0
	})
	return shared
}

// adoptOrphan takes over a write whose caller was killed, so that the caller can exit. Later
// requests for the file wait until the returned function has made the write.
func (fs *fileSystem) adoptOrphan(ino uint64) (finish func(offset uint64, data []byte)) {
	done := make(chan struct{})
	var earlier chan struct{}
	fs.orphans.Add(1)
	fs.with(ino, func(f *inode) syscall.Errno {
		earlier = f.kernel.orphan
		f.kernel.orphan = done
		return 0
	})

	return func(offset uint64, data []byte) {
		if earlier != nil {
			<-earlier
		}
		_, errno := fs.write(noCaller, ino, offset, data, routeOther)
		_ = fs.noteWriteBack(ino, errno) // Its caller is dead.

		fs.with(ino, func(f *inode) syscall.Errno {
			if f.kernel.orphan == done {
				f.kernel.orphan = nil
			}
			return 0
		})
		close(done)
		fs.orphans.Add(-1)
	}
}

func (fs *fileSystem) awaitOrphans(caller uint32, ino uint64) syscall.Errno {
	if fs.orphans.Load() == 0 {
		return 0
	}
	var last chan struct{}
	fs.with(ino, func(f *inode) syscall.Errno {
		last = f.kernel.orphan
		return 0
	})
	if last == nil {
		return 0
	}
	return fs.waitFor(caller, last)
}

// noteWriteBack fails the file for good if the write-back has failed. The kernel reports that only
// once, and treats the page as written. It also reports only the last of several errors, so the
// result is the cause of the first.
func (fs *fileSystem) noteWriteBack(ino uint64, cause syscall.Errno) syscall.Errno {
	fs.writeBacks.Add(1)
	if cause == 0 {
		return 0
	}

	var path string
	var lostAt time.Duration
	fs.with(ino, func(f *inode) syscall.Errno {
		if !f.LostWrite {
			f.LostWrite = true
			f.kernel.lostAt = bootClock()
			f.kernel.lostBy = cause
			path = fs.tree.findPath(f)
			fs.failedFile = cmp.Or(fs.failedFile, path)
		}
		cause = cmp.Or(f.kernel.lostBy, cause)
		lostAt = f.kernel.lostAt
		return 0
	})
	if path != "" {
		fs.logger.Warn("a write from the page cache has failed; each read, write and sync of its file fails "+
			"until you mount the log again", "file", path, "reason", cause)
		fs.visitLater(ino) // The visit makes the kernel drop the pages of mappings.
	}

	// Nobody learns of the failure before the file's attributes have expired, so every later read
	// asks the daemon. With CacheWrites, invalidate has no effect on reads.
	_ = retry.Sleep(fs.ctx, lostAt+2*cachedTimeout-bootClock()) // If the volume has ended, so have all reads.
	return cause
}

// findFailedFile returns the path of a file that has lost a write, or "".
func (t *tree) findFailedFile() string {
	for _, f := range t.Inodes {
		if f.LostWrite {
			return t.pathOf(f)
		}
	}
	return ""
}

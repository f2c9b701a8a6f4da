// Package mount serves a log as a directory, through FUSE. It is the library behind 'btrlog mount'
// and needs Linux. README.md is the guide, and FORMAT.md describes the records.
//
// The design rests on these rules:
//
//  1. Each change is one record. Appending the record and changing the local state happen under a
//     single lock, so the log always holds an exact prefix of the changes.
//  2. A change is checked, and its space is reserved, before it is appended. A running mount then
//     applies the record with the same code that a replay uses.
//  3. The log begins with a snapshot of the tree. A snapshot holds no file contents.
//  4. For each block of a file, the mount tracks the oldest record needed to rebuild the block.
//     Before the log is trimmed up to a snapshot, every block that needs an earlier record is
//     in a checkpoint (checkpoint.go, collect.go), or else is appended again (trim.go).
//  5. Inode numbers are never reused, so a record can name a file without a path.
//  6. Requests are answered only under a lease. The commit of a record proves that the mount owned
//     the log when it appended the record. The lease therefore counts from the time of that append.
//  7. By default, the kernel caches only mapped file contents (pagecache.go has the other modes).
//     Every read call is therefore subject to the lease.
//     A write to a mapping becomes a change when the kernel writes its page back.
//  8. What happens to one process never drops another's data. No kill ends the wait of a
//     write-back, and a file whose write-back has failed stays failed (writeback.go).
//  9. No read returns bytes that are older than a write which has returned (attributes.go,
//     bypass.go).
//
// The daemon's cache file is never read after a crash, so it is never synced.
//
// # What the kernel sends on its own behalf
//
// The process that such a request names has merely set it off. The table follows fs/fuse of Linux
// 7.3. The words off, reads and writes are the modes of the page cache.
//
//	request, and when             the kernel, after an error          the daemon
//
//	WRITE with WRITE_CACHE: a     calls the page clean, and tells     ignores kills; after any
//	sync, close, munmap, exit,    each open file's next sync once;    error, fails the file's
//	direct I/O, age, pressure     the page shows until it is evicted  reads, writes and syncs
//
//	WRITE through the cache       keeps the new bytes as clean        makes the part before the
//	(reads); its pages are        (before 7.3: forgets the page, and  end of the file, even if
//	everybody's                   what mappings have stored in it)    it is full or killed
//
//	SETATTR of the times          tells each open file's next sync,   ignores kills
//	(writes): a sync, close,      and one sync or close; a munmap
//	munmap, rename, link, unlink  turns the error into EIO
//
//	READ of pages: read-ahead,    leaves the page empty; each waiter  may end it after a kill;
//	a fault, splice, a partial    asks again for itself, and gets     answers short only at the
//	write (writes)                EIO or SIGBUS if that fails too;    end of the file
//	                              a short reply shrinks the file
//
//	GETATTR before a cached read  fails that call only; a reply with  waits for the lease; lets
//	or write, or a check of       a new size, or with reads a new     the kernel keep no new
//	rights                        mtime, drops all pages of the file  mtime from it
//
//	LOOKUP of an expired name     keeps the name after EINTR, and     the same
//	                              else forgets it and asks again
//
//	GETXATTR before a write,      never asks again after ENOSYS       answers ENOSYS
//	FLUSH, INTERRUPT, STATX, POLL
//
//	RELEASE, RELEASEDIR, FORGET,  ignores it                          answers without the lease
//	DESTROY
//
//	INIT                          refuses all later requests          answers it first
//
// The kernel sends no SYNCFS, and takes the top directory for root's until its first GETATTR.
//
// The daemon cannot prevent the following. The kernel withdraws a request that the daemon has not
// read when its caller is killed. After a withdrawn SETATTR of the times, another process's sync
// may thus get EINTR or EIO twice, without a loss. After a withdrawn WRITE through the cache, reads
// may show the bytes of that call until all have closed the file (withdrawn.go). And stat may show
// the new size just before a write returns, when a mapping cannot reach that far yet. With reads,
// some kernels lose changes to a page that gets both write calls and stores, so the daemon fails
// such a file (mixing.go).
package mount

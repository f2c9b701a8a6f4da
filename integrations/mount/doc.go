// Package mount serves a log as a directory, through FUSE. It is the library behind 'btrlog mount'
// and needs Linux. docs/DATABASES.md is the guide, and docs/format/MOUNT.md describes the records.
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
//  7. The kernel caches only mapped file contents. Every read call is therefore subject to the
//     lease.
//     A write to a mapping becomes a change when the kernel writes its page back.
//
// The daemon's cache file is never read after a crash, so it is never synced.
package mount

package mount

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// These rules hold while the kernel caches the contents of files:
//
//  1. Before each read, the kernel renews a file's attributes if they have expired, and that
//     request waits for the lease. So the attributes of a file expire soon, and always before the
//     lease. The kernel keeps that time itself, also while the daemon is stopped.
//  2. The kernel writes back all dirty pages of a file, mapped ones too, before it asks for a sync.
//  3. After a failed write-back, the kernel has a page that the log lacks, and reports that only
//     once. So the daemon fails every later read, write and sync of that file.
//  4. A daemon that must stop while files are open first has their dirty pages written back.
//  5. A change of a file drops none of its other pages; see attributes.go.
//
// The cache is not the default, because Linux then splits some writes into several requests, and
// lets sendfile and splice read cached pages without rule 1.

// PageCache says what the kernel may keep in its page cache.
type PageCache string

// The values of [Config.PageCache]. REFERENCE.md says what each gives up.
const (
	// CacheNothing passes each read and write to the daemon. It is the default.
	CacheNothing PageCache = "off"
	// CacheReads answers repeated reads from memory. Each write still reaches the daemon at once.
	CacheReads PageCache = "reads"
	// CacheWrites also keeps writes until their file is synced or closed, as a local disk does.
	CacheWrites PageCache = "writes"
)

// cachedTimeout is how long the kernel may serve a file's pages without asking the daemon. It is
// far below afterUnmount, the silence after which the next mount may begin.
const cachedTimeout = 20 * time.Millisecond

func (p PageCache) isOn() bool { return p == CacheReads || p == CacheWrites }

func (p PageCache) check(syncWrites bool) error {
	switch {
	case p != "" && p != CacheNothing && !p.isOn():
		return fmt.Errorf("--page-cache is %q; use %s, %s or %s", p, CacheNothing, CacheReads, CacheWrites)
	case p == CacheWrites && syncWrites:
		return fmt.Errorf("--page-cache=%s keeps writes from the log, for which --sync-writes waits; "+
			"use --page-cache=%s, or --sync-writes=false if the program syncs what it needs", CacheWrites, CacheReads)
	}
	return nil
}

// negotiate adds what the kernel must know from the mount's start. A restart cannot change that.
func (p PageCache) negotiate(o *fuse.MountOptions) {
	if !p.isOn() {
		o.DisabledCapabilities |= fuse.CAP_AUTO_INVAL_DATA
		o.MaxReadAhead = kernelReadAhead()
	}
	if p == CacheWrites {
		o.ExtraCapabilities |= fuse.CAP_WRITEBACK_CACHE
	}
}

// openFlags returns how the kernel treats an open file. With direct I/O, it leaves O_SYNC and
// O_DSYNC to the daemon. Mappings use the page cache even then.
func (p PageCache) openFlags(ino uint64) uint32 {
	if p.isOn() && ino < historyIno { // The history changes without the kernel's knowledge.
		return fuse.FOPEN_KEEP_CACHE | fuse.FOPEN_NOFLUSH
	}
	return fuse.FOPEN_DIRECT_IO | fuse.FOPEN_NOFLUSH
}

// attrLifetime is rule 1.
func (fs *fileSystem) attrLifetime(f *inode) time.Duration {
	switch {
	case !fs.pageCache.isOn() || !f.isFile():
		return attrTimeout
	case f.LostWrite:
		return 0
	case time.Duration(fs.leaseEnd.Load())-bootClock() < 2*cachedTimeout: // The kernel rounds up to its ticks.
		return 0
	}
	return cachedTimeout
}

// writeBack is rule 4.
func (fs *fileSystem) writeBack() error {
	const patience, quiet = 10 * time.Second, time.Second
	late := fmt.Errorf("the unsynced writes to open files have not ended in %v, and some are lost", patience)
	ctx, cancel := context.WithTimeoutCause(context.Background(), patience, late)
	defer cancel()
	if err := fs.visitor.do(ctx, errandSync, ""); errors.Is(err, late) {
		return late
	} else if err != nil {
		return fmt.Errorf("the unsynced writes to open files are lost: %w", err)
	}

	// On this kind of file system, the call need not wait for the writes that it has started.
	for seen := int64(-1); seen != fs.writeBacks.Load(); {
		seen = fs.writeBacks.Load()
		select {
		case <-time.After(quiet):
		case <-ctx.Done():
			return late
		}
	}

	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.failedFile != "" {
		return fmt.Errorf("unsynced writes to %s are lost, and perhaps those to other files", fs.failedFile)
	}
	return nil
}

package mount

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/own"
)

const (
	// Lease is how long a mount keeps answering after it last proved that it owns the log.
	Lease = 3 * time.Second
	// TakeoverAfter is how long a mount must have been silent before another one replaces it. It
	// exceeds the sum of Lease and attrTimeout, so the two mounts never answer at the same time.
	TakeoverAfter = 5 * time.Second

	renewInterval = time.Second
	// beatInterval is the interval at which waiting requests wake up.
	beatInterval = 100 * time.Millisecond
	// retryInterval is how often a change tries again while the writer is paused.
	retryInterval = 5 * time.Millisecond
	// warnInterval limits how often one warning is logged.
	warnInterval = 10 * time.Second
	// windowBytes limits the changes that are not committed yet. It holds the largest snapshot.
	windowBytes = 8 << 20
)

// noCaller stands for the daemon itself, for a write-back, and for a process outside its PID
// namespace.
const noCaller = 0

// volume connects a tree to its log. It is safe for concurrent use.
type volume struct {
	*files
	writer      *btrlog.Writer // nil if the mount is read-only
	reader      *btrlog.Reader
	cacheDir    string
	keep        int64
	settings    settings
	checkpoints bool
	uptimeZero  time.Duration // by bootClock

	// beatCtx ends at the next beat. All waits share it, so that none has to allocate a timer.
	beatCtx         atomic.Pointer[context.Context]
	leaseEnd        atomic.Int64  // by bootClock
	trimDue         chan struct{} // signalled after each snapshot
	rebuilds        chan struct{} // a semaphore
	uploading       atomic.Bool
	archived        atomic.Uint64 // the log is known to be archived up to this LSN
	checkpointDue   chan struct{}
	checkpointAsked chan chan<- error

	// mu guards the rest.
	ended         bool          // the unmount record was appended
	changed       uint64        // the LSN of the last change that a caller made
	kept          uint64        // an LSN at or after the last keep record
	starved       time.Duration // since when a write waits for a checkpoint, by bootClock
	manifestBytes int64         // of this process's last checkpoint
	compacting    bool          // another checkpoint would free chunks that are mostly dead
	note          []byte        // nil if the log needs none
	noteDue       bool
	holds         Contents
	restore       restoreWatch
	pending       record // reused by every change, like the buffers
	encoded       []byte
	body          []byte
	old           []byte
}

// newVolume starts the beats. The caller must call configure before any other use, and must
// call fail in the end.
func newVolume(cfg *Config, s *files, writer *btrlog.Writer) *volume {
	v := &volume{
		files: s, writer: writer, reader: s.objects.reader, cacheDir: cfg.CacheDir,
		trimDue: make(chan struct{}, 1), rebuilds: make(chan struct{}, maxRebuilds), old: make([]byte, maxPiece),
		checkpointDue: make(chan struct{}, 1), checkpointAsked: make(chan chan<- error),
	}
	go v.keepBeating(v.nextBeat())
	return v
}

// configure takes the settings from cfg and from the complete tree.
func (v *volume) configure(cfg *Config) {
	v.mu.Lock()
	defer v.mu.Unlock()
	t := v.tree
	v.keep, v.settings, v.checkpoints = t.KeepBytes, cfg.settings(t), t.Cache.Partial
	v.kept = t.Last
	v.holds = cmp.Or(cfg.Holds, t.stored())
	if !cfg.BackupTime.IsZero() {
		v.restore.backup = nanos(cfg.BackupTime)
	}
	v.uptimeZero, t.Cache.limit = bootClock()-t.lastCheckpoint().Checkpoint.Uptime, v.settings.cacheSlots()
	t.Cache.spare = cfg.KeepFree
}

// resize changes the maximum size. A log with checkpoints remembers it with its next snapshot.
func (v *volume) resize(size int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.settings.MaxSize = min(max(size, 1), LargestSize)
}

func (v *volume) beat() context.Context { return *v.beatCtx.Load() }

func (v *volume) nextBeat() context.CancelFunc {
	ctx, cancel := context.WithCancel(v.ctx)
	v.beatCtx.Store(&ctx)
	return cancel
}

// keepBeating wakes the waiting requests, and ends the volume with its writer.
func (v *volume) keepBeating(endBeat context.CancelFunc) {
	ticker := time.NewTicker(beatInterval)
	defer ticker.Stop()
	var writerDone <-chan struct{}
	if v.writer != nil {
		writerDone = v.writer.Done()
	}
	for {
		select {
		case <-v.ctx.Done():
			return
		case <-writerDone:
			v.fail(v.writer.Err())
		case <-ticker.C:
			endNext := v.nextBeat()
			endBeat()
			endBeat = endNext
		}
	}
}

// bootClock returns the time since boot. Unlike Go's monotonic clock, it runs during a suspend.
var bootClock = func() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // Every kernel that Go supports has this clock.
	return time.Duration(now.Nano())
}

func (v *volume) hasLease() bool { return bootClock() < time.Duration(v.leaseEnd.Load()) }

// renewLease commits a record. The lease counts from before the append: if it counted from the
// commit, a delayed acknowledgement would extend the lease beyond a takeover.
func (v *volume) renewLease() bool {
	began := bootClock()
	lsn, errno := v.change(noCaller, func(r *record) syscall.Errno {
		r.kind = kindLease
		return 0
	})
	if errno != 0 || v.sync(noCaller, lsn) != 0 {
		return false
	}
	v.extendLease(began)
	return true
}

// keepLease renews the lease until the volume ends, and reports each new expiry time to the
// callback renewed.
func (v *volume) keepLease(renewed func(end time.Duration)) {
	go v.followCommits(renewed)
	for v.renewLease() {
		if retry.Sleep(v.ctx, time.Duration(v.leaseEnd.Load())-Lease+renewInterval-bootClock()) != nil {
			return
		}
	}
}

// admit waits until the mount holds the lease. It does not fail when the lease ends: the nodes may
// just be unreachable for a while, and a database does not survive a failed write.
func (v *volume) admit(caller uint32) syscall.Errno {
	for v.ctx.Err() == nil && !v.hasLease() {
		<-v.beat().Done()
		if errno := v.giveUp(caller); errno != 0 {
			return errno
		}
	}
	if v.ctx.Err() != nil {
		return syscall.EIO
	}
	return 0
}

// giveUp returns an error if a request must stop waiting.
func (v *volume) giveUp(caller uint32) syscall.Errno {
	switch {
	case v.ctx.Err() != nil:
		return syscall.EIO
	case caller != noCaller && isDying(caller):
		return syscall.EINTR
	}
	return 0
}

// isDying reports whether a thread was killed. No other signal may interrupt a request, because
// databases treat EINTR from fsync as a failure of the disk.
func isDying(thread uint32) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", thread)) // If in doubt, keep waiting.
	for line := range strings.Lines(string(status)) {
		if key, mask, _ := strings.Cut(line, ":"); key == "SigPnd" || key == "ShdPnd" {
			if pending, _ := strconv.ParseUint(strings.TrimSpace(mask), 16, 64); pending>>(syscall.SIGKILL-1)&1 != 0 {
				return true
			}
		}
	}
	return false
}

// sync waits until lsn is committed, however long the nodes are unreachable.
func (v *volume) sync(caller uint32, lsn uint64) syscall.Errno {
	for first := true; ; first = false {
		err := v.writer.Sync(v.beat(), btrlog.LSN(lsn))
		switch {
		case err == nil:
			return 0
		case !isPassing(err):
			v.fail(err)
		case v.writer.Err() != nil: // The beat has ended the wait first, so err hides the cause.
			v.fail(v.writer.Err())
		case first:
			continue // The wait may have begun just before the beat.
		case v.ctx.Err() == nil && v.leaseEnd.Load() != 0 && !v.hasLease():
			v.warn("the lease has ended; all requests wait until a quorum of nodes answers", err)
		}
		if errno := v.giveUp(caller); errno != 0 {
			return errno
		}
	}
}

// change calls build under the lock, and appends and applies the record that build fills in. If the
// append window is full, it waits without the lock and calls build again. If build leaves the kind
// unset, nothing is appended and the LSN is 0.
func (v *volume) change(caller uint32, build func(*record) syscall.Errno) (uint64, syscall.Errno) {
	if v.writer == nil {
		return 0, syscall.EROFS
	}
	var held want
	for idleAt := uint64(0); ; {
		fetched := held.fetch
		lsn, errno := v.tryChange(build, &held)
		if errno == syscall.ERESTART {
			continue
		} else if errno != syscall.EAGAIN {
			return lsn, errno
		}
		if held.fetch != fetched {
			if errno = v.await(caller, &held); errno == syscall.ERESTART {
				held, errno = want{}, 0
			}
		} else if lsn > uint64(v.writer.Committed()) {
			errno = v.sync(caller, lsn)
		} else if errno = 0; lsn == idleAt { // No commit will help: a quota, a move or a full cache.
			time.Sleep(retryInterval)
			errno = v.giveUp(caller)
		}
		if idleAt = lsn; errno != 0 {
			return 0, errno
		}
	}
}

// tryChange returns EAGAIN and an LSN to wait for if the writer takes no record now, and ERESTART
// if it has appended a record that must come first.
func (v *volume) tryChange(build func(*record) syscall.Errno, held *want) (uint64, syscall.Errno) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.ended || v.ctx.Err() != nil {
		return 0, syscall.EIO
	}
	r := &v.pending
	if v.snapshotDue() {
		*r = v.snapshot()
		if lsn, errno := v.commit(r); errno != 0 {
			return lsn, errno
		}
		v.wakeTrimmer()
	}
	if v.noteDue {
		*r = record{kind: kindCarry, body: v.note}
		if lsn, errno := v.commit(r); errno != 0 {
			return lsn, errno
		}
	}
	*r = record{time: time.Now().UnixNano()}
	if errno := build(r); errno != 0 || r.kind == 0 {
		return 0, errno
	}
	if errno := v.tree.check(r); errno != 0 {
		return 0, errno
	}
	if err := v.reserve(r); err != nil {
		v.warn("a program got ENOSPC", err)
		return 0, syscall.ENOSPC
	}
	if v.checkpoints {
		if lsn, errno := v.prepare(r, held); errno != 0 {
			return lsn, errno
		}
	}
	return v.commit(r)
}

func (v *volume) reserve(r *record) error {
	extents, treeBytes := v.tree.growth(r)
	bytes := v.tree.fileGrowth(r)
	switch {
	case bytes > 0 && v.tree.Cache.used()+bytes > v.settings.MaxSize:
		return fmt.Errorf("the files would exceed the maximum size of %d bytes; see --max-size", v.settings.MaxSize)
	case treeBytes > 0 && v.tree.Bytes+treeBytes > v.tree.maxBytes():
		return fmt.Errorf("the directory has too many files: the limit is %d bytes, and each name takes %d "+
			"and its length", v.tree.maxBytes(), entryBytes)
	}
	return v.tree.Cache.reserve(extents)
}

// commit appends r and then applies it. In the other order, a full window would leave a change in
// the tree that the log lacks, and later writes would be encoded as differences from bytes that a
// replay never sees.
func (v *volume) commit(r *record) (uint64, syscall.Errno) {
	v.encoded = r.encode(v.encoded[:0])
	lsn, err := v.writer.TryAppend(v.encoded)
	switch {
	case errors.Is(err, btrlog.ErrWindowFull), errors.Is(err, btrlog.ErrOverloaded):
		if errors.Is(err, btrlog.ErrOverloaded) && !v.hasLease() {
			v.warn("the mount has no lease; all requests wait until the quota allows more", err)
		}
		return min(v.tree.Last, uint64(v.writer.Committed())+1), syscall.EAGAIN
	case err == nil:
		err = v.tree.apply(uint64(lsn), r, len(v.encoded))
	}
	if err != nil {
		return 0, v.failed(err)
	}
	if v.counters.AppendedBytes += int64(len(v.encoded)); r.applied != nil {
		r.applied()
	}
	if r.route == routeBypass {
		v.tree.Inodes[r.ino].Bypassed.add(byteRange{From: r.offset, To: r.offset + r.length})
	}
	switch r.kind {
	case kindSnapshot:
		v.noteDue = v.note != nil
	case kindCarry:
		if r.isNote() {
			v.noteDue = false
		} else {
			v.counters.CarriedBytes += int64(len(v.encoded))
		}
	case kindUnmount:
		v.ended = true
	case kindKeep:
		v.kept = uint64(lsn)
	case kindLease, kindCheckpoint:
	default:
		v.changed = uint64(lsn)
	}
	return uint64(lsn), 0
}

// failed ends the volume, and returns the error for the request that encountered err.
func (v *volume) failed(err error) syscall.Errno {
	v.fail(err)
	return syscall.EIO
}

// write changes the content of a file, and returns the LSN of the change.
func (v *volume) write(caller uint32, ino, offset uint64, data []byte, by route) (uint64, syscall.Errno) {
	return v.change(caller, func(r *record) syscall.Errno {
		r.kind, r.ino, r.size = kindWrite, ino, offset+uint64(len(data))
		if errno := v.tree.check(r); errno != 0 {
			return errno
		}
		f, old := v.tree.Inodes[ino], v.old[:len(data)]
		if f.LostWrite {
			return syscall.EIO
		}
		if err := v.tree.Cache.read(f, offset, old); err != nil {
			return v.failed(err)
		}
		r.route = by
		if by == routeWriteBack {
			f.Bypassed.keep(offset, data, old)
		}
		// A recycled file must not depend on its former content, or it would expire from the
		// history too early.
		stale := max(f.Moved, v.tree.Marks[len(v.tree.Marks)-1].LSN) + 1
		v.body = f.appendDifference(v.body[:0], offset, old, data, stale)
		r.size, r.body, r.offset, r.length = max(r.size, f.Size), v.body, offset, uint64(len(data))
		return 0
	})
}

// fsync waits until the last change of a file is committed, and with it all earlier changes. For a
// directory, it waits for all changes.
func (v *volume) fsync(caller uint32, ino uint64) syscall.Errno {
	if v.writer == nil {
		return 0
	}
	v.mu.Lock()
	lsn := v.changed
	lostWrite := false
	if f := v.tree.Inodes[ino]; f != nil && !f.isDir() {
		lsn = f.Changed
		lostWrite = f.LostWrite
		f.kernel.mixing.calledFrom, f.kernel.mixing.calledTo = 0, 0
	}
	v.mu.Unlock()
	if lostWrite {
		return syscall.EIO
	}
	return v.sync(caller, lsn)
}

// close commits all changes and an unmount record, which lets the next mount start without a wait.
func (v *volume) close(timeout time.Duration) error {
	defer v.fail(btrlog.ErrClosed)
	if v.writer == nil {
		return nil
	}
	timer := time.AfterFunc(timeout, func() {
		v.fail(fmt.Errorf("%w: no quorum of nodes answered within %v; changes after the last fsync may be lost",
			btrlog.ErrUnavailable, timeout))
	})
	defer timer.Stop()
	lsn, errno := v.change(noCaller, func(r *record) syscall.Errno {
		r.kind = kindUnmount
		return 0
	})
	if errno != 0 || v.sync(noCaller, lsn) != 0 {
		return context.Cause(v.ctx)
	}
	_ = v.writer.Close(context.Background()) // Everything is committed; this only speeds up the next open.
	return nil
}

// isPassing reports whether a later attempt may succeed. That includes refused credentials, because
// they may be renewed in the meantime.
func isPassing(err error) bool {
	return own.IsOutage(err) || errors.Is(err, btrlog.ErrDenied)
}

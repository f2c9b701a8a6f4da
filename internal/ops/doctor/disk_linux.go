package doctor

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// The test is small and paced, so that a node on the same disk hardly notices it.
	diskWrites = 32
	blockBytes = 4096
	writePause = 2 * time.Millisecond

	// slowWrite is more than an SSD or a cloud volume takes. No block device is as fast as
	// fastWrite, and no platter is as fast as fastPlatter.
	slowWrite   = 5 * time.Millisecond
	fastWrite   = 10 * time.Microsecond
	fastPlatter = time.Millisecond

	wantFreeBytes = 1 << 30
	// Below fullBytes, the test's file could take the blocks that a node's next write needs.
	fullBytes = 1 << 20

	otherDisk = "put --dir on ext4 or XFS on a local SSD"
)

// examining maps each directory whose checks have not returned to a channel that is closed when
// they do. Without it, each examination of a hung disk would cost a node one more thread.
var examining sync.Map

// takeTurn waits until no other check uses dir. It returns nil if the context ends first.
func takeTurn(ctx context.Context, dir string) (release func()) {
	mine := make(chan struct{})
	for {
		earlier, taken := examining.LoadOrStore(dir, mine)
		if !taken {
			return func() { examining.Delete(dir); close(mine) }
		}
		select {
		case <-earlier.(chan struct{}):
		case <-ctx.Done():
			return nil
		}
	}
}

func (h Host) disk(ctx context.Context) []Finding {
	late := Found(Problem, "disk_latency", "the disk of %s did not finish %d small writes within %v",
		h.Dir, diskWrites, h.Limit).WithFix("look for errors with 'dmesg' and for load with 'iostat -x 1'")
	return Within(ctx, h.Limit, late, func(ctx context.Context) []Finding {
		release := takeTurn(ctx, h.Dir)
		if release == nil {
			return []Finding{late}
		}
		defer release()
		dir, err := Existing(h.Dir)
		if err != nil {
			return []Finding{Found(Problem, "directory", "%v", err).WithFix("give --dir a directory that you can use")}
		}
		findings, platter := storage(dir)
		space := freeSpace(dir)
		if findings = append(findings, space); space.Severity == Problem {
			return append(findings,
				Found(Unchecked, "disk_latency", "a test would take the last free blocks of %s", dir))
		}
		w, err := timeWrites(ctx, dir)
		switch {
		case ctx.Err() != nil:
			return []Finding{late}
		case errors.Is(err, fs.ErrPermission):
			return append(findings, Found(Unchecked, "disk_latency", "you may not write in %s: %v", dir, err).
				WithFix("run the command as the node's user"))
		case err != nil:
			return append(findings, Found(Problem, "disk_latency", "cannot write in %s: %v", dir, err).
				WithFix("check the file system with 'findmnt -T %s', 'df' and 'dmesg'", dir))
		}
		return append(append(findings, h.directIO(dir, w.direct)), w.judge(dir, platter)...)
	})
}

func freeSpace(dir string) Finding {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil || st.Blocks == 0 {
		return Found(Unchecked, "disk_space", "the file system of %s does not report its size", dir)
	}
	free := int64(st.Bavail) * int64(st.Bsize)
	f := Found(OK, "disk_space", "%s has %d MiB free", dir, free>>20)
	f.Measured = map[string]int64{"free_bytes": free}
	switch {
	case free < fullBytes:
		f = f.raised(Problem, "the file system is full")
	case free < wantFreeBytes:
		f = f.raised(Warning, "a node needs 1 GiB per shard, and more while the object store is down")
	default:
		return f
	}
	return f.WithFix("free space, or grow the file system")
}

// writes is the result of timeWrites.
type writes struct {
	direct bool
	times  []time.Duration
}

// scratchFile opens a file without a name, for synchronous writes. It vanishes when it is closed,
// even if the process is killed.
func scratchFile(dir string) (*os.File, error) {
	const tmpFile = 0o20000000 | syscall.O_DIRECTORY // O_TMPFILE
	if f, err := os.OpenFile(dir, os.O_RDWR|syscall.O_DSYNC|tmpFile, 0o600); err == nil {
		return f, nil
	}
	name := filepath.Join(dir, ".doctor-"+rand.Text()) // not every file system has O_TMPFILE
	f, err := os.OpenFile(name, os.O_RDWR|syscall.O_DSYNC|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	if err := os.Remove(name); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// timeWrites overwrites allocated blocks with O_DSYNC, and with O_DIRECT if it can, as a node does.
func timeWrites(ctx context.Context, dir string) (w writes, err error) {
	f, err := scratchFile(dir)
	if err != nil {
		return w, err
	}
	defer f.Close()
	// A mapping is aligned as direct I/O requires.
	buf, err := syscall.Mmap(-1, 0, diskWrites*blockBytes, syscall.PROT_READ|syscall.PROT_WRITE,
		syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return w, os.NewSyscallError("mmap", err)
	}
	defer syscall.Munmap(buf)
	rand.Read(buf) // some devices skip blocks of zeros
	setFlags := func(flags uintptr) bool {
		_, _, errno := syscall.Syscall(syscall.SYS_FCNTL, f.Fd(), syscall.F_SETFL, flags)
		return errno == 0
	}
	w.direct = setFlags(syscall.O_DIRECT)
	if _, err = f.WriteAt(buf, 0); errors.Is(err, syscall.EINVAL) && w.direct && setFlags(0) {
		w.direct = false
		_, err = f.WriteAt(buf, 0)
	}
	for i := 0; i < diskWrites && err == nil && ctx.Err() == nil; i++ {
		time.Sleep(writePause)
		rand.Read(buf[:blockBytes])
		began := time.Now()
		_, err = f.WriteAt(buf[:blockBytes], int64(i)*blockBytes)
		w.times = append(w.times, time.Since(began))
	}
	return w, err
}

func (h Host) directIO(dir string, works bool) Finding {
	switch {
	case h.Buffered:
		return Found(Note, "direct_io", "the node runs with --buffered, so it does not use direct I/O")
	case works:
		return Found(OK, "direct_io", "%s accepts writes with O_DIRECT", dir)
	}
	return Found(Warning, "direct_io", "%s refuses O_DIRECT; a node writes through the page cache, which is slower",
		dir).WithFix(otherDisk)
}

func (w writes) judge(dir string, platter bool) []Finding {
	mid, fastest, slowest := median(w.times), slices.Min(w.times), slices.Max(w.times)
	f := Found(OK, "disk_latency", "a synced write of 4 KiB in %s takes %v in the median and %v at worst (%d writes)",
		dir, brief(mid), brief(slowest), len(w.times))
	f.Measured = map[string]int64{"median_us": mid.Microseconds(), "max_us": slowest.Microseconds()}
	if mid > slowWrite {
		f = f.raised(Warning, "every commit waits that long").
			WithFix("look for other load with 'iostat -x 1', or " + otherDisk)
	}
	speed := Found(OK, "flush_speed", "the fastest synced write in %s took %v", dir, brief(fastest))
	speed.Measured = map[string]int64{"min_ns": fastest.Nanoseconds()}
	if fastest < fastWrite {
		speed = speed.raised(Warning, "that is too fast for a disk, so the data probably stayed in memory").
			WithFix("unless this is persistent memory, " + otherDisk)
	} else if platter && mid < fastPlatter {
		speed = speed.raised(Warning, "that is too fast for a rotating disk, so a cache acknowledged it").
			WithFix("make sure that the controller's cache has a working battery, or that the disk is virtual")
	}
	return []Finding{f, speed}
}

package doctor

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// wantFiles lets a node accept its 4,096 connections, which may use half of the descriptors.
	wantFiles = 8192
	// wantSocketBytes is the size that a node requests for each socket buffer.
	wantSocketBytes = 4 << 20
)

// Examine checks the clock, the limits of the calling process, and the disk. It opens no file in
// the data directory, except a small one of its own that has no name.
func (h Host) Examine(ctx context.Context) []Finding {
	filtered := strings.Contains(readText("/proc/self/status"), "Seccomp:\t2")
	findings := []Finding{
		h.clock(filtered), openFiles(), memoryLock(), h.sockets(wantSocketBytes), ioUring(filtered),
		cpuThrottling(readText),
	}
	dirs := append([]string{h.Dir}, h.ExtraDirs...)
	disks := make([][]Finding, len(dirs))
	var wg sync.WaitGroup
	for i, dir := range dirs {
		one := h
		if one.Dir = dir; dir != "" {
			wg.Go(func() { disks[i] = one.disk(ctx) })
		}
	}
	wg.Wait()
	return append(findings, slices.Concat(disks...)...)
}

// readText returns the content of a file in /proc or /sys, or "" if it cannot be read.
func readText(path string) string {
	b, _ := os.ReadFile(path)
	return strings.TrimSpace(string(b))
}

func (h Host) clock(filtered bool) Finding {
	if h.InNode && filtered {
		// A filter may kill a process that calls adjtimex, even if the call only reads.
		return Found(Unchecked, "clock", "the node runs under a system call filter, so it does not ask for the "+
			"clock's state").WithFix("run 'btrlog doctor' on the node's host")
	}
	var t syscall.Timex
	if _, err := syscall.Adjtimex(&t); err != nil {
		return Found(Unchecked, "clock", "adjtimex: %v", err).WithFix("see 'timedatectl status'")
	}
	return judgeClock(&t)
}

func judgeClock(t *syscall.Timex) Finding {
	const unsynchronized = 0x40 // STA_UNSYNC
	if t.Status&unsynchronized != 0 {
		return Found(Warning, "clock", "the kernel says that the clock is not synchronized; "+
			"credentials depend on the clock, records do not").WithFix(syncClock)
	}
	f := Found(OK, "clock", "the clock is synchronized to within %v", brief(time.Duration(t.Maxerror)*time.Microsecond))
	f.Measured = map[string]int64{"max_error_us": int64(t.Maxerror)}
	return f
}

func openFiles() Finding {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return Found(Unchecked, "open_files", "getrlimit: %v", err)
	}
	f := Found(OK, "open_files", "the process may open %d files", r.Cur)
	f.Measured = map[string]int64{"files": int64(r.Cur)}
	if r.Cur < wantFiles-1 { // Go raises the soft limit to one below the hard limit
		f = f.raised(Warning, "a node accepts only half as many connections, and stops if it cannot open a file").
			WithFix("set LimitNOFILE=65536 with 'systemctl edit btrlog', or run: ulimit -n 65536")
	}
	return f
}

func memoryLock() Finding {
	limit := "an unknown amount of memory"
	for line := range strings.Lines(readText("/proc/self/limits")) {
		if rest, ok := strings.CutPrefix(line, "Max locked memory"); ok {
			limit = strings.Fields(rest)[0] + " bytes"
		}
	}
	return Found(Note, "memory_lock", "the process may lock %s; BtrLog locks no memory, so any limit will do", limit)
}

// ioUring reads settings instead of trying the system call, for which a filter may kill a process.
func ioUring(filtered bool) Finding {
	state := map[string]string{
		"0": "the kernel allows io_uring", "1": "the kernel restricts io_uring to one group",
		"2": "the kernel forbids io_uring", "": "the kernel does not say whether it allows io_uring",
	}[readText("/proc/sys/kernel/io_uring_disabled")]
	if filtered {
		state += ", and a system call filter may block it"
	}
	return Found(Note, "io_uring", "%s; without it, a node overlaps its writes by threads", state)
}

func (h Host) sockets(want int) Finding {
	who, got := "the node has", h.SocketBytes
	if !h.InNode {
		var err error
		if got, err = grantedBuffers(want); err != nil {
			return Found(Unchecked, "socket_buffers", "%v", err)
		}
		who = "a process without privileges gets"
	}
	if got == 0 {
		return Found(Unchecked, "socket_buffers", "no shard reported the size of its buffers")
	}
	got /= 2 // the kernel doubles the size for its own bookkeeping
	f := Found(OK, "socket_buffers", "%s socket buffers of %d KiB, and a node asks for %d KiB", who, got>>10, want>>10)
	f.Measured = map[string]int64{"buffer_bytes": int64(got)}
	if got < want {
		f = f.raised(Warning, "a burst of appends can overflow them").
			WithFix("sysctl -w net.core.rmem_max=%d net.core.wmem_max=%[1]d, then restart the node", want)
	}
	return f
}

// grantedBuffers requests both buffers of a UDP socket, and returns the smaller size granted.
func grantedBuffers(want int) (int, error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, os.NewSyscallError("socket", err)
	}
	defer syscall.Close(fd)
	var got [2]int
	for i, option := range []int{syscall.SO_RCVBUF, syscall.SO_SNDBUF} {
		if err = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, option, want); err == nil {
			got[i], err = syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, option)
		}
		if err != nil {
			return 0, os.NewSyscallError("setsockopt", err)
		}
	}
	return min(got[0], got[1]), nil
}

// forbidFragments sets the don't-fragment bit, and makes the socket ignore the MTU that the kernel
// has learned for a path.
func forbidFragments(conn *net.UDPConn, ipv4 bool) error {
	level, option := syscall.IPPROTO_IPV6, syscall.IPV6_MTU_DISCOVER
	if ipv4 {
		level, option = syscall.IPPROTO_IP, syscall.IP_MTU_DISCOVER
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var set error
	// IPV6_PMTUDISC_PROBE has the same value.
	err = raw.Control(func(fd uintptr) {
		set = syscall.SetsockoptInt(int(fd), level, option, syscall.IP_PMTUDISC_PROBE)
	})
	return errors.Join(err, os.NewSyscallError("setsockopt", set))
}

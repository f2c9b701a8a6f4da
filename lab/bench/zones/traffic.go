package zones

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
)

// Traffic is what all hosts have sent on their interfaces to other zones.
type Traffic struct {
	// Bytes counts whole Ethernet frames.
	Bytes int64
	// Marked counts the bytes with the value that was passed to Count. If records consist of that
	// value, Marked is their share of the traffic. Header bytes with the same value add about 0.1%.
	Marked int64
}

// Count captures the frames that cross zones while f runs.
func (c *Cluster) Count(mark byte, f func() error) (Traffic, error) {
	var done atomic.Bool
	var wg sync.WaitGroup
	counts, errs := make([]Traffic, len(c.net.Hosts)), make([]error, len(c.net.Hosts))
	var err error
	for i, h := range c.net.Hosts {
		var fd int
		if err = h.In(func() (err error) { fd, err = listen(); return err }); err != nil {
			break
		}
		wg.Go(func() { counts[i], errs[i] = capture(fd, mark, &done) })
	}
	if err == nil {
		err = f()
	}
	done.Store(true)
	wg.Wait()
	var sum Traffic
	for _, t := range counts {
		sum.Bytes, sum.Marked = sum.Bytes+t.Bytes, sum.Marked+t.Marked
	}
	return sum, errors.Join(append(errs, err)...)
}

// listen opens a packet socket on the interface to other zones.
func listen() (int, error) {
	const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
	device, err := net.InterfaceByName(fabric.Between)
	if err != nil {
		return 0, err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("open a packet socket: %w", err)
	}
	if err := errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20),
		unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 20_000}),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: allProtocols, Ifindex: device.Index}),
	); err != nil {
		unix.Close(fd)
		return 0, fmt.Errorf("set up a packet socket: %w", err)
	}
	return fd, nil
}

// capture counts outgoing frames until done is set and the socket is empty. It closes the socket.
func capture(fd int, mark byte, done *atomic.Bool) (t Traffic, err error) {
	defer unix.Close(fd)
	frame := make([]byte, 64<<10)
	for {
		flags := 0
		if done.Load() {
			flags = unix.MSG_DONTWAIT
		}
		n, from, err := unix.Recvfrom(fd, frame, flags)
		if errors.Is(err, unix.EAGAIN) && flags != 0 {
			break
		}
		if err != nil && !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) {
			return t, fmt.Errorf("capture frames: %w", err)
		}
		if link, ok := from.(*unix.SockaddrLinklayer); ok && link.Pkttype == unix.PACKET_OUTGOING {
			t.Bytes += int64(n)
			t.Marked += int64(bytes.Count(frame[:n], []byte{mark}))
		}
	}
	stats, err := unix.GetsockoptTpacketStats(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
	if err == nil && stats.Drops > 0 {
		err = fmt.Errorf("the capture missed %d frames; run it on an idle machine", stats.Drops)
	}
	return t, err
}

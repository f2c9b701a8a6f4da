package security

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// marker fills every record. It repeats, so the search finds it wherever a record is split.
const marker = "plain-text-marker/"

func markedRecord(size int) []byte { return bytes.Repeat([]byte(marker), size/len(marker)+1)[:size] }

// captured counts the packets of a capture.
type captured struct {
	packets, bytes int64
	udp, tcp       int64 // packets
	markedUDP      int64 // packets that contain the marker
	markedOther    int64
	missed         int64 // packets that the kernel dropped or truncated
}

// add searches an Ethernet frame.
func (c *captured) add(frame []byte) {
	const etherType, ipv4Protocol, ipv6Protocol = 12, 23, 20
	c.packets++
	c.bytes += int64(len(frame))
	protocol := byte(0)
	if len(frame) > ipv4Protocol {
		if protocol = frame[ipv4Protocol]; binary.BigEndian.Uint16(frame[etherType:]) == unix.ETH_P_IPV6 {
			protocol = frame[ipv6Protocol]
		}
	}
	marked := &c.markedOther
	switch protocol {
	case unix.IPPROTO_UDP:
		c.udp++
		marked = &c.markedUDP
	case unix.IPPROTO_TCP:
		c.tcp++
	}
	if bytes.Contains(frame, []byte(marker)) {
		*marked++
	}
}

// capture searches every frame on the loopback device, until stop is called.
func capture() (stop func() (captured, error), err error) {
	lo, err := net.InterfaceByName("lo")
	if err != nil {
		return nil, err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open a packet socket: %w", err)
	}
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	if err := errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 256<<20),
		unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, 1), // each frame also arrives
		unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 100_000}),
		unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: lo.Index}),
	); err != nil {
		return nil, errors.Join(fmt.Errorf("set up a packet socket: %w", err), unix.Close(fd))
	}
	var c captured
	var stopping atomic.Bool
	ended := make(chan error)
	go func() { ended <- c.read(fd, &stopping) }()
	return func() (captured, error) {
		stopping.Store(true)
		err := <-ended
		stats, statsErr := unix.GetsockoptTpacketStats(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
		if statsErr == nil {
			c.missed += int64(stats.Drops)
		}
		return c, errors.Join(err, statsErr, unix.Close(fd))
	}, nil
}

// read returns when stopping is set and no frame is left.
func (c *captured) read(fd int, stopping *atomic.Bool) error {
	frame := make([]byte, 256<<10) // with segmentation offload, a frame can exceed the MTU
	for {
		last := stopping.Load()
		switch n, _, err := unix.Recvfrom(fd, frame, unix.MSG_TRUNC); {
		case err == unix.EAGAIN && last:
			return nil
		case err == unix.EAGAIN || err == unix.EINTR:
		case err != nil:
			return fmt.Errorf("capture: %w", err)
		case n > len(frame):
			c.missed++
		default:
			c.add(frame[:n])
		}
	}
}

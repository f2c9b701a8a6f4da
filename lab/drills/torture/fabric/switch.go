//go:build linux

package fabric

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// maxFrameBytes is enough for an Ethernet frame at the TAP devices' MTU of 1500.
const maxFrameBytes = 1600

// Tap is one port of the switch. It consists of a TAP device and its interface's address.
type Tap struct {
	File *os.File
	MAC  [6]byte
}

// OpenTap creates a TAP device in the calling thread's network namespace. Each read or write of the
// returned file transfers one frame. The file works from any namespace, and closing it removes the
// device. A read blocks instead of using Go's poller, whose timers have only millisecond
// resolution.
func OpenTap(name string) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	req, err := unix.NewIfreq(name)
	if err == nil {
		req.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, req)
	}
	if err == nil {
		// The queue is bounded, because a stopped receiver must not hold up the switch.
		err = unix.IoctlSetPointerInt(fd, unix.TUNSETSNDBUF, 1<<20)
	}
	if err != nil {
		unix.Close(fd)
		return nil, fmt.Errorf("make TAP device %s: %w", name, err)
	}
	return os.NewFile(uintptr(fd), "tap:"+name), nil
}

// Switch forwards frames between TAP devices by destination address. It drops broadcasts, so the
// interfaces need static neighbour entries. All methods are safe for concurrent use.
type Switch struct {
	taps  []Tap
	base  time.Time
	ports map[[6]byte]int
	wake  int // an eventfd

	mu     sync.Mutex
	fabric *Fabric
	closed bool
	sleeps bool          // the sender waits
	until  time.Duration // and until when

	ended sync.WaitGroup
}

// Start starts a switch that connects the devices. The switch takes ownership of their files.
func Start(f *Fabric, taps []Tap) (*Switch, error) {
	wake, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("eventfd: %w", err)
	}
	s := &Switch{taps: taps, base: time.Now(), ports: make(map[[6]byte]int), wake: wake, fabric: f}
	for i, t := range taps {
		s.ports[t.MAC] = i
	}
	s.ended.Add(1)
	go s.send()
	for i := range taps {
		go s.receive(i)
	}
	return s, nil
}

// Set changes the conditions of one link.
func (s *Switch) Set(from, to int, c Conditions) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fabric.Set(from, to, c)
}

// Counts returns the frame counters.
func (s *Switch) Counts() Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fabric.Counts()
}

// Close stops the switch. Goroutines that are blocked reading an idle device remain until the
// process exits.
func (s *Switch) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.poke()
	s.ended.Wait()
}

func (s *Switch) receive(port int) {
	fd := int(s.taps[port].File.Fd())
	var dst [6]byte
	buf := make([]byte, maxFrameBytes)
	for {
		n, err := unix.Read(fd, buf)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return // the device is gone
		}
		if n < 14 {
			continue
		}
		copy(dst[:], buf)
		to, ok := s.ports[dst]
		if !ok || to == port {
			continue
		}
		s.mu.Lock()
		if s.closed {
			s.mu.Unlock()
			return
		}
		now := time.Since(s.base)
		s.fabric.Send(now, port, to, append([]byte(nil), buf[:n]...))
		// Deliver due frames from this thread to avoid a thread switch. Holding the lock keeps each
		// link's frames in order.
		s.flush(now)
		due, held := s.fabric.Next()
		poke := held && s.sleeps && due < s.until
		s.mu.Unlock()
		if poke {
			s.poke()
		}
	}
}

// flush writes the frames that are due. The caller holds mu.
func (s *Switch) flush(now time.Duration) {
	for {
		to, data, ok := s.fabric.Due(now)
		if !ok {
			return
		}
		// a full queue or a device that is down loses frames, as networks do
		_, _ = unix.Write(int(s.taps[to].File.Fd()), data)
	}
}

const never = time.Duration(1<<63 - 1)

func (s *Switch) send() {
	defer s.ended.Done()
	var counter [8]byte
	for {
		s.mu.Lock()
		if s.closed {
			s.mu.Unlock()
			return
		}
		now := time.Since(s.base)
		s.flush(now)
		due, held := s.fabric.Next()
		if !held {
			due = never
		}
		s.until, s.sleeps = due, true
		s.mu.Unlock()

		var limit *unix.Timespec
		if held {
			t := unix.NsecToTimespec(max(0, int64(due-time.Since(s.base))))
			limit = &t
		}
		// recheck after any wake-up
		_, _ = unix.Ppoll([]unix.PollFd{{Fd: int32(s.wake), Events: unix.POLLIN}}, limit, nil)
		s.mu.Lock()
		s.sleeps = false
		s.mu.Unlock()
		_, _ = unix.Read(s.wake, counter[:])
	}
}

func (s *Switch) poke() {
	var one [8]byte
	binary.NativeEndian.PutUint64(one[:], 1)
	_, _ = unix.Write(s.wake, one[:]) // fails only if wake-ups are already pending
}

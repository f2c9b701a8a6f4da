package floor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"syscall"
	"unsafe"
)

const (
	fileBytes   = 64 << 20
	blockBytes  = 4096
	recordMost  = 1 << 20
	answerBytes = 24
	headBytes   = 32 // before a record, and at the start of each of its further datagrams
	// datagramMost is the payload of the largest datagram.
	datagramMost = 65507
	// sendMost is the most datagrams that the kernel sends for one system call.
	sendMost = 64
	udpHeads = 28 // of IP and UDP, within the MTU
)

type head struct {
	round         uint64
	record, total int // bytes without and with the heads
	port          int // reply port for a record that arrived over TCP
}

func (h head) put(b []byte) {
	binary.LittleEndian.PutUint64(b, h.round)
	binary.LittleEndian.PutUint32(b[8:], uint32(h.record))
	binary.LittleEndian.PutUint32(b[12:], uint32(h.total))
	binary.LittleEndian.PutUint16(b[16:], uint16(h.port))
}

func headOf(b []byte) head {
	return head{binary.LittleEndian.Uint64(b), int(binary.LittleEndian.Uint32(b[8:])),
		int(binary.LittleEndian.Uint32(b[12:])), int(binary.LittleEndian.Uint16(b[16:]))}
}

// datagrams returns the number and total size of the datagrams for a record. It returns zero if one
// system call cannot send them all.
func datagrams(record, payload int) (count, total int) {
	count = max(1, (record+payload-headBytes-1)/(payload-headBytes))
	total = record + count*headBytes
	if count > sendMost || total > datagramMost {
		return 0, 0
	}
	return count, total
}

// own dedicates the process to one thread and disables garbage collection. The thread can then
// block in raw system calls.
func own() {
	runtime.LockOSThread()
	debug.SetGCPercent(-1)
}

// prepare returns a descriptor for direct synced writes to a file whose blocks are all allocated
// already.
func prepare(path string) (int, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_TRUNC, 0o644)
	if err != nil {
		return 0, err
	}
	zero := make([]byte, 1<<20)
	for range fileBytes / len(zero) {
		if _, err := f.Write(zero); err != nil {
			return 0, errors.Join(err, f.Close())
		}
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return 0, err
	}
	fd, err := syscall.Open(path, syscall.O_RDWR|syscall.O_DIRECT|syscall.O_DSYNC|syscall.O_CLOEXEC, 0)
	if err != nil { // a file system without direct writes
		fd, err = syscall.Open(path, syscall.O_RDWR|syscall.O_DSYNC|syscall.O_CLOEXEC, 0)
	}
	return fd, err
}

// aligned is memory for direct writes.
func aligned(size int) []byte {
	raw := make([]byte, size+blockBytes)
	pad := (blockBytes - int(uintptr(unsafe.Pointer(&raw[0]))%blockBytes)) % blockBytes
	return raw[pad : pad+size]
}

// blocks returns the size in bytes of the direct write for a record.
func blocks(record int) int { return (record + blockBytes - 1) / blockBytes * blockBytes }

// socket returns a loopback socket and its port.
func socket(kind int) (fd, port int, err error) {
	if fd, err = syscall.Socket(syscall.AF_INET, kind|syscall.SOCK_CLOEXEC, 0); err != nil {
		return 0, 0, err
	}
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		return 0, 0, err
	}
	at, err := syscall.Getsockname(fd)
	if err != nil {
		return 0, 0, err
	}
	return fd, at.(*syscall.SockaddrInet4).Port, nil
}

func rawAddress(port int) syscall.RawSockaddrInet4 {
	a := syscall.RawSockaddrInet4{Family: syscall.AF_INET, Addr: [4]byte{127, 0, 0, 1}}
	binary.BigEndian.PutUint16((*[2]byte)(unsafe.Pointer(&a.Port))[:], uint16(port))
	return a
}

// receive and send are recvfrom and sendto, as a C program would make them. receive returns zero
// when the socket's time-out has passed.
func receive(fd int, buf []byte, from *syscall.RawSockaddrInet4) (int, error) {
	for {
		length := uint32(syscall.SizeofSockaddrInet4)
		n, _, e := syscall.RawSyscall6(syscall.SYS_RECVFROM, uintptr(fd),
			uintptr(unsafe.Pointer(&buf[0])), uintptr(len(buf)), 0,
			uintptr(unsafe.Pointer(from)), uintptr(unsafe.Pointer(&length)))
		switch e {
		case 0:
			return int(n), nil
		case syscall.EINTR:
		case syscall.EAGAIN:
			return 0, nil
		default:
			return 0, os.NewSyscallError("recvfrom", e)
		}
	}
}

func send(fd int, data []byte, to *syscall.RawSockaddrInet4) error {
	_, _, e := syscall.RawSyscall6(syscall.SYS_SENDTO, uintptr(fd),
		uintptr(unsafe.Pointer(&data[0])), uintptr(len(data)), 0,
		uintptr(unsafe.Pointer(to)), syscall.SizeofSockaddrInet4)
	if e != 0 {
		return os.NewSyscallError("sendto", e)
	}
	return nil
}

// server is one node.
type server struct {
	file, answers int
	block         []byte // where a record is put together, and from where it is written
	off           int64
}

// store writes the record that was received and answers.
func (s *server) store(to *syscall.RawSockaddrInet4) error {
	n := blocks(headOf(s.block).record)
	if s.off+int64(n) > fileBytes {
		s.off = 0
	}
	w, _, e := syscall.RawSyscall6(syscall.SYS_PWRITE64, uintptr(s.file),
		uintptr(unsafe.Pointer(&s.block[0])), uintptr(n), uintptr(s.off), 0, 0)
	if e != 0 || int(w) != n {
		return fmt.Errorf("write of %d bytes: %d, %w", n, w, e)
	}
	s.off += int64(n)
	return send(s.answers, s.block[:answerBytes], to)
}

// serve runs until the process is killed.
func serve(way Transport, path string) error {
	own()
	s := &server{block: aligned(2 * recordMost)}
	var err error
	if s.file, err = prepare(path); err != nil {
		return err
	}
	var port int
	if s.answers, port, err = socket(syscall.SOCK_DGRAM); err != nil {
		return err
	}
	if way == Stream {
		return s.stream()
	}
	const behind = 4 << 20 // so that a node that is behind loses nothing
	if err := syscall.SetsockoptInt(s.answers, syscall.SOL_SOCKET, syscall.SO_RCVBUF, behind); err != nil {
		return err
	}
	fmt.Println(port)
	return s.datagrams()
}

func (s *server) datagrams() error {
	var from syscall.RawSockaddrInet4
	for got, round := 0, uint64(0); ; {
		n, err := receive(s.answers, s.block[got:], &from)
		if err != nil {
			return err
		}
		if n < headBytes {
			continue
		}
		h := headOf(s.block[got:])
		if h.round != round && got > 0 { // some of the last one were lost
			copy(s.block, s.block[got:got+n])
			got = 0
		}
		round = h.round
		if got += n; got < h.total {
			continue
		}
		if err := s.store(&from); err != nil {
			return err
		}
		got = 0
	}
}

// stream serves one client, which connects and sends record after record.
func (s *server) stream() error {
	l, port, err := socket(syscall.SOCK_STREAM)
	if err != nil {
		return err
	}
	if err := syscall.Listen(l, 1); err != nil {
		return err
	}
	fmt.Println(port)
	c, _, err := syscall.Accept4(l, syscall.SOCK_CLOEXEC)
	if err != nil {
		return err
	}
	// Assume that the record is as large as the previous one. Any excess bytes are moved
	// afterwards.
	for got, last := 0, headBytes; ; {
		for got < headBytes || got < headOf(s.block).total {
			most := last
			if got >= headBytes {
				most = headOf(s.block).total
			}
			n, _, e := syscall.RawSyscall(syscall.SYS_READ, uintptr(c),
				uintptr(unsafe.Pointer(&s.block[got])), uintptr(most-got))
			if e == syscall.EINTR {
				continue
			}
			if e != 0 {
				return os.NewSyscallError("read", e)
			}
			if n == 0 { // the client has ended
				return nil
			}
			got += int(n)
		}
		h := headOf(s.block)
		to := rawAddress(h.port)
		if err := s.store(&to); err != nil {
			return err
		}
		last, got = h.total, copy(s.block, s.block[h.total:got])
	}
}

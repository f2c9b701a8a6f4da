// Package floor measures the minimum time that the kernel and the device need for a quorum append.
// The benchmarks call this time the floor.
//
// The implementation uses locked threads and plain system calls, with no protocol. The client sends
// a record to each node process. Each node makes one direct, synced write to a preallocated file
// and replies with a datagram. The client waits for a quorum of replies. A C version in floor.c
// checks that Go does not inflate the result.
package floor

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
)

// Transport selects how records are sent to the nodes.
type Transport string

const (
	// Datagrams splits a record into MTU-sized datagrams, sent with one system call per node.
	Datagrams Transport = "datagrams"
	// Stream sends a record with one write to each node's TCP connection.
	Stream Transport = "stream"
)

// Carries reports whether the transport can carry a record of this size on the current network.
func (w Transport) Carries(record int) bool {
	if w == Stream {
		return record <= recordMost
	}
	count, _ := datagrams(record, payload())
	return count > 0
}

// payload returns the largest datagram payload on the current network.
func payload() int { return min(network.MTU()-udpHeads, datagramMost) }

// These first arguments select the role of a process that is part of a floor.
const (
	serverRole = "floor-server" // way, file
	clientRole = "floor-client" // way, quorum, ports
)

// Serve runs a floor client or server if args names one of those roles. Call it at the start of
// main.
func Serve(args []string) (mine bool, err error) {
	switch {
	case len(args) == 3 && args[0] == serverRole:
		return true, serve(Transport(args[1]), args[2])
	case len(args) > 3 && args[0] == clientRole:
		return true, ask(Transport(args[1]), args[2], args[3:])
	}
	return false, nil
}

// Floor is a running client and its node processes.
type Floor struct {
	Client  *load.Process
	Servers []int // their process ids
	servers []*load.Process
}

// Start starts the nodes, with their files in dir, and a client.
func Start(dir string, way Transport, nodes, quorum int) (*Floor, error) {
	self := func(args ...string) *exec.Cmd {
		cmd := load.Self(context.Background(), args...)
		// The goroutine blocks in raw system calls, so the scheduler would keep sending it
		// preemption signals.
		cmd.Env = append(os.Environ(), "GODEBUG=asyncpreemptoff=1")
		return cmd
	}
	f := &Floor{}
	args := []string{clientRole, string(way), strconv.Itoa(quorum)}
	for i := range nodes {
		file := filepath.Join(dir, fmt.Sprintf("%s%d", way, i))
		p, port, err := load.StartReady(self(serverRole, string(way), file))
		if err != nil {
			f.Stop()
			return nil, err
		}
		f.servers, f.Servers = append(f.servers, p), append(f.Servers, p.Pid)
		args = append(args, port)
	}
	return f, f.client(self(args...))
}

func (f *Floor) client(cmd *exec.Cmd) (err error) {
	if f.Client, _, err = load.StartReady(cmd); err != nil {
		f.Stop()
	}
	return err
}

// Compile builds floor.c into dir and returns the program's path. The path is empty if there is no
// compiler or the source cannot be found.
func Compile(dir string) (program string, err error) {
	compiler, err := exec.LookPath("cc")
	if err != nil {
		return "", nil
	}
	source := load.InCheckout("lab/bench/floor/floor.c")
	if _, err := os.Stat(source); err != nil {
		return "", nil
	}
	program = filepath.Join(dir, "floor")
	if out, err := exec.Command(compiler, "-O2", "-o", program, source).CombinedOutput(); err != nil {
		return "", fmt.Errorf("cc: %w\n%s", err, out)
	}
	return program, nil
}

// StartC starts the C version, which supports only 128-byte records.
func StartC(program, dir string, nodes, quorum int) (*Floor, error) {
	f := &Floor{}
	if err := f.client(exec.Command(program, strconv.Itoa(nodes), strconv.Itoa(quorum), dir)); err != nil {
		return nil, err
	}
	pid := f.Client.Pid
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	for _, child := range strings.Fields(string(children)) {
		if id, err := strconv.Atoi(child); err == nil {
			f.Servers = append(f.Servers, id)
		}
	}
	return f, err
}

// Stop terminates the processes.
func (f *Floor) Stop() {
	if f.Client != nil {
		f.Client.Stop()
	}
	for _, p := range f.servers {
		p.Stop()
	}
}

// CPUTime returns the total CPU time of the nodes.
func (f *Floor) CPUTime() (sum time.Duration) {
	for _, pid := range f.Servers {
		sum += load.CPUTime(pid)
	}
	return sum
}

// Block measures the latency of appends of the given size. It stops after the given number of
// appends or at the time limit, whichever comes first.
func (f *Floor) Block(count, record int, most time.Duration) ([]time.Duration, error) {
	return Block(f.Client, count, record, int(most))
}

// Block sends one request to a process that is running Rounds, and returns the measured times. See
// Rounds for the meaning of the numbers.
func Block(p *load.Process, numbers ...any) ([]time.Duration, error) {
	if _, err := fmt.Fprintln(p.In, numbers...); err != nil {
		return nil, err
	}
	line, err := p.Line()
	if err != nil {
		return nil, err
	}
	words := strings.Fields(line)
	took := make([]time.Duration, len(words))
	for i, w := range words {
		ns, err := strconv.ParseInt(w, 10, 64)
		if err != nil {
			return nil, err
		}
		took[i] = time.Duration(ns)
	}
	if len(took) == 0 {
		return nil, errors.New("a block without a sample")
	}
	return took, nil
}

// asker is the client.
type asker struct {
	way    Transport
	quorum int
	socket int
	port   int
	to     []syscall.RawSockaddrInet4
	conns  []int
	out    []byte
	in     []byte
	h      head
	size   int // of a datagram that is not the last
}

// ask runs the client. Each round waits for a quorum of the nodes at ports.
func ask(way Transport, quorum string, ports []string) error {
	own()
	a := &asker{way: way, out: make([]byte, 2*recordMost), in: make([]byte, 2048)}
	var err error
	if a.quorum, err = strconv.Atoi(quorum); err != nil {
		return err
	}
	if a.socket, a.port, err = socket(syscall.SOCK_DGRAM); err != nil {
		return err
	}
	limit := &syscall.Timeval{Sec: 1}
	if err := syscall.SetsockoptTimeval(a.socket, syscall.SOL_SOCKET, syscall.SO_RCVTIMEO, limit); err != nil {
		return err
	}
	for _, p := range ports {
		port, err := strconv.Atoi(p)
		if err != nil {
			return err
		}
		a.to = append(a.to, rawAddress(port))
		if way != Stream {
			continue
		}
		c, _, err := socket(syscall.SOCK_STREAM)
		if err == nil {
			err = errors.Join(syscall.SetsockoptInt(c, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1),
				syscall.Connect(c, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}}))
		}
		if err != nil {
			return err
		}
		a.conns = append(a.conns, c)
	}
	return Rounds(a.prepare, a.round)
}

// prepare builds the message for a record of the given size.
func (a *asker) prepare(record int) error {
	a.h.record, a.h.total, a.h.port = record, record+headBytes, a.port
	if a.way == Stream {
		return nil
	}
	a.size = payload()
	count, total := datagrams(record, a.size)
	if count == 0 {
		return fmt.Errorf("%d bytes are too many for datagrams", record)
	}
	a.h.total = total
	size := a.size
	if count == 1 {
		size = 0 // it is not cut
	}
	return os.NewSyscallError("setsockopt", unix.SetsockoptInt(a.socket, unix.SOL_UDP, unix.UDP_SEGMENT, size))
}

func (a *asker) send() error {
	a.h.round++
	if a.way == Stream {
		a.h.put(a.out)
		for _, c := range a.conns {
			for done := 0; done < a.h.total; {
				n, _, e := syscall.RawSyscall(syscall.SYS_WRITE, uintptr(c),
					uintptr(unsafe.Pointer(&a.out[done])), uintptr(a.h.total-done))
				if e != 0 && e != syscall.EINTR {
					return os.NewSyscallError("write", e)
				}
				if e == 0 {
					done += int(n)
				}
			}
		}
		return nil
	}
	for at := 0; at < a.h.total; at += a.size {
		a.h.put(a.out[at:])
	}
	for i := range a.to {
		if err := send(a.socket, a.out[:a.h.total], &a.to[i]); err != nil {
			return err
		}
	}
	return nil
}

func (a *asker) round() error {
	if err := a.send(); err != nil {
		return err
	}
	var from syscall.RawSockaddrInet4
	for got, tries := 0, 0; got < a.quorum; {
		n, err := receive(a.socket, a.in, &from)
		if err != nil {
			return err
		}
		if n >= answerBytes && headOf(a.in).round == a.h.round {
			got++
		}
		if n > 0 {
			continue
		}
		// Late replies from a slow server filled the socket, so the current replies were dropped.
		if tries++; tries > 10 {
			return errors.New("the floor's servers do not answer")
		}
		got = 0
		if err := a.send(); err != nil {
			return err
		}
	}
	return nil
}

const (
	blockTime   = 2 * time.Second // ends a block early, so that a run takes minutes on a busy machine too
	smallRecord = 128             // unless another size is asked for
)

// Rounds is the main loop of a client process. For each input line, it runs a series of rounds and
// prints their times in nanoseconds on one line. It returns at the end of the input.
//
// An input line has up to three numbers: the round count, the record size and a time limit in
// nanoseconds. The default limit is two seconds. If prepare is not nil, it is called with the
// record size before the rounds.
func Rounds(prepare func(record int) error, one func() error) error {
	fmt.Println("ready")
	in := bufio.NewScanner(os.Stdin)
	out := bufio.NewWriter(os.Stdout)
	for in.Scan() {
		count, record, most := 0, smallRecord, blockTime
		if n, err := fmt.Sscan(in.Text(), &count, &record, &most); n == 0 {
			return err
		}
		if prepare != nil {
			if err := prepare(record); err != nil {
				return err
			}
		}
		took := make([]int64, 0, count)
		for first := time.Now(); len(took) < count && time.Since(first) < most; {
			began := time.Now()
			if err := one(); err != nil {
				return err
			}
			took = append(took, time.Since(began).Nanoseconds())
		}
		for _, t := range took {
			fmt.Fprint(out, t, " ")
		}
		fmt.Fprintln(out)
		if err := out.Flush(); err != nil {
			return err
		}
	}
	return in.Err()
}

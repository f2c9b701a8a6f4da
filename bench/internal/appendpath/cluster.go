package appendpath

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"github.com/btrlog/btrlog/bench/load"
)

// cluster is three node processes on one store, and the client processes that use it.
type cluster struct {
	dir, store string
	nodes      []int    // process ids
	addresses  []string // of the nodes' HTTP ports
	clients    []*process
	stops      []func()
}

// startCluster starts the nodes with their directories below parent.
func startCluster(ctx context.Context, parent, binary string, nodes int, flags ...string) (*cluster, error) {
	dir, err := os.MkdirTemp(parent, "appendpath-")
	if err != nil {
		return nil, err
	}
	c := &cluster{dir: dir, store: "file://" + filepath.Join(dir, "store")}
	c.stops = append(c.stops, func() { _ = os.RemoveAll(dir) })
	for i := range nodes {
		id := fmt.Sprintf("n%d", i+1)
		args := []string{
			"node", "--id", id, "--dir", filepath.Join(dir, id), "--store", c.store,
			"--json", "--listen", "127.0.0.1:0",
		}
		p, err := startProcess(ctx, binary, append(args, flags...)...)
		if err != nil {
			return nil, errors.Join(err, c.stop())
		}
		var ready struct{ Address string }
		if err := json.Unmarshal([]byte(p.ready), &ready); err != nil {
			return nil, errors.Join(fmt.Errorf("node %s: %w", id, err), c.stop())
		}
		c.nodes, c.addresses = append(c.nodes, p.cmd.Process.Pid), append(c.addresses, ready.Address)
		c.stops = append(c.stops, p.stop)
	}
	return c, nil
}

// client starts a client process of the given program.
func (c *cluster) client(ctx context.Context, program string) (*process, error) {
	p, err := startProcess(ctx, program, clientRole, c.store)
	if err != nil {
		return nil, err
	}
	c.stops = append(c.stops, p.stop)
	c.clients = append(c.clients, p)
	return p, nil
}

func (c *cluster) stop() error {
	for i := len(c.stops) - 1; i >= 0; i-- {
		c.stops[i]()
	}
	return nil
}

// processor returns the total CPU time of the nodes.
func (c *cluster) processor() (sum time.Duration) {
	for _, pid := range c.nodes {
		sum += load.CPUTime(pid)
	}
	return sum
}

// collections returns the nodes' total garbage collection cycles and their longest recent pause.
func (c *cluster) collections() (cycles float64, longest time.Duration, err error) {
	for _, a := range c.addresses {
		resp, err := http.Get("http://" + a + "/metrics")
		if err != nil {
			return 0, 0, err
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil {
			return 0, 0, err
		}
		for line := range strings.Lines(string(text)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			v, _ := strconv.ParseFloat(value, 64)
			switch name {
			case "btrlog_node_gc_cycles_total":
				cycles += v
			case "btrlog_node_gc_pause_longest_seconds":
				longest = max(longest, time.Duration(v*1e9))
			}
		}
	}
	return cycles, longest, nil
}

// pin binds all current and future threads of a process to one CPU.
func pin(pid, cpu int) error {
	var mask [16]uint64
	mask[cpu/64] = 1 << (cpu % 64)
	for range 2 { // the second pass catches threads created during the first
		tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
		if err != nil {
			return err
		}
		for _, t := range tasks {
			id, err := strconv.Atoi(filepath.Base(t))
			if err != nil {
				return err
			}
			_, _, e := syscall.RawSyscall(syscall.SYS_SCHED_SETAFFINITY, uintptr(id), unsafe.Sizeof(mask),
				uintptr(unsafe.Pointer(&mask)))
			if e != 0 && e != syscall.ESRCH {
				return os.NewSyscallError("sched_setaffinity", e)
			}
		}
	}
	return nil
}

// apart pins the client and the nodes to different CPUs, so that the client cannot starve the
// nodes.
func (c *cluster) apart() error {
	if runtime.NumCPU() < 2 {
		return errors.New("two processors are needed")
	}
	var errs []error
	for _, p := range c.clients {
		errs = append(errs, pin(p.cmd.Process.Pid, 0))
	}
	for _, pid := range c.nodes {
		errs = append(errs, pin(pid, 1))
	}
	return errors.Join(errs...)
}

const (
	restFor  = 100 * time.Millisecond
	restBusy = 5 * time.Millisecond // of CPU time, of all nodes
	restMost = 30 * time.Second
)

// rest waits until the nodes have finished archiving and are almost idle.
func (c *cluster) rest() error {
	tick := time.NewTicker(restFor)
	defer tick.Stop()
	before, busy := c.processor(), time.Duration(0)
	for end := time.Now().Add(restMost); time.Now().Before(end); {
		<-tick.C
		now := c.processor()
		if busy = now - before; busy < restBusy {
			return nil
		}
		before = now
	}
	return fmt.Errorf("the nodes are not at rest after %v: they took %v of processor time in %v",
		restMost, busy, restFor)
}

// process is a child process that signals readiness with its first line of output.
type process struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader

	ready string // its first line
}

func startProcess(ctx context.Context, name string, args ...string) (*process, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, cmd.Start()); err != nil {
		return nil, err
	}
	p := &process{cmd: cmd, in: in, out: bufio.NewReader(out)}
	var err error
	if p.ready, err = p.out.ReadString('\n'); err != nil {
		p.stop()
		return nil, fmt.Errorf("%s %s ended before it was ready", name, strings.Join(args, " "))
	}
	return p, nil
}

func (p *process) stop() {
	_ = p.in.Close()
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	_ = p.cmd.Wait()
}

// order sends an order to a client process and returns the reply.
func (p *process) order(o order) (*answer, error) {
	line, err := json.Marshal(o)
	if err != nil {
		return nil, err
	}
	if _, err := p.in.Write(append(line, '\n')); err != nil {
		return nil, err
	}
	text, err := p.out.ReadBytes('\n')
	if err != nil {
		return nil, fmt.Errorf("a client process ended: %w", err)
	}
	a := new(answer)
	if err := json.Unmarshal(text, a); err != nil {
		return nil, err
	}
	if a.Error != "" {
		return nil, errors.New(a.Error)
	}
	return a, nil
}

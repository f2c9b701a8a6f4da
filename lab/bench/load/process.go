// Package load runs the load generator in a separate process (see Client and ServeClient). That
// process can be pinned to some CPUs, so that it cannot starve the nodes.
package load

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Process is a child process that talks through its standard input and output. It is killed when
// its parent exits.
type Process struct{ *process.Process }

// Self returns a command that starts this program again. The command is killed when ctx ends.
func Self(ctx context.Context, args ...string) *exec.Cmd {
	self, err := os.Executable()
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Err = cmp.Or(err, cmd.Err)
	return cmd
}

// Start starts a command. Unless the command says otherwise, it shares this process's standard
// error, and has its own process group.
func Start(cmd *exec.Cmd) (*Process, error) { return StartWith(nil, cmd) }

// StartWith is like Start, but calls launch instead of cmd.Start.
func StartWith(launch func(*exec.Cmd) error, cmd *exec.Cmd) (*Process, error) {
	if cmd.Stderr == nil {
		cmd.Stderr = os.Stderr
	}
	cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{Setpgid: true})
	p, err := process.Options{Pipes: true, Launch: launch}.Start(cmd)
	if err != nil {
		return nil, err
	}
	return &Process{p}, nil
}

// StartReady is like Start, and waits for the first line of standard output.
func StartReady(cmd *exec.Cmd) (p *Process, line string, err error) {
	if p, err = Start(cmd); err != nil {
		return nil, "", err
	}
	if line, err = p.Line(); err != nil {
		p.Kill()
		return nil, "", err
	}
	return p, line, nil
}

// Line waits for the next line of standard output.
func (p *Process) Line() (string, error) {
	line, err := p.Out.ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("%.120s has ended: %w", p.Cmd, err)
	}
	return strings.TrimSpace(line), nil
}

// Ask sends a request and reads the reply. Each is one line of JSON.
func (p *Process) Ask(request, reply any) error {
	if err := json.NewEncoder(p.In).Encode(request); err != nil {
		return fmt.Errorf("%.120s has ended: %w", p.Cmd, err)
	}
	line, err := p.Line()
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(line), reply)
}

// Answer is the other end of Ask. It serves requests until standard input ends or serve fails.
func Answer[Request, Reply any](serve func(Request) (Reply, error)) error {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var request Request
		if err := in.Decode(&request); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		reply, err := serve(request)
		if err == nil {
			err = out.Encode(reply)
		}
		if err != nil {
			return err
		}
	}
}

// Stop closes standard input and sends SIGTERM. It sends SIGKILL after ten seconds.
func (p *Process) Stop() {
	_ = p.In.Close()
	p.Signal(syscall.SIGTERM)
	_ = p.WaitWithin(10 * time.Second)
}

// CPUTime returns the program's CPU time.
func (p *Process) CPUTime() time.Duration { return CPUTime(p.Pid) }

// CPUTime returns the total CPU time of a process's live threads.
func CPUTime(pid int) (sum time.Duration) {
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	if err != nil {
		return 0
	}
	for _, t := range tasks {
		if text, err := os.ReadFile(t); err == nil { // a thread may have ended
			first, _, _ := strings.Cut(string(text), " ")
			ns, _ := strconv.ParseInt(first, 10, 64)
			sum += time.Duration(ns)
		}
	}
	return sum
}

// Memory returns a process's resident memory and its peak, in bytes.
func Memory(pid int) (resident, peak int64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for line := range strings.Lines(string(text)) {
		_, _ = fmt.Sscanf(line, "VmRSS: %d", &resident) // other lines do not match
		_, _ = fmt.Sscanf(line, "VmHWM: %d", &peak)
	}
	return resident << 10, peak << 10, err
}

// ClientRole is the command-line argument that makes a process run as a client. It is followed by
// the target's kind, the CPU list and the target's arguments.
const ClientRole = "load-client"

// Service is the client of a service under test, which owns its connections.
type Service interface {
	loadgen.Target
	io.Closer
}

// Connect creates a Service from its own arguments.
type Connect func(ctx context.Context, words []string) (Service, error)

type order struct {
	Run      *loadgen.Plan
	Flood    *loadgen.Flood
	Delivery *Delivery
	ReadBack bool
	Closed   int // so many appends, one at a time
	Bytes    int
	Logs     int // open so many
}

type answer struct {
	Error   string
	Point   *loadgen.Point
	Took    []time.Duration
	Rate    float64
	Records int64
}

// ServeClient runs a client process if args begins with ClientRole. The parent controls that
// process through a Client.
func ServeClient(ctx context.Context, args []string, kinds map[string]Connect) (mine bool, err error) {
	if len(args) < 3 || args[0] != ClientRole {
		return false, nil
	}
	connect := kinds[args[1]]
	if connect == nil {
		return true, fmt.Errorf("no target %q", args[1])
	}
	cpus, err := ParseCPUs(args[2])
	if err != nil {
		return true, err
	}
	if len(cpus) > 0 {
		if err := bind(cpus); err != nil {
			return true, fmt.Errorf("bind to processors %s: %w", args[2], err)
		}
	}
	t, err := connect(ctx, args[3:])
	if err != nil {
		return true, err
	}
	defer t.Close()
	if err := t.Open(ctx, 1); err != nil {
		return true, err
	}
	fmt.Println("ready")
	return true, Answer(func(o order) (a answer, err error) {
		switch {
		case o.Run != nil:
			a.Point, err = loadgen.Run(ctx, t, *o.Run)
		case o.Flood != nil:
			a.Rate, err = o.Flood.Run(ctx, t)
		case o.Delivery != nil:
			a.Took, err = o.Delivery.Run(ctx, t)
		case o.ReadBack:
			if v, ok := t.(loadgen.Verifier); ok {
				a.Records, err = v.ReadBack(ctx)
			}
		case o.Closed > 0:
			a.Took, err = t.Closed(ctx, o.Closed, make([]byte, o.Bytes))
		default:
			err = t.Open(ctx, o.Logs)
		}
		if err != nil {
			a = answer{Error: err.Error()}
		}
		return a, nil
	})
}

// Client is a client process.
type Client struct{ *Process }

// StartClient starts this program again as a client.
func StartClient(kind, cpus string, words ...string) (*Client, error) {
	cmd := Self(context.Background(), append([]string{ClientRole, kind, cpus}, words...)...)
	p, _, err := StartReady(cmd)
	if err != nil {
		return nil, err
	}
	return &Client{p}, nil
}

func (c *Client) do(o order) (*answer, error) {
	a := new(answer)
	if err := c.Ask(o, a); err != nil {
		return nil, err
	}
	if a.Error != "" {
		return nil, errors.New(a.Error)
	}
	return a, nil
}

// Run executes the plan in the client process.
func (c *Client) Run(p loadgen.Plan) (*loadgen.Point, error) {
	a, err := c.do(order{Run: &p})
	if err != nil {
		return nil, err
	}
	return a.Point, nil
}

// Closed calls Target.Closed in the client process.
func (c *Client) Closed(count, bytes int) ([]time.Duration, error) {
	a, err := c.do(order{Closed: count, Bytes: bytes})
	if err != nil {
		return nil, err
	}
	return a.Took, nil
}

// Flood runs f in the client process, and returns the appends per second.
func (c *Client) Flood(f loadgen.Flood) (float64, error) {
	a, err := c.do(order{Flood: &f})
	if err != nil {
		return 0, err
	}
	return a.Rate, nil
}

// Deliver runs d in the client process.
func (c *Client) Deliver(d Delivery) ([]time.Duration, error) {
	a, err := c.do(order{Delivery: &d})
	if err != nil {
		return nil, err
	}
	return a.Took, nil
}

// ReadBack calls Verifier.ReadBack in the client process. It returns 0 if the target is no
// Verifier.
func (c *Client) ReadBack() (records int64, err error) {
	a, err := c.do(order{ReadBack: true})
	if err != nil {
		return 0, err
	}
	return a.Records, nil
}

// Open calls Target.Open in the client process.
func (c *Client) Open(logs int) error {
	_, err := c.do(order{Logs: logs})
	return err
}

// ParseCPUs parses a CPU list such as "0,1". An empty string or "all" means no pinning.
func ParseCPUs(text string) (cpus []int, err error) {
	if text == "" || text == "all" {
		return nil, nil
	}
	for f := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(f)
		if err != nil || n < 0 || n >= 1024 {
			return nil, fmt.Errorf("%q is no number of a processor; the form is 0,1, or all", f)
		}
		cpus = append(cpus, n)
	}
	return cpus, nil
}

// LastCPU returns the CPU to which clients are pinned by default. On a single-CPU machine, clients
// are not pinned.
func LastCPU() string {
	if n := runtime.NumCPU(); n > 1 {
		return strconv.Itoa(n - 1)
	}
	return "all"
}
